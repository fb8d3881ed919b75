"""Whole runs of the command that must come to a verdict. None is repeated."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any, Final, NamedTuple

from kingslayer import Cause
from kingslayer.harness.run.store import RunFolder
from tests import inner
from tests.chance import CAUSES, Unlucky
from tests.support.real.own_cache import environment

COMMAND: Final = Path(sys.executable).with_name("kingslayer")


class Judged(NamedTuple):
    """A run of the command, and what it printed with --json."""

    done: subprocess.CompletedProcess[str]
    summary: dict[str, Any]


def judged(
    folder: Path,
    *words: str,
    limit_s: float,
    interval_s: float | None = None,
    verdicts: Collection[str] = ("valid",),
    ok: int = 0,
    shows: Callable[[dict[str, Any]], object] = lambda summary: True,
) -> Judged:
    """Run the command once in a folder; what it leaves on disk is below that folder.

    Args:
        words: after `kingslayer run`. The first one is the system.
        limit_s, interval_s: the time limit and the fault interval of the run.
        verdicts: the verdicts that it may end with.
        ok: operations of a valid run that succeed at least.
        shows: says whether a valid run has what comes only by chance, or only with enough time.

    Raises:
        Unlucky: the run accused nobody and had no error, but showed too little.
    """
    times = ["--time-limit", f"{limit_s:g}", *(["--interval", f"{interval_s:g}"] if interval_s else [])]
    argv = [str(COMMAND), "run", *words, *times, "--json"]
    done = inner.run(argv, cwd=folder, env=environment(folder, words[0]), capture_output=True, text=True)
    summary, said = json.loads(done.stdout or "{}"), done.stderr + done.stdout
    assert "Traceback" not in done.stderr, said  # a checker may have crashed beside one that found an anomaly
    if summary.get("cause") in CAUSES:
        raise Unlucky(said, summary["cause"])
    assert done.returncode in ((0, 1) if "invalid" in verdicts else (0,)), said
    if done.returncode == 0 and summary["ops"]["ok"] < ok:
        raise Unlucky(said, Cause.TOO_FEW_OPERATIONS)
    if done.returncode == 0 and not ("valid" in verdicts and shows(summary)):
        raise Unlucky(f"the run is valid, and does not show what the test needs:\n{said}")
    return Judged(done, summary)


def under(*kinds: str) -> Callable[[dict[str, Any]], bool]:
    """Return a `shows` for runs with these kinds of faults. If earlier faults were slow, the last ones are left out."""
    return lambda summary: {fault["kind"] for fault in summary["faults"] if fault["verified"]} == {*kinds}


def verified(count: int) -> Callable[[dict[str, Any]], bool]:
    """Return a `shows` for runs with so many faults, all of them verified."""
    return lambda summary: [fault["verified"] for fault in summary["faults"]] == [True] * count


def scheduled(folder: Path, *steps: dict[str, object], waits: bool = False) -> tuple[str, str]:
    """Write a schedule, and return the option that replays it. With `waits`, each fault waits for recovery."""
    path = folder / "faults.json"
    numbered = [{"fault": number} | step for number, step in enumerate(steps)]
    path.write_text(json.dumps({"steps": numbered, "waits": True} if waits else {"steps": numbered}))
    return "--schedule", str(path)


def latest(folder: Path) -> RunFolder:
    """Return the newest run in a folder's store."""
    return RunFolder(folder / "store/latest")
