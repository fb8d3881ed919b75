"""Reads the sentence of `cluster.single_worker`: finds each action beside a successor, and names what allows it."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from kingslayer.checkers.elections.late_work import LateWork, steady_periods, time_to_notice_ns
from kingslayer.checkers.elections.work_log import (
    NOTICE_NS,
    TURN_NS_MAX,
    Shard,
    Work,
    WorkAllowance,
    lines_of,
    turns_of,
)
from kingslayer.history.history import History
from kingslayer.units import SECOND_NS


class LateTurn(NamedTuple):
    """Consecutive actions of one node, between the actions `before` and `after` of the leader."""

    actions: Sequence[Work]
    before: Work
    after: Work

    @property
    def leaders_break_ns(self) -> int:
        """How long the leader certainly logged nothing."""
        return self.after.begin_ns - self.before.end_ns


@dataclass
class Overstay:
    """All late turns of one node after one takeover.

    Attributes:
        takeover_ns: when its successor first worked. For a standby, when the standby did.
        has_led: False for a standby.
    """

    takeover_ns: int
    has_led: bool
    turns: list[LateTurn] = field(default_factory=list)

    @property
    def actions(self) -> list[Work]:
        return [action for turn in self.turns for action in turn.actions]


class LateAction(NamedTuple):
    """An action beside the successor.

    Attributes:
        period: the number of the steady period in which it lies; None if it lies in none.
        allowance: None if only a fact of the description, such as `batch`, can allow it.
    """

    action: Work
    turn: LateTurn
    period: int | None
    allowance: WorkAllowance | None


def overstays_in(shard: Shard, overlaps: Sequence[LateWork]) -> list[Overstay]:
    """Return all late work of a shard, at any pace. Within `overlaps`, it is already known who leads."""
    late_turns = {turn.actions[0].event.index: turn for turn in _late_turns(shard, overlaps)}
    overstays = []
    current: dict[str, Overstay] = {}
    replaced_ns: dict[str, int] = {}
    leader = None
    for first, *_ in turns_of(shard.work):
        node = first.node
        if late := late_turns.get(first.event.index):
            if node not in current:
                current[node] = Overstay(replaced_ns.get(node, first.end_ns), has_led=node in replaced_ns)
                overstays.append(current[node])
            current[node].turns.append(late)
        elif node != leader:
            if leader is not None:
                replaced_ns[leader] = first.end_ns
            current.pop(node, None)
            leader = node
    return overstays


def _late_turns(shard: Shard, overlaps: Sequence[LateWork]) -> Iterator[LateTurn]:
    """Yield the turns that the leader's work encloses, the last one first.

    The walk goes backwards, because only the later work shows which of two alternating nodes is the successor.
    """
    by_node = defaultdict(list)
    for action in shard.work:
        by_node[action.node].append(action)
    known_leaders = _leaders_within(overlaps, shard.work)

    leader = shard.work[-1].node
    for turn in reversed(turns_of(shard.work)):
        index = turn[0].event.index
        leader = known_leaders.get(index, leader)
        of_leader = by_node[leader]
        position = bisect_left(of_leader, index, key=lambda action: action.event.index)

        if turn[0].node != leader and 0 < position < len(of_leader):
            late = LateTurn(turn, of_leader[position - 1], of_leader[position])
            if index in known_leaders or not _is_reign(late, shard):
                yield late
                continue
        leader = turn[0].node


def _leaders_within(overlaps: Sequence[LateWork], work: Sequence[Work]) -> dict[int, str]:
    """Return, by the index of its event, who leads at each action of the two nodes of an overlap."""
    leaders: dict[int, str] = {}
    for late in overlaps:
        first, last = late.before.event.index, late.after.event.index
        nodes = (late.before.node, late.actions[0].node)
        within = (action for action in work if first <= action.event.index <= last and action.node in nodes)
        leaders |= {action.event.index: late.before.node for action in within}
    return leaders


def _is_reign(turn: LateTurn, shard: Shard) -> bool:
    """Return whether the node of a turn has really taken over, and the earlier leader has then come back."""
    if turn.leaders_break_ns <= shard.pace.rest_ns:
        return False
    has_worked_alone = turn.actions[-1].begin_ns - turn.actions[0].end_ns > NOTICE_NS
    return turn.leaders_break_ns > TURN_NS_MAX or has_worked_alone or shard.is_disturbed(turn.before, turn.after)


class Allowances:
    """Decides which late actions every correct orchestrator may log. `tolerance_s` replaces the time to notice."""

    def __init__(self, history: History, shard: Shard, tolerance_s: float | None) -> None:
        self._history = history
        self._shard = shard
        self._stated_ns = None if tolerance_s is None else int(tolerance_s * SECOND_NS)
        self._to_notice = WorkAllowance.NOTICE if tolerance_s is None else WorkAllowance.TOLERANCE
        self._periods = [*steady_periods(history)]

    def of(self, overstay: Overstay) -> Iterator[LateAction]:
        """Yield the actions of an overstay, each with its allowance.

        The node gets its time to notice from the takeover on. It gets that time again after its one late round, and
        after each further fault, because it may have been held up until then.
        """
        noticed_ns = overstay.takeover_ns + self._notice_ns(overstay.takeover_ns)
        noticed_period = self._period_at(overstay.takeover_ns)
        has_late_round = True

        for turn in overstay.turns:
            first = turn.actions[0]
            period = self._period_at(first.end_ns)
            allowance: WorkAllowance | None = None
            if first.begin_ns <= noticed_ns:
                allowance = self._to_notice
            elif period is None:
                allowance = WorkAllowance.UNSTEADY
            elif has_late_round or period != noticed_period:
                allowance = WorkAllowance.LATE_ROUND if has_late_round else WorkAllowance.FURTHER_FAULT
                has_late_round = False
                # The lines of one round may reach the log one after the other, even if the node notices at once.
                noticed_ns = first.end_ns + max(NOTICE_NS, self._notice_ns(first.end_ns))
                noticed_period = period
            elif turn.leaders_break_ns > self._shard.pace.rest_ns:
                allowance = WorkAllowance.MAY_HAVE_LED

            # The rule for bursts judges a turn of this size, unless the successor may have lost its lease.
            if allowance and self._is_burst(turn):
                allowance = WorkAllowance.MAY_HAVE_LED
            yield from (LateAction(action, turn, period, allowance) for action in turn.actions)

    def _notice_ns(self, since_ns: int) -> int:
        if self._stated_ns is not None:
            return self._stated_ns
        return time_to_notice_ns(self._history, self._shard.work, since_ns)

    def _period_at(self, time_ns: int) -> int | None:
        numbers = (number for number, (begin_ns, end_ns) in enumerate(self._periods) if begin_ns <= time_ns < end_ns)
        return next(numbers, None)

    def _is_burst(self, turn: LateTurn) -> bool:
        length_ns = turn.actions[-1].end_ns - turn.actions[0].begin_ns
        return lines_of(turn.actions) > self._shard.pace.lines_within(length_ns)


def beyond_allowances(overstay: Overstay, late: Sequence[LateAction]) -> LateWork:
    """Return an overstay as late work, whose excess is the lines without an allowance."""
    excess = lines_of(each.action for each in late if each.allowance is None)

    # A node may hang in the middle of its batch until a heal, so only its work within one period counts as lasting.
    by_period = defaultdict(list)
    for each in late:
        if each.period is not None:
            by_period[each.period].append(each.action)
    length_ns = max(actions[-1].begin_ns - actions[0].end_ns for actions in by_period.values())
    return LateWork(
        overstay.actions, overstay.turns[0].before, overstay.turns[-1].after, excess, overstay.has_led, length_ns
    )


def longest_overlap_ns(late: Sequence[LateAction]) -> int:
    """Return for how long a node kept working beside its successor. A late round after a long rest stands alone."""
    begin_ns = late[0].turn.before.end_ns
    previous_ns = late[0].action.end_ns
    longest_ns = 0
    for action, turn, _, allowance in late:
        has_rested = action.begin_ns - previous_ns > TURN_NS_MAX
        if has_rested and allowance is not WorkAllowance.BATCH:
            begin_ns = turn.before.end_ns
        previous_ns = action.end_ns
        longest_ns = max(longest_ns, action.end_ns - begin_ns)
    return longest_ns
