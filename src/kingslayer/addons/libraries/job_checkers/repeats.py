"""The checkers of jobs that run again: at most once, and never at the same time."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from kingslayer.addons.libraries.job_checkers.runs import PROBE, SUBMIT, JobRun, runs_of
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.locks.hold import conflicts
from kingslayer.checkers.words import seconds
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.verdict import Held, Verdict

JOBS_MIN: Final = 5
"""A valid verdict needs this many jobs that ran to their end."""


class AtMostOnce:
    """No job begins twice.

    Detects: "job ran twice", also if the first run was cut short.

    Cannot detect: a second run after the end of the history; a run that is killed before the job can report.

    Cost: O(n).

    Why it is sound: the harness submits each job once and never repeats a call, whatever its outcome was. Each run in
    the history was reported from inside the job. No time matters.
    """

    name = "at most once"

    def check(self, history: History) -> Verdict:
        """Report each job with a second run. The verdict is unknown if hardly any job ran."""
        runs = runs_of(history)
        submissions = {submit.invocation.key: [submit] for submit in history.operations([SUBMIT, PROBE])}
        findings = []
        repeated = ((job, job_runs) for job, job_runs in runs.items() if len(job_runs) > 1)
        for job, (first, second, *_) in repeated:
            first_at, second_at = seconds(first.operation.begin_ns, second.operation.begin_ns)
            summary = (
                f"the job {job} was submitted once, but {first.worker} began it at {first_at}, and "
                f"{second.worker} began it "
                f"again at {second_at}"
            )
            events = events_of(*submissions.get(job, ()), first.operation, second.operation)
            why = f"But {first.worker} had begun this job before."
            findings.append(Finding("job ran twice", summary, events, wrong=second.operation, why=why))
        return judged(self.name, findings, runs, f"None of {len(runs):,} jobs began twice.")


class NeverAtTheSameTime:
    """Two runs of one job never overlap.

    Detects: "job ran twice at once". A job whose worker is paused still runs, if it goes on afterwards.

    Cannot detect: an overlap that is shorter than the time between two questions of the harness; an overlap with a run
    that stays paused until it is killed, or that has no end in the history.

    Cost: O(n).

    Why it is sound: a job began before its run was invoked, and it answered a question that was asked at `alive_ns`. So
    it ran during all the time between the two. Only these certain times are compared, and the harness measures both by
    its own clock. A report that comes late, or from a job that has been killed since, makes them shorter.
    """

    name = "never at the same time"

    def check(self, history: History) -> Verdict:
        """Report the first overlap of each job. The verdict is unknown if hardly any job ran, or only on one worker."""
        runs = runs_of(history)
        findings = [finding for job, job_runs in runs.items() if (finding := next(_overlaps(job, job_runs), None))]
        if not findings and len({run.worker for job_runs in runs.values() for run in job_runs}) == 1:
            return Verdict(
                status="unknown",
                reasons=("one worker ran all jobs, and a verdict needs 2 workers",),
                cause=Cause.TOO_FEW_OPERATIONS,
            )
        repeated = sum(len(job_runs) > 1 for job_runs in runs.values())
        proved = f"None of {len(runs):,} jobs ran twice at the same time; {repeated:,} of them ran more than once."
        return judged(self.name, findings, runs, proved)


def judged(checker: str, found: Sequence[Finding], runs: Mapping[str, Sequence[JobRun]], proved: str) -> Verdict:
    """Return the verdict of some findings. Without any, it is unknown if too few jobs ran to their end."""
    finished = sum(any(run.operation.answer for run in job_runs) for job_runs in runs.values())
    if not found and finished < JOBS_MIN:
        reason = f"only {finished} jobs ran to their end, and a verdict needs {JOBS_MIN}"
        return Verdict(status="unknown", reasons=(reason,), cause=Cause.TOO_FEW_OPERATIONS)
    interrupted = sum(run.operation.outcome == "fail" for job_runs in runs.values() for run in job_runs)
    return verdict_of(
        checker, found, proved=proved, situations={"finished_jobs": finished, "interrupted_jobs": interrupted}
    )


class _Running(NamedTuple):
    """The time in which a job certainly ran. It includes the moment of the last question that the job answered."""

    since_ns: int
    until_ns: int
    run: JobRun


def _overlaps(job: str, runs: Sequence[JobRun]) -> Iterator[Finding]:
    """Yield a finding for each run that began while an earlier one certainly ran."""
    # `until_ns` is exclusive, so add 1 ns to include the last moment at which the job was alive.
    certain = (_Running(run.operation.begin_ns, run.alive_ns + 1, run) for run in runs if run.alive_ns is not None)
    for (since_ns, until_ns, first), (begin_ns, _, second) in conflicts(certain):
        first_at, second_at, until = seconds(since_ns, begin_ns, until_ns - 1)
        summary = f"{first.worker} ran the job {job} from {first_at} until {until} at least"
        summary += f", and {second.worker} began it at {second_at}"
        held = Held(first.operation.invocation.index, "ran the job", since_ns, until_ns - 1)
        why = f"But when it began, {first.worker} was still running this job."
        events = events_of(first.operation, second.operation)
        yield Finding("job ran twice at once", summary, events, wrong=second.operation, why=why, holds=(held,))
