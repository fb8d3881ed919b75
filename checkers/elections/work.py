"""The checker of a leader's work: an old leader does not go on working beside its successor."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations, pairwise
from statistics import median
from typing import Final

from kingslayer.checkers.elections import jobs
from kingslayer.checkers.elections.work_log import (
    NOTICE_NS,
    SESSION_NOTICE_NS,
    TURN_NS_MAX,
    Disturbance,
    Work,
    by_shard,
    disturbances_in,
    exits_in,
    of_successor,
    turns_of,
    work_in,
)
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.words import seconds, show
from kingslayer.history import checks
from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.stalls import stalls, unstalled_parts
from kingslayer.history.verdict import Verdict
from kingslayer.units import SECOND_NS

TURNS: Final = 6
"""Two nodes work side by side if each has three turns. A takeover with one late action makes four turns."""
LONG_NS: Final = 10 * SECOND_NS
"""From this length on, no fault excuses an overlap in which both nodes keep the pace of a single leader."""
PACE_SHARE: Final = 0.7
"""The share of that pace that each node must keep. Nodes that hand the work back and forth have half of it."""
_REPEATING: Final = ("statement", "query-reset", "crash-point", "function-point", "oversleep", "rolling-restart")
"""These faults strike again and again, so correct nodes may take over from each other in quick succession."""


@dataclass(frozen=True)
class SingleWorker:
    """For each shard, one node at a time does the work that only a leader may do.

    Detects: "job started twice", if the lines name their job. Otherwise "two nodes work at once": the work of two nodes
    alternates for TURNS turns, and for longer than an old leader needs to notice its loss.

    Cannot detect: work that is not logged. Without jobs, a short overlap, or one of less than LONG_NS while a fault
    strikes again and again. With jobs, two leaders that start different jobs; and without `job_s`, a successor that
    repeats a job which a disturbed leader had finished long before.

    Cost: one pass over the work for each pair of nodes and for each fault.

    Why it is sound: a job may start again if anything may have interrupted its first start, and one late action of each
    disturbed node is allowed. Among the turns of an overlap, no fault begins or ends, no server exits, and no machine
    stalls, so nothing explains five takeovers in a row. A leader that was paused gets as long as its successor needed
    to take over, because it may look at its lease only that often. In a long overlap, two nodes do much more work than
    one leader does, which no series of takeovers explains.

    Args:
        tolerance_s: how long two nodes may work at once, if the system says so.
        job_s: how long a job takes at most, if the system says so.
    """

    tolerance_s: float | None = None
    job_s: float | None = None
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

        disturbances = disturbances_in(history)
        repeats = {shard: jobs.repeats_in(work) for shard, work in by_shard(all_work).items()}
        recurring = jobs.recurring_job([repeat for of_shard in repeats.values() for repeat in of_shard], disturbances)
        job_ns = None if self.job_s is None else int(self.job_s * SECOND_NS)

        findings = []
        handovers = 0
        for shard, work in by_shard(all_work).items():
            handovers += _clean_handovers(work, disturbances)
            if recurring is None and (twice := jobs.unexplained(repeats[shard], work, disturbances, job_ns)):
                findings.append(jobs.started_twice(twice))
            unnamed = [action for action in work if recurring is not None or not action.logged.jobs]
            findings += [_side_by_side(turns) for turns in self._overlaps(history, unnamed, disturbances)]

        results = [checks.passed(self.name, actions=len(all_work), handovers=handovers)]
        if recurring is not None:
            why = (
                f"the group `job` of `work_lines` names no single job: {show(recurring)} repeats without any fault. "
                "So only the times of the lines were judged; add the job's id or its due time to the group"
            )
            results.append(checks.gap("jobs", why))
        return verdict_of(self.name, findings, checks=results, one_for_each=("kind",))

    def _overlaps(
        self, history: History, work: Sequence[Work], disturbances: Sequence[Disturbance]
    ) -> Iterator[list[list[Work]]]:
        """Yield the turns of each time in which two nodes have worked side by side."""
        for begin_ns, end_ns in _steady_periods(history):
            within = [action for action in work if begin_ns <= action.begin_ns and action.end_ns <= end_ns]
            for turns in _alternations(within, TURN_NS_MAX):
                if _overlap_ns(turns) > self._tolerance_ns(history, work, turns):
                    yield turns

        period_ns = _period_ns(work, disturbances)
        long_ns = max(LONG_NS, (self.tolerance_s or 0) * SECOND_NS)
        for turns in _alternations(work, max(NOTICE_NS, 2 * period_ns)) if period_ns else ():
            if _overlap_ns(turns) > long_ns and _both_keep_pace(turns, period_ns):
                yield turns

    def _tolerance_ns(self, history: History, work: Sequence[Work], turns: Sequence[Sequence[Work]]) -> int:
        """Return how long an old leader may need to notice its loss, after the faults before these turns."""
        if self.tolerance_s is not None:
            return int(self.tolerance_s * SECOND_NS)

        begin_ns = turns[1][0].end_ns
        recent_ns = begin_ns - TURN_NS_MAX
        needs_ns = []
        for fault in history.faults:
            if fault.inject_ns < begin_ns and recent_ns < (fault.end_ns or NEVER_COMPLETES):
                needs_ns.append(_notice_ns(fault, work))

        # A stall acts as a pause of that length.
        for stall in stalls(history):
            if recent_ns < stall.end_ns <= begin_ns:
                needs_ns.append(max(NOTICE_NS, stall.end_ns - stall.begin_ns))
        return max(needs_ns, default=NOTICE_NS)


def _notice_ns(fault: FaultWindow, work: Sequence[Work]) -> int:
    if fault.has(Effect.SIGNALS):  # it has resigned by itself
        return 0
    if fault.has(Effect.PAUSES):
        taken_over_ns = min((action.end_ns for action in of_successor(fault, work)), default=fault.heal_ns or 0)
        return max(NOTICE_NS, taken_over_ns - fault.inject_ns)
    only_cuts_nodes = fault.has(Effect.CUTS_LINKS) and not fault.store
    return SESSION_NOTICE_NS if fault.has(Effect.LOSES_SERVICE) and not only_cuts_nodes else NOTICE_NS


def _steady_periods(history: History) -> Iterator[tuple[int, int]]:
    """Yield the periods in which nothing happens that could cause a further takeover."""
    faults = [fault for fault in history.faults if fault.kind not in OF_LOAD]
    edges_ns = {0, NEVER_COMPLETES, *(end.begin_ns for end in exits_in(history))}
    edges_ns.update(time_ns or NEVER_COMPLETES for fault in faults for time_ns in (fault.inject_ns, fault.heal_ns))

    repeating = [*filter(_is_repeating, faults)]
    for begin_ns, end_ns in pairwise(sorted(edges_ns)):
        if not any(fault.inject_ns <= begin_ns < (fault.heal_ns or NEVER_COMPLETES) for fault in repeating):
            yield from unstalled_parts(history, begin_ns, end_ns)


def _is_repeating(fault: FaultWindow) -> bool:
    has_cycles = bool(fault.params.get("period_s"))
    # A node with a wrong clock may take each lease for expired.
    is_steady = fault.params.get("once") or fault.params.get("lease")
    return has_cycles or fault.has(Effect.SKEWS_CLOCKS) or (fault.kind in _REPEATING and not is_steady)


def _alternations(work: Sequence[Work], rest_ns_max: int) -> Iterator[list[list[Work]]]:
    """Yield each series of at least TURNS turns in which two nodes keep coming back within `rest_ns_max`."""
    for pair in combinations(sorted({action.node for action in work}), 2):
        series: list[list[Work]] = []
        for turn in turns_of(action for action in work if action.node in pair):
            has_rested = len(series) > 1 and turn[0].end_ns - series[-2][-1].end_ns > rest_ns_max
            if has_rested:
                if len(series) >= TURNS:
                    yield series
                series = series[-1:]
            series.append(turn)
        if len(series) >= TURNS:
            yield series


def _overlap_ns(turns: Sequence[Sequence[Work]]) -> int:
    return turns[-2][-1].begin_ns - turns[1][0].end_ns


def _period_ns(work: Sequence[Work], disturbances: Sequence[Disturbance]) -> int:
    """Return the usual time between two actions of one leader; 0 if no node has worked twice in a row.

    Errors slow a leader down, so only the time before the first fault counts, if it shows a period.
    """
    calm_ns = disturbances[0].begin_ns if disturbances else NEVER_COMPLETES
    steps = [step for turn in turns_of(work) for step in pairwise(turn)]
    calm_steps = [(earlier, later) for earlier, later in steps if later.end_ns < calm_ns]
    periods_ns = [later.end_ns - earlier.end_ns for earlier, later in calm_steps or steps]
    return int(median(periods_ns)) if periods_ns else 0


def _both_keep_pace(turns: Sequence[Sequence[Work]], period_ns: int) -> bool:
    inner = turns[1:-1]  # the outer turns include the time in which a node worked alone
    actions_min = PACE_SHARE * _overlap_ns(turns) / period_ns
    return all(sum(map(len, of_node)) >= actions_min for of_node in (inner[::2], inner[1::2]))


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


def _side_by_side(turns: Sequence[Sequence[Work]]) -> Finding:
    nodes = sorted((turns[0][0].node, turns[1][0].node))
    shard = turns[0][0].logged.shard
    what = f"the work of the shard {show(shard)}" if shard else "the leader's work"
    begin, end = seconds(turns[1][0].end_ns, turns[-2][-1].end_ns)
    summary = f"{' and '.join(nodes)} both did {what} from {begin} to {end}, in {len(turns)} turns"
    shown = [*(turn[-1] for turn in turns[: TURNS - 2]), turns[-2][-1], turns[-1][0]]
    return Finding("two nodes work at once", summary, [action.event for action in shown])
