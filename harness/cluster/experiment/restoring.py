"""Records a test's backups and restores. checkers/restores.py judges such a run. This runs in the run's loop."""

from __future__ import annotations

from dataclasses import dataclass

from kingslayer.api.errors import UsageError, describe
from kingslayer.checkers.restores import WORKLOADS
from kingslayer.harness.cluster.experiment.subject import ExperimentSubject
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import STEP, TEST, EventType
from kingslayer.history.restores import BACKING_UP, BACKUP, RESTORING
from kingslayer.text.secrets import masked
from kingslayer.workloads.data.register import RegisterWorkload


@dataclass
class Backup:
    """A backup that a test has taken."""

    number: int
    is_finished: bool = False


class Restoring:
    """The backups and restores of one test."""

    def __init__(self, subject: ExperimentSubject, recorder: Recorder) -> None:
        self._subject = subject
        self._recorder = recorder
        self._is_under_way = False
        self._backups: list[Backup] = []
        self._restored: Backup | None = None

    async def begin_backup(self) -> Backup:
        """Record that a backup begins. Raise UsageError during a restore."""
        if self._is_under_way:
            raise UsageError("during a restore, nobody knows what a backup must contain", "take it before or after")
        self._backups.append(Backup(len(self._backups) + 1))
        self._record_backup("invoke", self._backups[-1])
        return self._backups[-1]

    async def end_backup(self, backup: Backup, error: BaseException | None) -> None:
        """Record that a backup was taken, or that its steps have failed."""
        backup.is_finished = error is None
        self._record_backup("fail" if error else "ok", backup, masked(describe(error)) if error else None)

    async def begin(self, backup: Backup | None) -> None:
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
        if backup is not None and not any(backup is taken and taken.is_finished for taken in self._backups):
            what = f"{backup!r} is no finished backup of this run"
            raise UsageError(what, "take it in `with run.backing_up() as backup:`, and restore it after that block")

        await self._subject.compare_replicas_anew()
        self._is_under_way = True
        self._restored = backup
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
        value: dict[str, object] = {"nodes": self._members, "text": "the data goes back to a backup"}
        if backup := self._restored:
            value |= {"text": f"the data goes back to backup {backup.number}", BACKUP: backup.number}
        self._recorder.record(TEST, outcome, STEP, None, RESTORING, value, error=error)

    def _record_backup(self, outcome: EventType, backup: Backup, error: str | None = None) -> None:
        value = {"nodes": self._members, "text": f"backup {backup.number} is taken", BACKUP: backup.number}
        self._recorder.record(TEST, outcome, STEP, None, BACKING_UP, value, error=error)

    @property
    def _members(self) -> list[str]:
        return self._subject.cluster.roster.members
