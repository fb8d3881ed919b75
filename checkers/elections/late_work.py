"""Finds the work that a node has logged beside another leader, beyond one late round and its time to notice."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations, pairwise
from typing import Final, NamedTuple

from kingslayer.checkers.elections.work_log import (
    NOTICE_NS,
    SESSION_NOTICE_NS,
    TURN_NS_MAX,
    Shard,
    Work,
    exits_in,
    lines_of,
    of_successor,
    turns_of,
)
from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.stalls import stalls, unstalled_parts
from kingslayer.units import SECOND_NS

TURNS: Final = 6
"""Two nodes work side by side if each has three turns. A takeover with one late action makes four turns."""
LONG_NS: Final = 10 * SECOND_NS
"""From this length on, no fault excuses an overlap in which both nodes keep the pace of a single leader."""
PACE_SHARE: Final = 0.7
"""The share of that pace that each node must keep. Nodes that hand the work back and forth have half of it."""
_REPEATING: Final = ("statement", "query-reset", "crash-point", "function-point", "oversleep", "rolling-restart")
"""These faults strike again and again, so correct nodes may take over from each other in quick succession."""

Turns = Sequence[Sequence[Work]]


class LateWork(NamedTuple):
    """One node's work between that of the rightful leader.

    Attributes:
        before, after: the leader's action before the first late one, and its last action among them or just after.
        excess: the number of lines that neither a late round nor the time to notice explains.
        has_led: False if the node was a standby, which has claimed and done nothing before.
        length_ns: for how long the node certainly kept working.
        held_back: how many of the excess lines a buffer can have held since before the takeover.
        is_burst: the lines came all at once.
    """

    actions: Sequence[Work]
    before: Work
    after: Work
    excess: int
    has_led: bool
    length_ns: int
    held_back: int = 0
    is_burst: bool = False


def late_work_in(history: History, shard: Shard, tolerance_s: float | None) -> Iterator[LateWork]:
    """Yield each lasting overlap and each burst. `tolerance_s` replaces the time that an old leader gets to notice."""
    stated_ns = None if tolerance_s is None else int(tolerance_s * SECOND_NS)
    for begin_ns, end_ns in steady_periods(history):
        within = [action for action in shard.work if begin_ns <= action.begin_ns and action.end_ns <= end_ns]
        for turns in _alternations(within, TURN_NS_MAX):
            notice_ns = time_to_notice_ns(history, shard.work, turns[1][0].end_ns) if stated_ns is None else stated_ns
            if _overlap_ns(turns) > notice_ns:
                yield _overlap(shard, _continued(turns, shard), notice_ns)

    period_ns = shard.pace.period_ns
    for turns in _alternations(shard.work, shard.pace.rest_ns) if period_ns else ():
        if _overlap_ns(turns) > max(LONG_NS, stated_ns or 0) and _both_keep_pace(turns, period_ns):
            yield _overlap(shard, turns, max(SESSION_NOTICE_NS, stated_ns or 0))

    yield from _bursts(shard)


def _continued(turns: Turns, shard: Shard) -> Turns:
    """Return an overlap with the turns that follow it without a break, whatever faults begin or end meanwhile."""
    nodes = {turns[0][0].node, turns[1][0].node}
    actions = [action for turn in turns for action in turn]
    latest_ns = {action.node: action.end_ns for action in actions}
    for action in shard.work:
        if action.node in nodes and action.event.index > actions[-1].event.index:
            if action.end_ns - min(latest_ns.values()) > shard.pace.rest_ns:
                break
            actions.append(action)
            latest_ns[action.node] = action.end_ns
    return turns_of(actions)


def _overlap(shard: Shard, turns: Turns, notice_ns: int) -> LateWork:
    """Describe the work of the node that a recent disturbance has singled out, or else that of the earlier leader."""
    pair = [turns[0][0].node, turns[1][0].node]
    begin_ns = turns[1][0].end_ns
    node = pair[0]
    has_led = True
    for disturbance in shard.disturbances:
        hit = [*filter(disturbance.hits, pair)]
        if len(hit) == 1 and disturbance.begin_ns < begin_ns < disturbance.end_ns + TURN_NS_MAX:
            node = hit[0]
            has_led = any(action.node == node and action.end_ns < begin_ns for action in shard.work)

    actions = [action for turn in turns for action in turn]
    of_leader = [action for action in actions if action.node != node]
    # In its last turn, the node may have taken over for good.
    late = [action for action in actions if action.node == node and of_leader[0].end_ns <= action.end_ns]
    late = [action for action in late if action.end_ns <= of_leader[-1].end_ns]
    before = [action for action in of_leader if action.end_ns <= late[0].end_ns][-1]
    after = next(action for action in of_leader if action.end_ns >= late[-1].end_ns)
    excess = lines_of(action for action in late if action.begin_ns > begin_ns + notice_ns)
    return LateWork(late, before, after, max(1, excess), has_led, _length_ns(late))


def _bursts(shard: Shard) -> Iterator[LateWork]:
    """Yield each turn with more lines than its time allows, between two turns of an undisturbed leader."""
    turns = turns_of(shard.work)
    for before, turn, after in zip(turns, turns[1:], turns[2:], strict=False):
        excess = lines_of(turn) - shard.pace.lines_within(turn[-1].end_ns - turn[0].begin_ns)
        if excess > 0 and before[0].node == after[0].node and _has_kept_leading(shard, before[-1], after[0]):
            held_back = shard.lines_held_back(turn[0])
            has_led = shard.previous(turn[0]) is not None
            yield LateWork(turn, before[-1], after[0], excess, has_led, _length_ns(turn), held_back, is_burst=True)


def _has_kept_leading(shard: Shard, before: Work, after: Work) -> bool:
    """Return whether a node led all the time between two actions. If it stops soon after, the second one was late."""
    if after.begin_ns - before.end_ns > shard.pace.rest_ns or shard.is_disturbed(before, after):
        return False
    later_ns = (action.begin_ns - after.end_ns for action in shard.work if action.node == after.node)
    return any(NOTICE_NS < time_ns < NOTICE_NS + TURN_NS_MAX for time_ns in later_ns)


def time_to_notice_ns(history: History, work: Sequence[Work], begin_ns: int) -> int:
    """Return how long an old leader may need to notice its loss from a moment on, after the faults before it."""
    recent_ns = begin_ns - TURN_NS_MAX
    needs_ns = []
    for fault in history.faults_and_restarts:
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


def steady_periods(history: History) -> Iterator[tuple[int, int]]:
    """Yield the periods in which nothing happens that could cause a further takeover."""
    faults = [fault for fault in history.faults_and_restarts if fault.kind not in OF_LOAD]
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


def _length_ns(actions: Sequence[Work]) -> int:
    return actions[-1].begin_ns - actions[0].end_ns


def _overlap_ns(turns: Turns) -> int:
    return turns[-2][-1].begin_ns - turns[1][0].end_ns


def _both_keep_pace(turns: Turns, period_ns: int) -> bool:
    inner = turns[1:-1]  # the outer turns include the time in which a node worked alone
    actions_min = PACE_SHARE * _overlap_ns(turns) / period_ns
    return all(sum(map(len, of_node)) >= actions_min for of_node in (inner[::2], inner[1::2]))
