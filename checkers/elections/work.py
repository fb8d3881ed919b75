"""The checker of a leader's work, and its model of what a correct orchestrator logs.

In each shard, one node at a time logs work. Around a takeover, a correct log may also have:

1. **One late round.** A leader may be held up between its check and its action, and may need a moment to notice its
   loss, in which it keeps its usual pace. Its successor may have started the jobs of that one round, too.
2. **A claimed batch.** An old leader may finish up to `batch` jobs that are its own. Consecutive numbers that end
   where those of the successor begin show such a batch without that key.
3. **Retries.** A job may start again if a disturbance has hit its node while it ran. That is possible for the node's
   last round, and for older jobs as far as `job_s` and `batch` allow. With `retries`, it is also possible for the
   batch that an old leader still finishes.
4. **Buffered output.** With `buffered`, lines from before the takeover may arrive later, all at once.

Without `[lease]`, nodes may also share jobs that have names, and then no job may start twice.

A log that this model explains is valid. If it needs a fact that the description lacks, the verdict is unknown.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from kingslayer.api.stated_work import StatedWork
from kingslayer.checkers.elections import job_names
from kingslayer.checkers.elections.jobs import JobStarts
from kingslayer.checkers.elections.late_work import LONG_NS, LateWork, late_work_in
from kingslayer.checkers.elections.work_log import (
    LATE_ROUNDS,
    NOTICE_NS,
    PACE_MARGIN,
    Disturbance,
    Shard,
    Work,
    by_shard,
    disturbances_in,
    lines_of,
    turns_of,
    work_in,
)
from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds, show
from kingslayer.history import checks
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.verdict import Verdict
from kingslayer.units import SECOND_NS

UNUSUAL_ROUNDS: Final = 4
"""A late round may be larger than all earlier ones. Up to this many usual rounds, only `batch` can rule that out."""
_SPARE_ROUNDS: Final = 2
"""One round beyond what may be explained, and one that the heal cuts off."""
_NEEDS_BATCH: Final = (
    "it may have claimed those jobs before the takeover. Say in [server] how many jobs a node claims at most, such as "
    "`batch = 1`"
)
_NEEDS_SMALLER_BATCH: Final = (
    "a fault or the end of the run came before it had started more jobs than `batch` allows. Give the lowest number "
    "that is true, or let the server claim fewer jobs in this test"
)
_NEEDS_BUFFERED: Final = (
    "its output may have been held back. Add `buffered = true` to [server] if that can happen, or else "
    "`buffered = false`"
)
_NEEDS_LEASE: Final = (
    "their jobs differ, but two nodes may never give a job the same name. If only one node may work, add [lease]. If "
    "they share the jobs, and each job has one name on all nodes, add `shared_jobs = true` to [server]"
)


@dataclass(frozen=True)
class SingleWorker:
    """For each shard, one node at a time does the work that only a leader may do.

    Detects: "two nodes work at once": a node logs more work beside the leader than the model explains, in turns with
    it or in one burst. "job started twice": a repeat that is neither a retry nor part of one late round.

    Cannot detect: work that is not logged. An overlap that ends within the time to notice, or within LONG_NS while a
    fault strikes again and again, unless a job starts twice. A burst beside a leader that is disturbed, too.

    Cost: one pass over the work for each pair of nodes, for each fault, and for each burst.

    Why it is sound: among the turns of an overlap, no fault begins or ends, no server exits, and no machine stalls, so
    nothing explains five takeovers in a row. A leader that was paused gets as long as its successor needed to take
    over, because it may look at its lease only that often. In a long overlap, two nodes do much more work than one
    leader does, which no series of takeovers explains. A burst has more lines than its node can have produced before
    the takeover. Without `batch`, it assumes that a line without a job is no claimed work, and that a claimed batch
    takes less than LONG_NS.

    Args:
        tolerance_s: how long two nodes may work at once, if the system says so.
        job_s: how long a job takes at most, if the system says so.
        has_lease: the system says that one node leads.
        takeover_s: how long a leader must be silent before it is replaced; 0 if that is unknown.
    """

    tolerance_s: float | None = None
    job_s: float | None = None
    stated: StatedWork = field(default_factory=StatedWork)
    has_lease: bool = True
    takeover_s: float = 0.0
    name = "work"

    def check(self, history: History) -> Verdict:
        """Compare the work of the nodes.

        Raises:
            HistoryError: an event is not about a line of a log.
        """
        all_work = work_in(history)
        if not all_work:
            why = "no line of a log matched `work_lines`; check the pattern, and that the server flushes its output"
            return verdict_of(self.name, (), checks=[checks.not_checked(self.name, why)])

        disturbances = disturbances_in(history, self.takeover_s)
        symptoms: list[Symptom] = []
        handovers = 0
        for work in by_shard(all_work).values():
            symptoms += self._symptoms(history, Shard(work, disturbances))
            handovers += _clean_handovers(work, disturbances)

        passed = [] if symptoms else [checks.passed(self.name, actions=len(all_work), handovers=handovers)]
        return judged(self.name, history, symptoms, others=passed, one_for_each=("kind",))

    def _symptoms(self, history: History, shard: Shard) -> Iterator[Symptom]:
        starts = JobStarts(shard, self.stated, self.job_s, has_lease=self.has_lease)
        yield from starts.symptoms()

        for late in late_work_in(history, shard, self.tolerance_s):
            has_jobs = starts.recurring is None and all(action.logged.jobs for action in late.actions)
            finding = _beside_leader(late)
            if has_jobs and not self.has_lease:
                if not (self.stated.shared_jobs or job_names.can_repeat(shard.work)):
                    yield Symptom(finding.summary, doubt=_NEEDS_LEASE)
            elif not self._is_explained(late, shard):
                doubt = self._missing_fact(late, shard, has_jobs=has_jobs)
                yield Symptom(finding.summary, finding, doubt)

    def _is_explained(self, late: LateWork, shard: Shard) -> bool:
        """Return whether the facts that we have account for the late work."""
        if not late.has_led:
            return False
        if self.stated.batch is None and job_names.is_whole_batch(late, shard.work):
            return True
        if late.length_ns > LONG_NS and not _has_ended(late, shard):
            return False
        held_back = late.held_back if self.stated.buffered else 0
        return late.excess <= held_back + (self.stated.batch or 0)

    def _missing_fact(self, late: LateWork, shard: Shard, *, has_jobs: bool) -> str:
        """Return what we would have to know to accuse a node of its late work; empty if nothing."""
        if not late.has_led:
            return ""

        batch = self.stated.batch
        held_back = 0 if self.stated.buffered is False else late.held_back
        if late.excess <= held_back + (batch or 0):
            is_up_to_buffer = self.stated.buffered is None and late.excess > (batch or 0)
            return _NEEDS_BUFFERED if is_up_to_buffer else _NEEDS_SMALLER_BATCH

        if batch is not None:
            return ""
        may_be_batch = has_jobs and (late.length_ns <= LONG_NS or job_names.precede_successor(late, shard.work))
        may_be_round = late.is_burst and late.excess <= held_back + UNUSUAL_ROUNDS * shard.pace.round_lines
        return _NEEDS_BATCH if may_be_batch or may_be_round else ""


def provable_burst_s(period_s: float, takeover_s: float) -> float:
    """Return how long an old leader must work beside its successor, until its lines are a proof even in one burst."""
    rounds = LATE_ROUNDS + UNUSUAL_ROUNDS + _SPARE_ROUNDS
    may_be_buffered_s = PACE_MARGIN * (takeover_s + NOTICE_NS / SECOND_NS)
    return PACE_MARGIN * rounds * period_s + may_be_buffered_s - takeover_s


def _has_ended(late: LateWork, shard: Shard) -> bool:
    """Return whether the late work has stopped by itself, and not with the run or at a fault."""
    last_ns = late.actions[-1].end_ns
    rest_ns = max(NOTICE_NS, 2 * shard.pace.period_ns)
    near = (other for other in shard.disturbances if abs(other.begin_ns - last_ns) <= rest_ns)
    is_cut_short = any(other.hits(late.actions[0].node) or other.hits(late.before.node) for other in near)
    return shard.work[-1].end_ns - last_ns > rest_ns and not is_cut_short


def _clean_handovers(work: Sequence[Work], disturbances: Sequence[Disturbance]) -> int:
    """Count the disturbances after which another node worked, and no earlier one came back."""
    count = 0
    begins_ns = [disturbance.begin_ns for disturbance in disturbances]
    for begin_ns, end_ns in pairwise([*begins_ns, NEVER_COMPLETES]):
        before = [action for action in work if action.end_ns <= begin_ns]
        after = [action for action in work if begin_ns < action.end_ns <= end_ns]
        workers = [turn[0].node for turn in turns_of([*before[-1:], *after])]
        count += len(workers) > 1 and len(set(workers)) == len(workers)
    return count


def _beside_leader(late: LateWork) -> Finding:
    """Return the anomaly for some late work. Its witness is the beginning of the overlap, and its last action."""
    first, last = late.actions[0], late.actions[-1]
    node = first.node
    leader = late.before.node
    what = f"the work of the shard {show(first.logged.shard)}" if first.logged.shard else "the leader's work"
    who = f"the old leader {node}" if late.has_led else f"the standby {node}"
    beside = f"its successor {leader}" if late.has_led else f"the leader {leader}"

    begin, end = seconds(first.end_ns, last.end_ns)
    when = f"all at once at {begin}" if late.is_burst else f"from {begin} to {end}"
    summary = f"{who} did {what} beside {beside}: it logged {lines_of(late.actions)} lines {when}"
    events = [action.event for action in (late.before, first, last, late.after)]
    return Finding("two nodes work at once", summary, events, wrong=first.event, why=f"But {leader} leads.")
