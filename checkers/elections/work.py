"""The checker of a leader's work: an old leader does not go on working beside its successor."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations, groupby, pairwise
from typing import Final, NamedTuple

import msgspec

from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.op import ENDED, WORK, Op
from kingslayer.history.stalls import stalls, unstalled_parts
from kingslayer.history.verdict import Verdict
from kingslayer.promises.cluster import FENCING
from kingslayer.units import SECOND_NS

TURNS: Final = 6
"""Two nodes work side by side if each has three turns. A takeover with one late action makes four turns."""
TURN_NS_MAX: Final = 6 * SECOND_NS
"""A node that has worked alone for longer has really taken over. Work must be logged more often than this."""
NOTICE_NS: Final = 2 * SECOND_NS
"""How long a running leader may need to notice that its lease has ended."""
SESSION_NOTICE_NS: Final = 5 * SECOND_NS
"""The same for a lock that a fault has ended with its session, of which no timer warns the leader."""
_REPEATING: Final = ("statement", "query-reset", "crash-point", "function-point", "oversleep", "rolling-restart")
"""These faults strike again and again, so correct nodes may take over from each other in quick succession."""


class _Line(msgspec.Struct):
    since_ns: int
    line: str


class Work(NamedTuple):
    """A node has logged work between two times."""

    node: str
    begin_ns: int
    end_ns: int
    event: Op


@dataclass(frozen=True)
class SingleWorker:
    """One node at a time does the work that only a leader may do.

    Detects: "two nodes work at once": the work of two nodes alternates for TURNS turns, and for longer than an old
    leader needs to notice its loss. With `is_fenced`, also "unfenced work": a leader was paused as it sent a query, and
    then logged work between two actions of its successor.

    Cannot detect: work that is not logged; a short overlap; an overlap while a fault strikes again and again.

    Cost: one pass over the work for each pair of nodes, and one over the faults for each overlap.

    Why it is sound: no fault begins or ends among the turns, no server exits, and no machine stalls. Nothing explains
    five takeovers in a row. A leader that hangs logs nothing. One that was paused gets as long as its successor needed
    to take over, because it may look at its lease only that often. A late line proves missing fencing only if the pause
    came before the write: at any other pause, the store may have accepted the write in time.

    Args:
        tolerance_s: how long two nodes may work at once, if the system says so.
    """

    tolerance_s: float | None = None
    is_fenced: bool = False
    name = "work"

    def check(self, history: History) -> Verdict:
        """Compare the work of the nodes.

        Raises:
            HistoryError: an event is not about a line of a log.
        """
        events = (op for op in history.non_client_events if op.f == WORK)
        work = [Work(op.node or "", history.value(op, _Line).since_ns, op.time, op) for op in events]
        if not work:
            why = "no line of a log matched `work_lines`; check the pattern, and that the server flushes its output"
            return verdict_of(self.name, (), checks=[checks.not_checked(self.name, why)])

        findings = []
        for begin_ns, end_ns in _steady_periods(history):
            within = [action for action in work if begin_ns <= action.begin_ns and action.end_ns <= end_ns]
            for turns in _alternations(within):
                overlap_ns = turns[-2][-1].begin_ns - turns[1][0].end_ns
                if overlap_ns > self._tolerance_ns(history, work, turns):
                    findings.append(_side_by_side(turns))

        counts = {"actions": len(work), "handovers": len(_turns(work)) - 1}
        if self.is_fenced:
            held = [fault for fault in history.faults if fault.kind == "query-pause" and fault.verified]
            overtaken = [(fault, action) for fault in held for action in _of_successor(fault, work)[-1:]]
            counts["late_queries"] = len(overtaken)
            findings += filter(None, (_unfenced(history, fault, action, work) for fault, action in overtaken))
        return verdict_of(self.name, findings, checks=[checks.passed(self.name, **counts)], one_for_each=("kind",))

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
        taken_over_ns = min((action.end_ns for action in _of_successor(fault, work)), default=fault.heal_ns or 0)
        return max(NOTICE_NS, taken_over_ns - fault.inject_ns)
    only_cuts_nodes = fault.has(Effect.CUTS_LINKS) and not fault.store
    return SESSION_NOTICE_NS if fault.has(Effect.LOSES_SERVICE) and not only_cuts_nodes else NOTICE_NS


def _steady_periods(history: History) -> Iterator[tuple[int, int]]:
    """Yield the periods in which nothing happens that could cause a further takeover."""
    faults = [fault for fault in history.faults if fault.kind not in OF_LOAD]
    exits = (op for op in history.non_client_events if (op.f, op.type) == (ENDED, "ok"))
    edges_ns = {0, NEVER_COMPLETES, *(history.value(op, EndedEvent).time_ns for op in exits)}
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


def _turns(work: Sequence[Work]) -> list[list[Work]]:
    return [[*actions] for _, actions in groupby(work, lambda action: action.node)]


def _alternations(work: Sequence[Work]) -> Iterator[list[list[Work]]]:
    """Yield each series of at least TURNS turns in which two nodes keep coming back."""
    for pair in combinations(sorted({action.node for action in work}), 2):
        series: list[list[Work]] = []
        for turn in _turns([action for action in work if action.node in pair]):
            has_rested = len(series) > 1 and turn[0].end_ns - series[-2][-1].end_ns > TURN_NS_MAX
            if has_rested:
                if len(series) >= TURNS:
                    yield series
                series = series[-1:]
            series.append(turn)
        if len(series) >= TURNS:
            yield series


def _side_by_side(turns: Sequence[Sequence[Work]]) -> Finding:
    nodes = sorted((turns[0][0].node, turns[1][0].node))
    begin, end = seconds(turns[1][0].end_ns, turns[-2][-1].end_ns)
    summary = f"{' and '.join(nodes)} both did the leader's work from {begin} to {end}, in {len(turns)} turns"
    shown = [*(turn[-1] for turn in turns[: TURNS - 2]), turns[-2][-1], turns[-1][0]]
    return Finding("two nodes work at once", summary, [action.event for action in shown])


def _of_successor(fault: FaultWindow, work: Sequence[Work]) -> list[Work]:
    """Return what the other nodes did while a fault was active."""
    active_ns = fault.active_ns or NEVER_COMPLETES
    during = (action for action in work if active_ns < action.begin_ns and action.end_ns < (fault.heal_ns or 0))
    return [action for action in during if not fault.may_hit(action.node)]


def _unfenced(history: History, fault: FaultWindow, before: Work, work: Sequence[Work]) -> Finding | None:
    """Return the anomaly if a paused leader works as soon as it wakes, and its successor goes on, too."""
    woken_ns = fault.heal_ns or 0
    next_fault_ns = min((other.inject_ns for other in history.faults if other.inject_ns > woken_ns), default=None)
    until_ns = min(next_fault_ns or NEVER_COMPLETES, woken_ns + TURN_NS_MAX)
    afterwards = [action for action in work if woken_ns < action.end_ns < until_ns]

    late = next((action for action in afterwards if fault.may_hit(action.node)), None)
    if late is None:
        return None
    after = next(
        (action for action in afterwards if action.node == before.node and action.begin_ns > late.end_ns), None
    )
    if after is None:
        return None
    summary = (
        f"{late.node} was paused as it sent a query. It did the leader's work at {seconds(late.end_ns)[0]}, "
        f"although {before.node} had taken over"
    )
    return Finding("unfenced work", summary, [before.event, late.event, after.event], promise=FENCING)
