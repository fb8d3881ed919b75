"""The checker of a leader's work, and its model of what a correct orchestrator logs.

In each shard, one node at a time logs work. Around a takeover, a correct log may also have:

1. **One late round.** A leader may be held up between its check and its action, and may need a moment to notice its
   loss, in which it keeps its usual pace. Its successor may have started the jobs of that one round, too.
2. **A claimed batch.** An old leader may finish up to `batch` jobs that are its own.
3. **Retries.** A job may start again if a disturbance has hit its node while it ran. That is possible for the node's
   last round, and for older jobs as far as `job_s` and `batch` allow. With `retries`, it is also possible for the
   batch that an old leader still finishes.
4. **Buffered output.** With `buffered`, lines from before the takeover may arrive later, all at once.

Without `[lease]`, nodes may also share jobs that have names, and then no job may start twice.

A log that this model explains is valid, and the row of the promise counts each line that needed the model. If it needs
a fact that the description lacks, the verdict is unknown.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median
from typing import Final

from msgspec.structs import replace

from kingslayer.api.stated_work import StatedWork
from kingslayer.checkers.elections import job_names
from kingslayer.checkers.elections.jobs import JobStarts, Repeat
from kingslayer.checkers.elections.late_actions import (
    Allowances,
    LateAction,
    Overstay,
    beyond_allowances,
    longest_overlap_ns,
    overstays_in,
)
from kingslayer.checkers.elections.late_work import LONG_NS, LateWork, late_work_in
from kingslayer.checkers.elections.work_log import (
    LATE_ROUNDS,
    NOTICE_NS,
    PACE_MARGIN,
    SESSION_NOTICE_NS,
    Disturbance,
    Shard,
    Work,
    WorkAllowance,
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
from kingslayer.history.evidence import Contradictions
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.verdict import Verdict
from kingslayer.promises.cluster import SINGLE_WORKER
from kingslayer.units import SECOND_NS

UNUSUAL_ROUNDS: Final = 4
"""A late round may be larger than all earlier ones. Up to this many usual rounds, only `batch` can rule that out."""
EXTRA_ROUNDS_MIN: Final = 2
"""This many rounds beyond the late one are a proof at any pace. Only six takeovers in a row would explain the three."""
_SPARE_ROUNDS: Final = 2
"""One round beyond what may be explained, and one that the heal cuts off."""
_NEEDS_BATCH: Final = (
    "it may have claimed those jobs before the takeover. Say in [server] how many jobs a node claims at most, such as "
    "`batch = 1`"
)
_NEEDS_SMALLER_BATCH: Final = (
    "a fault, a heal or the end of the run came before it had started more jobs than `batch` allows. Give the lowest "
    "number that is true, or let the server claim fewer jobs in this test"
)
_NEEDS_MORE_ROUNDS: Final = (
    "that is only one round more than a takeover explains. If the node may have claimed that work before, allow it "
    "with `batch = {lines}` in [server]. Otherwise let the fault last longer"
)
_NEEDS_BUFFERED: Final = (
    "its output may have been held back. Add `buffered = true` to [server] if that can happen, or else "
    "`buffered = false`"
)
_NEEDS_LEASE: Final = (
    "their jobs differ, but two nodes may never give a job the same name. If only one node may work, add [lease]. If "
    "they share the jobs, and each job has one name on all nodes, add `shared_jobs = true` to [server]"
)


@dataclass
class _Account:
    """What has become of the late actions and the repeated starts of a run."""

    symptoms: list[Symptom] = field(default_factory=list)
    excused: Counter[str] = field(default_factory=Counter)
    overlap_ns_max: int = 0
    counted_events: set[int] = field(default_factory=set)

    def add_excused(self, actions: Sequence[LateAction]) -> None:
        """Count the lines of one overstay, all of which have an allowance."""
        for late in actions:
            assert late.allowance is not None
            self.excused[late.allowance.value] += late.action.logged.lines
            self.counted_events.add(late.action.event.index)
        self.overlap_ns_max = max(self.overlap_ns_max, longest_overlap_ns(actions))

    def add_repeat(self, repeat: Repeat, allowance: WorkAllowance) -> None:
        """Count a repeated start, unless one of its two lines was counted as late."""
        if self.counted_events.isdisjoint((repeat.first.event.index, repeat.second.event.index)):
            self.excused[allowance.value] += 1

    def contradictions(self) -> dict[str, Contradictions]:
        """Return the account as the row of the promise shows it."""
        doubts = [symptom.why_undecided for symptom in self.symptoms if symptom.doubt]
        if not (doubts or self.excused):
            return {}
        overlap_s = round(self.overlap_ns_max / SECOND_NS, 1)
        return {SINGLE_WORKER.name: Contradictions(dict(self.excused), len(doubts), next(iter(doubts), ""), overlap_s)}


@dataclass(frozen=True)
class SingleWorker:
    """For each shard, one node at a time does the work that only a leader may do.

    Detects: "two nodes work at once": a node logs more work beside the leader than the model explains, in turns with
    it at any pace, or in one burst. "job started twice": a repeat that is neither a retry nor part of one late round.

    Cannot detect: work that is not logged. An overlap that ends within the time to notice, or within LONG_NS while a
    fault strikes again and again, unless a job starts twice. A burst beside a leader that is disturbed, too. The row of
    the promise counts such lines.

    Cost: one pass over the work for each pair of nodes, for each fault, and for each burst.

    Why it is sound: among the turns of an overlap, no fault begins or ends, no server exits, and no machine stalls, so
    nothing explains five takeovers in a row. That also holds for three late rounds, however far apart, around each of
    which the successor keeps its pace. A leader that was paused gets as long as its successor needed to take over,
    because it may look at its lease only that often. In a long overlap, two nodes do much more work than one leader
    does, which no series of takeovers explains. A burst has more lines than its node can have produced before the
    takeover. Without `batch`, it assumes that a line without a job is no claimed work, and that a claimed batch takes
    less than LONG_NS.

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
        account = _Account()
        handovers = 0
        for work in by_shard(all_work).values():
            self._judge(history, Shard(work, disturbances), account)
            handovers += _clean_handovers(work, disturbances)

        passed = [] if account.symptoms else [checks.passed(self.name, actions=len(all_work), handovers=handovers)]
        verdict = judged(self.name, history, account.symptoms, others=passed, one_for_each=("kind",))
        return replace(verdict, contradictions=account.contradictions())

    def _judge(self, history: History, shard: Shard, account: _Account) -> None:
        """Enter each late action and each repeated start of a shard into the account."""
        starts = JobStarts(shard, self.stated, self.job_s, has_lease=self.has_lease)
        account.symptoms += starts.symptoms()

        # The rules for overlaps and bursts come first. Their results are by the index of an action's event.
        overlaps = [*late_work_in(history, shard, self.tolerance_s)]
        reported: set[int] = set()
        by_facts: dict[int, WorkAllowance] = {}
        for late in overlaps:
            indexes = [action.event.index for action in late.actions]
            if self._is_shared(late.actions, starts):
                continue
            if allowance := self._allowing_fact(late, shard, starts):
                by_facts |= dict.fromkeys(indexes, allowance)
            else:
                account.symptoms.append(self._symptom(late, shard, starts))
                reported.update(indexes)

        allowances = Allowances(history, shard, self.tolerance_s)
        for overstay in overstays_in(shard, overlaps):
            is_reported = any(action.event.index in reported for action in overstay.actions)
            if not (is_reported or self._is_shared(overstay.actions, starts)):
                actions = [_with_fact(late, by_facts) for late in allowances.of(overstay)]
                self._judge_overstay(overstay, actions, shard, starts, account)

        for repeat, allowance in starts.excused():
            account.add_repeat(repeat, allowance)

    def _judge_overstay(
        self, overstay: Overstay, actions: Sequence[LateAction], shard: Shard, starts: JobStarts, account: _Account
    ) -> None:
        """Judge all late work after one takeover together, because the node has only one batch."""
        extra_rounds = {late.turn.actions[0].event.index for late in actions if late.allowance is None}
        if not extra_rounds:
            account.add_excused(actions)
            return

        late_work = beyond_allowances(overstay, actions)
        if fact := self._allowing_fact(late_work, shard, starts):
            account.add_excused([late._replace(allowance=late.allowance or fact) for late in actions])
            return

        symptom = self._symptom(late_work, shard, starts)
        # A batch of slow jobs may take longer than LONG_NS, but it comes to an end.
        may_be_batch = self.stated.batch is None and overstay.has_led and _has_jobs(overstay.actions, starts)
        if may_be_batch and _has_ended(late_work, shard):
            symptom = symptom._replace(doubt=symptom.doubt or _NEEDS_BATCH)
        elif len(extra_rounds) < EXTRA_ROUNDS_MIN:
            symptom = symptom._replace(doubt=symptom.doubt or _NEEDS_MORE_ROUNDS.format(lines=late_work.excess))
        account.symptoms.append(symptom)

    def _may_be_shared(self, actions: Sequence[Work], starts: JobStarts) -> bool:
        return not self.has_lease and _has_jobs(actions, starts)

    def _is_shared(self, actions: Sequence[Work], starts: JobStarts) -> bool:
        """Return whether these are jobs that any node may do, so that only a second start is wrong."""
        if not self._may_be_shared(actions, starts):
            return False
        return self.stated.shared_jobs or starts.names_can_repeat

    def _symptom(self, late: LateWork, shard: Shard, starts: JobStarts) -> Symptom:
        finding = _beside_leader(late)
        if self._may_be_shared(late.actions, starts):
            return Symptom(finding.summary, doubt=_NEEDS_LEASE)
        doubt = self._missing_fact(late, shard, has_jobs=_has_jobs(late.actions, starts))
        return Symptom(finding.summary, finding, doubt)

    def _allowing_fact(self, late: LateWork, shard: Shard, starts: JobStarts) -> WorkAllowance | None:
        """Return the key of the description that accounts for the late work; None if none does."""
        if not late.has_led or self._may_be_shared(late.actions, starts):
            return None
        if late.length_ns > LONG_NS and not _has_ended(late, shard):
            return None

        held_back = late.held_back if self.stated.buffered else 0
        if late.excess <= held_back:
            return WorkAllowance.BUFFERED
        return WorkAllowance.BATCH if late.excess <= held_back + (self.stated.batch or 0) else None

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


