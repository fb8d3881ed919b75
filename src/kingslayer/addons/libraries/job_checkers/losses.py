"""The checker of lost jobs: each job runs to its end at least once."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kingslayer.addons.libraries.job_checkers.repeats import judged
from kingslayer.addons.libraries.job_checkers.runs import PROBE, SUBMIT, JobRun, runs_of
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.tasks.lost import asked_for
from kingslayer.checkers.words import seconds
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import ENDED
from kingslayer.history.verdict import Verdict

Runs = Mapping[str, Sequence[JobRun]]


@dataclass(frozen=True, slots=True)
class AtLeastOnce:
    """Each job whose submission was acknowledged runs to its end.

    Detects: "lost job": the job has not ended, and does not begin although the workers have nothing else to do than
    probes, for `wait_s`.

    Cannot detect: the loss of a job whose submission has an unknown outcome, or of a probe. A job that a worker keeps
    while that worker runs no job at all: the worker may hang or still be starting, so the verdict is unknown.

    Cost: O(n).

    Why it is sound: a job returns only after its run was recorded as ok, so a job without such a run has not ended. The
    wait begins when all faults are healed, each worker has begun a job since then and since its own last end, and no
    other job makes progress. So the job waits neither in a backlog nor for a worker's start. Only probes that were
    submitted during the wait and ran to their end use it up, each by a tenth at most, so a stall does not.

    Args:
        wait_s: how long the queue may take to hand out a job again.
        workers: their names.
    """

    wait_s: float
    workers: Sequence[str]
    name = "at least once"

    def check(self, history: History) -> Verdict:
        """Report each acknowledged job that never ran to its end, although the workers were free to run it.

        A missing job may only be waiting. So it counts as lost only if the workers have run probes for `wait_s` while
        they were otherwise idle. Without that evidence, the verdict is unknown.
        """
        runs = runs_of(history)
        jobs = [*history.operations([SUBMIT])]
        acknowledged = [job for job in jobs if job.answer]
        missing = [submit for submit in acknowledged if _end(runs.get(submit.invocation.key, ())) is None]
        if not missing:
            interrupted = sum(run.operation.outcome == "fail" for job_runs in runs.values() for run in job_runs)
            proved = f"Each of {len(acknowledged):,} jobs ran to its end; {interrupted:,} runs were cut short."
            acknowledged_runs = {job: runs[job] for job in (op.invocation.key for op in acknowledged)}
            return judged(self.name, (), acknowledged_runs, proved)

        # The workers are idle once each has begun a job after the last fault, and no job makes progress any more.
        ready_ns = _ready_ns(history, runs, self.workers)
        idle_since_ns = max(
            *ready_ns.values(), *(_busy_until_ns(job, runs.get(job.invocation.key, ())) for job in jobs)
        )
        idle_probes = (probe for probe in history.operations([PROBE]) if probe.begin_ns > idle_since_ns)
        probe_runs = (_end(runs.get(op.invocation.key, ())) for op in idle_probes)
        probes = sorted(filter(None, probe_runs), key=lambda op: op.begin_ns)
        if asked_for(self.wait_s, probes):
            return judged(self.name, [_lost(submit, runs, probes) for submit in missing], runs, "")

        why = f"the run ended before the workers had been idle for {self.wait_s:g} s"
        if silent := [worker for worker, time_ns in ready_ns.items() if time_ns == NEVER_COMPLETES]:
            why = f"{', '.join(silent)} began no job after the last fault, and may hang or still be starting"
        reason = f"{len(missing):,} of {len(acknowledged):,} jobs did not run to their end, but {why}"
        return Verdict(status="unknown", reasons=(reason,))


def _end(runs: Sequence[JobRun]) -> RecordedOperation | None:
    """Return the first run in which a job reached its end."""
    return next((run.operation for run in runs if run.operation.answer), None)


def _busy_until_ns(submission: RecordedOperation, runs: Sequence[JobRun]) -> int:
    """Return until when a job made progress. A queue that repeats a job for ever must not prolong the wait."""
    if finished := _end(runs):
        return finished.end_ns
    return max([submission.events[-1].time, *(run.operation.end_ns for run in runs)])


def _ready_ns(history: History, runs: Runs, workers: Sequence[str]) -> dict[str, int]:
    """Return when each worker began its first job after all faults and after its last exit; else NEVER_COMPLETES."""
    healed_ns = max((NEVER_COMPLETES if fault.end_ns is None else fault.end_ns for fault in history.faults), default=0)
    since = dict.fromkeys(workers, healed_ns)
    since |= {op.node: max(op.time, healed_ns) for op in history.non_client_events if op.f == ENDED and op.node}
    ready = dict.fromkeys(workers, NEVER_COMPLETES)
    for run in (run for job_runs in runs.values() for run in job_runs):
        if run.worker in ready and run.operation.begin_ns >= since[run.worker]:
            ready[run.worker] = min(ready[run.worker], run.operation.begin_ns)
    return ready


def _lost(submission: RecordedOperation, runs: Runs, probes: Sequence[RecordedOperation]) -> Finding:
    """Return the anomaly of a job that never finished, although the workers ran these later probes."""
    job = submission.invocation.key
    last_run = [run.operation for run in runs.get(job, ())][-1:]
    submitted, idle_from, idle_to, *stopped = seconds(
        submission.end_ns, probes[0].begin_ns, probes[-1].end_ns, *(run.end_ns for run in last_run)
    )
    what = f"its run on {runs[job][-1].worker} was cut short at {stopped[0]}" if last_run else "no worker began it"
    summary = (
        f"the job {job} was submitted at {submitted}, and {what}. From {idle_from} to {idle_to}, without any fault, "
        f"the workers ran {len(probes):,} later jobs and were idle in between, but did not run this one"
    )
    why = f"But the job {job} did not run to its end after that."
    events = events_of(submission, *last_run, probes[0], probes[-1])
    return Finding("lost job", summary, events, wrong=last_run[0] if last_run else submission, why=why)
