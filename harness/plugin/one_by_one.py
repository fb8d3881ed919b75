"""Executes a run of the suite in a child process when its test asks for it, and not ahead of the test."""

from __future__ import annotations

import math

from kingslayer.harness.plugin import scheduler
from kingslayer.harness.plugin.live import LiveProgress
from kingslayer.harness.plugin.shipped import RunShipped
from kingslayer.harness.plugin.side_by_side import SideBySide
from kingslayer.harness.run.observer import Result
from kingslayer.options.config import RunConfig


class RunInChild(RunShipped):
    """The `run_workload` function of a suite that runs one test at a time. It leaves pytest's process as it is.

    Attributes:
        parts: what the nodes need for the session's faults.
    """

    parts: frozenset[str] = frozenset()
    live: LiveProgress

    def _execute(self, config: RunConfig) -> Result:
        """Execute the run as a background batch of one, and wait for it as for a run that started ahead."""
        child = SideBySide(
            [config],
            self._store,
            self.parts,
            jobs=1,
            until_s=math.inf,
            # A retry calls this method again, and gets a child of its own.
            second_attempt=lambda _: None,
            watch=self.live.watch,
            fleet=scheduler.fleet_of(self._item.config),
            journal=self.journal,
        )
        # With `ahead` set, the base class waits for the outcome instead of executing the run itself.
        self.ahead = child
        try:
            return super()._execute(config)
        finally:
            self.ahead = None
            child.close()
            # The batch catches Ctrl-C, so pytest has not seen it.
            if child.executor.has_signal:
                self._stop_session("stopped by a signal")
