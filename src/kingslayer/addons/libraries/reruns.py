"""Reruns a user's test or script for a library, such as a lock client, in a subprocess with other settings."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import msgspec

from kingslayer.addons.libraries.shared.kind import python_arguments
from kingslayer.addons.libraries.shared.variation import SEED, STORE, VARIATION, Variation
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run.store import REPORT, VERDICT, RunFolder
from kingslayer.harness.session.outcome import Outcome, files_of
from kingslayer.harness.session.pool.children import ending_with_us
from kingslayer.history.verdict import WORST_FIRST, Summary
from kingslayer.migrations.format_version import decoded
from kingslayer.options.config import RunConfig
from kingslayer.platforms.scratch import scratch_folder


class Rerun:
    """A subprocess that reruns the user's test or script. It shows no progress: the output is the test's."""

    def __init__(self, config: RunConfig, store: Path | None = None, *, shows_progress: bool = False) -> None:
        self._config = config
        self._store = store
        self._files = ExitStack()
        self._scratch, scratch_fds = self._files.enter_context(scratch_folder())
        self._output = self._files.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 - `close` closes it
        variables = {SEED: str(config.seed), STORE: self._scratch}
        if config.workload:  # the config names one check of the test, not the whole test
            variables = {VARIATION: msgspec.json.encode(Variation.of(config, self._scratch)).decode()}
        self.process = subprocess.Popen(  # noqa: S603
            [sys.executable, *python_arguments(config)],
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=self._output,
            pass_fds=scratch_fds,
            start_new_session=True,
            preexec_fn=ending_with_us(),
        )

    def outcome(self, timeout_s: float) -> Outcome:
        """Wait for the end of the process, and return the outcome of its worst run.

        Raises:
            TimeoutError: the run is still active.
        """
        try:
            code = self.process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise TimeoutError from None

        summaries = {path.parent: decoded(path.read_bytes(), Summary, path) for path in self._verdicts()}
        if ranked := sorted(summaries, key=lambda folder: WORST_FIRST.index(summaries[folder].verdict)):
            worst, *others = ranked
            other_failures = tuple(
                self._kept(Outcome(self._config, summaries[folder]), folder).summary
                for folder in others
                if summaries[folder].anomalies or summaries[folder].has_crashed
            )
            # A whole test that failed although all its runs are valid has an error of its own, which is reported below.
            if self._config.workload or not code or summaries[worst].verdict != "valid":
                return self._kept(Outcome(self._config, summaries[worst], others=other_failures), worst)

        self._output.seek(0)
        output_lines = self._output.read().decode(errors="replace").strip().splitlines()
        last_line = (output_lines or ["it printed nothing"])[-1]
        return Outcome.of_error(self._config, f"the test ended with code {code}, but reported no anomaly: {last_line}")

    def has_progressed(self) -> bool:
        """Return False: the test says nothing until it ends."""
        return False

    def _verdicts(self) -> list[Path]:
        """Return the verdict files that the test has written, the newest first."""
        return sorted(Path(self._scratch).glob(f"*/*/{VERDICT}"), key=lambda path: path.parent.name, reverse=True)

    def _kept(self, outcome: Outcome, run: Path) -> Outcome:
        """Copy a run into the store, if there is one, and write its report if that is missing."""
        if self._store is None:
            return outcome
        outcome = outcome.stored(files_of(run), self._store)
        if not (folder := RunFolder(Path(outcome.summary.store or ""))).path.joinpath(REPORT).exists():
            write_report(folder, folder.history(), outcome.summary)
        return outcome

    def close(self) -> None:
        """Kill the process if it still runs, and remove its store."""
        with self._files, self.process:
            self.process.kill()
