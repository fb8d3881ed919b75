"""Records that a test restores a backup. checkers/restores.py judges such a run. This runs in the run's loop."""

from __future__ import annotations

from kingslayer.api.errors import UsageError, describe
from kingslayer.checkers.restores import WORKLOADS
from kingslayer.harness.cluster.experiment.subject import ExperimentSubject
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import STEP, TEST, EventType
from kingslayer.history.restores import RESTORING
from kingslayer.text.secrets import masked
from kingslayer.workloads.data.register import RegisterWorkload


class Restoring:
    """The restores of one test."""

    def __init__(self, subject: ExperimentSubject, recorder: Recorder) -> None:
        self._subject = subject
        self._recorder = recorder
        self._is_under_way = False

    async def begin(self) -> None:
        """Record that the data may go back from now on.

        Raises:
            UsageError: the checkers of this run would accuse a correct restore.
        """
        workload = self._subject.workload
        if not (isinstance(workload, RegisterWorkload) and workload.name in WORKLOADS):
            what = f"the workload {workload.name} cannot be judged across a restore"
            raise UsageError(what, f"use one of {', '.join(WORKLOADS)}")
        if self._subject.cluster.info.fencing:
            raise UsageError("`fencing` cannot be judged across a restore", "leave it out for this test")
        if self._is_under_way:
            raise UsageError("a restore is already under way", "put all its steps into one block")

        await self._subject.compare_replicas_anew()
        self._is_under_way = True
        self._record("invoke")

    async def finish(self) -> None:
        """Record that the data goes back no more."""
        await self._subject.compare_replicas_anew()
        self._is_under_way = False
        self._record("ok")

    async def fail(self, error: BaseException) -> None:
        """Record that the steps were not all done. Nobody knows which data the nodes have now."""
        self._is_under_way = False
        self._record("fail", masked(describe(error)))

    def _record(self, outcome: EventType, error: str | None = None) -> None:
        value = {"nodes": self._subject.cluster.roster.members, "text": "the data goes back to a backup"}
        self._recorder.record(TEST, outcome, STEP, None, RESTORING, value, error=error)