def _has_jobs(actions: Sequence[Work], starts: JobStarts) -> bool:
    return starts.recurring is None and all(action.logged.jobs for action in actions)


def _with_fact(late: LateAction, by_facts: Mapping[int, WorkAllowance]) -> LateAction:
    """Return a late action with the key of the description that has explained its overlap or its burst, if any."""
    fact = by_facts.get(late.action.event.index)
    is_own_allowance = late.allowance in (WorkAllowance.NOTICE, WorkAllowance.TOLERANCE, WorkAllowance.LATE_ROUND)
    # Lines without an allowance keep counting against the batch: one overstay may have several overlaps.
    is_charged = late.allowance is None and fact is WorkAllowance.BATCH
    return late if fact is None or is_own_allowance or is_charged else late._replace(allowance=fact)


def _has_ended(late: LateWork, shard: Shard) -> bool:
    """Return whether the late work has stopped by itself, and not with the run, at a fault or at a heal."""
    node = late.actions[0].node
    last_ns = late.actions[-1].end_ns
    # An old leader that backs off is slower than a leader.
    steps_ns = [later.end_ns - earlier.end_ns for earlier, later in pairwise(late.actions)]
    rest_ns = max(shard.pace.rest_ns, 2 * median(steps_ns or [0]))

    for other in shard.disturbances:
        if abs(other.begin_ns - last_ns) <= rest_ns and (other.hits(node) or other.hits(late.before.node)):
            return False
        # After a heal, a node that would have worked for ever reaches its store, and learns of its loss.
        if other.end_ns - rest_ns <= last_ns <= other.end_ns + SESSION_NOTICE_NS and other.hits(node):
            return False
    return shard.work[-1].end_ns - last_ns > rest_ns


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
