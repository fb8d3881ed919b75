"""Runs as processes of their own, `kingslayer run … --json`.

So a run that crashes or enters network namespaces does not affect others, and each has a command that repeats it.
"""

from __future__ import annotations

import contextlib
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from kingslayer.config import RunConfig
from kingslayer.errors import UsageError
from kingslayer.verdict import Summary

COMMAND: Final = (sys.executable, "-P", "-c", "from kingslayer.harness.cli.main import main; main()")


class Outcome(msgspec.Struct, frozen=True):
    """One run: its configuration, its result, and how many seconds its process took.

    `variant` tells rows apart that differ only in other settings than system, workload and faults.
    """

    config: RunConfig
    summary: Summary
    seconds: float = 0.0
    variant: str = ""

    @property
    def combination(self) -> tuple[str, str, str]:
        """See `combination`."""
        return combination(self.config, self.variant)

    def line(self) -> str:
        """Return one line that says how the run ended."""
        summary = self.summary
        what = f"{' '.join(self.combination)} seed {self.config.seed}: {summary.verdict}, {summary.ops.ok:,} ok"
        why = summary.anomalies[0].summary if summary.anomalies else summary.error
        return f"{what}: {why}" if why else what


def combination(config: RunConfig, variant: str = "") -> tuple[str, str, str]:
    """Return the system with its version, the workload with its variant, and the families of faults."""
    return config.system_and_version(), f"{config.workload} {variant}".strip(), ",".join(config.nemesis) or "none"


class Children:
    """The processes of runs. A signal to stop is sent to them, so that they heal and check what they have."""

    def __init__(self) -> None:
        self._running: set[subprocess.Popen[bytes]] = set()
        self.is_stopped = False

    def stop(self, number: int = signal.SIGINT, _: object = None) -> None:
        """Send the signal to all processes, and start no more."""
        self.is_stopped = True
        for child in tuple(self._running):
            child.send_signal(number)

    @contextlib.contextmanager
    def stopping(self) -> Iterator[None]:
        """Call `stop` on Ctrl-C, SIGTERM and SIGHUP inside the block. Under nohup, SIGHUP stays ignored."""
        hangup = () if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN else (signal.SIGHUP,)
        before = {number: signal.signal(number, self.stop) for number in (signal.SIGINT, signal.SIGTERM, *hangup)}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    def run(self, config: RunConfig, store: Path) -> Outcome | None:
        """Do a run, and return its outcome; None if `stop` was called before. Any thread may call this.

        Raises:
            UsageError: the run is not possible as configured.
        """
        if self.is_stopped:
            return None
        argv = [*COMMAND, *config.words()[1:], "--store", str(store), "--json"]
        start_s = time.monotonic()
        with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True) as child:  # noqa: S603 (an argv list)
            self._running.add(child)
            if self.is_stopped:  # since the check above
                child.send_signal(signal.SIGINT)
            output, errors = child.communicate()
            self._running.discard(child)
        try:
            summary = msgspec.json.decode(output, type=Summary)
        except msgspec.DecodeError:
            last = (errors.decode(errors="replace").strip().splitlines() or ["it printed nothing"])[-1]
            error = f"the run ended with code {child.returncode}: {last}"
            summary = Summary(verdict="error", error=error, seed=config.seed)
        if child.returncode == UsageError.exit_code:
            raise UsageError(summary.error or "", f"it was in: {config.command()}")
        return Outcome(config, summary, round(time.monotonic() - start_s, 1))
