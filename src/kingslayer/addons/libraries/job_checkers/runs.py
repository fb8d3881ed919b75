"""The runs of jobs, as a history has them.

`submit`, `probe` and `run` have the job's name as key and value. A `run` is invoked when a job has reported that it
began, and its node is the worker. It is ok if the job reached its end, and fails if the job stopped before. Meanwhile
the harness asks the job again and again whether it is there. The completion has observed when it asked the last
question that the job answered.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final, NamedTuple

from msgspec import UNSET

from kingslayer.history.history import History, RecordedOperation

SUBMIT: Final = "submit"
RUN: Final = "run"
ALIVE: Final = "alive_ns"
"""What the completion of a run has observed. It is missing if the job never answered."""
PROBE: Final = "probe"
"""Submits a job after the time limit, one at a time. Such a job only shows that the workers are ready for work."""


class JobRun(NamedTuple):
    """One run of a job.

    Attributes:
        operation: the `run`. The job began before its invocation.
        alive_ns: the job still ran at some moment after this time; None if there is no such time.
    """

    operation: RecordedOperation
    alive_ns: int | None

    @property
    def worker(self) -> str:
        """The name of the worker that ran it."""
        return self.operation.invocation.node or self.operation.who


def runs_of(history: History) -> dict[str, list[JobRun]]:
    """Return the runs of each job that has any, in the order of their beginnings.

    Raises:
        HistoryError: a run is malformed.
    """
    runs: dict[str, list[JobRun]] = defaultdict(list)
    for operation in history.operations([RUN]):
        if not isinstance(job := operation.invocation.key, str):
            raise history.malformed(operation.invocation, "the event's key must be the name of a job")
        runs[job].append(JobRun(operation, _alive_ns(history, operation)))
    return dict(runs)


def _alive_ns(history: History, operation: RecordedOperation) -> int | None:
    """Return when the harness asked the last question that a running job answered; None if it answered none."""
    end = operation.completion
    if end is None or end.observed is UNSET:
        return None
    alive_ns = end.observed.get(ALIVE) if isinstance(end.observed, dict) else None
    if type(alive_ns) is not int or not operation.begin_ns <= alive_ns <= end.time:
        raise history.malformed(
            end, f"the field `observed` must contain {ALIVE}, a time between the start and the end of this job run"
        )
    return alive_ns
