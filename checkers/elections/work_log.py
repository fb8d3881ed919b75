"""Reads from a history the work that the nodes have logged, and the events that may have disturbed it."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from enum import StrEnum
from itertools import groupby, pairwise
from statistics import median
from typing import Final, NamedTuple

import msgspec

from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.op import ENDED, WORK, Op
from kingslayer.history.stalls import stalls
from kingslayer.units import SECOND_NS

TURN_NS_MAX: Final = 6 * SECOND_NS
"""A node that has worked alone for longer has really taken over. Work must be logged more often than this."""
NOTICE_NS: Final = 2 * SECOND_NS
"""How long a running leader may need to notice that its lease has ended."""
SESSION_NOTICE_NS: Final = 5 * SECOND_NS
"""The same for a lock that a fault has ended with its session, of which no timer warns the leader."""
LATE_ROUNDS: Final = 2
"""One late round, and the lines of the round before it, which may be on their way to the log."""
USUAL_SHARE: Final = 0.9
"""A round is as large as this share of the looks at a log. The largest may be a new leader that catches up."""
PACE_MARGIN: Final = 1.25
"""A leader may work this much faster than on average."""
DELAYS_PER_TAKEOVER: Final = 3
"""A leader commonly renews its lease three times in its length, so a shorter delay than that costs it no lease."""


class WorkAllowance(StrEnum):
    """Why a correct orchestrator logs work beside its successor, or starts a job again. The promise counts each."""

    NOTICE = "the time to notice"
    TOLERANCE = "`exclusive_s`"
    LATE_ROUND = "one late round"
    BATCH = "`batch`"
    BUFFERED = "`buffered`"
    RETRY = "a retry of a job that may have been interrupted"
    RETRIED_BATCH = "`retries`"
    UNSTEADY = "clock skew, a stall or a repeating fault, under which short overlaps are not judged"
    FURTHER_FAULT = "a further fault, heal or stall, after which the time to notice begins again"
    MAY_HAVE_LED = "a fault or a break at the successor, in which the old leader may have led again"


class WorkEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The value of an event `work`: what one look at a node's log has found about one shard.

    Attributes:
        since_ns: the time of the previous look.
        line: the first of the new lines.
        lines: how many there are.
        shard, jobs: what the groups `shard` and `job` of `work_lines` have matched.
    """

    since_ns: int
    line: str
    lines: int = 1
    shard: str = ""
    jobs: tuple[str, ...] = ()


class Work(NamedTuple):
    """A node has logged work between two times."""

    node: str
    begin_ns: int
    end_ns: int
    logged: WorkEvent
    event: Op


class Disturbance(NamedTuple):
    """A fault, the exit of a server, or a stall of the machine.

    Attributes:
        nodes: None if it may have hit any node.
        paused_ns: since when its nodes did not run, if it is a pause.
        can_depose: False for a delay that is too short to cause a takeover or a retry.
    """

    begin_ns: int
    end_ns: int
    nodes: Collection[str] | None
    paused_ns: int | None = None
    can_depose: bool = True

    def hits(self, node: str) -> bool:
        """Return whether it may have disturbed a node."""
        return self.nodes is None or node in self.nodes


class Pace(NamedTuple):
    """How an undisturbed leader works. The period is 0 if no node has worked twice in a row."""

    period_ns: int = 0
    round_lines: int = 1
    lines_per_ns: float = 0.0

    @property
    def rest_ns(self) -> int:
        """A node that logs nothing for longer has interrupted its work."""
        return max(NOTICE_NS, 2 * self.period_ns)

    def lines_within(self, length_ns: int) -> int:
        """Return how many lines a correct old leader logs at most in some time, with its late round."""
        return LATE_ROUNDS * self.round_lines + math.floor(PACE_MARGIN * self.lines_per_ns * length_ns)


class Shard:
    """The work that has one leader at a time, and all that may have disturbed it."""

    def __init__(self, work: Sequence[Work], disturbances: Sequence[Disturbance]) -> None:
        self.work = work
        self.disturbances = disturbances
        self.pace = _pace_of(work, disturbances)

    def previous(self, action: Work) -> Work | None:
        """Return what the node of an action had logged last before it."""
        earlier = (other for other in reversed(self.work) if other.event.index < action.event.index)
        return next((other for other in earlier if other.node == action.node), None)

    def is_disturbed(self, before: Work, after: Work) -> bool:
        """Return whether a node may have been disturbed between two of its actions, or just before."""
        for disturbance in self.disturbances:
            is_near = disturbance.begin_ns < after.end_ns and before.begin_ns < disturbance.end_ns + NOTICE_NS
            if is_near and disturbance.hits(before.node):
                return True
        return False

    def lines_held_back(self, action: Work) -> int:
        """Return how many lines a node can have produced as the leader since its last output before an action."""
        previous = self.previous(action)
        if previous is None:
            return 0
        of_others = (other for other in self.work if other.node != action.node and other.end_ns > previous.end_ns)
        until_ns = min(action.end_ns, next((other.end_ns + NOTICE_NS for other in of_others), action.end_ns))

        for disturbance in self.disturbances:
            is_between = previous.end_ns < disturbance.end_ns and disturbance.begin_ns < until_ns
            if disturbance.paused_ns is not None and is_between and disturbance.hits(action.node):
                until_ns -= max(0, min(until_ns, disturbance.end_ns) - disturbance.paused_ns)
        return math.floor(PACE_MARGIN * self.pace.lines_per_ns * max(0, until_ns - previous.begin_ns))


def _pace_of(work: Sequence[Work], disturbances: Sequence[Disturbance]) -> Pace:
    """Measure the steps from one action of a node to its next. Faults slow a leader down, or make it catch up."""

    def is_disturbed(earlier: Work, later: Work) -> bool:
        during = (other for other in disturbances if other.begin_ns < later.end_ns and earlier.end_ns < other.end_ns)
        return any(disturbance.hits(later.node) for disturbance in during)

    all_steps = [step for turn in turns_of(work) for step in pairwise(turn)]
    steps = [step for step in all_steps if not is_disturbed(*step)] or all_steps
    lengths_ns = [later.end_ns - earlier.end_ns for earlier, later in steps]
    if not any(lengths_ns):
        return Pace(round_lines=work[0].logged.lines)

    lines = sorted(later.logged.lines for _, later in steps)
    return Pace(int(median(lengths_ns)), lines[int(USUAL_SHARE * len(lines))], sum(lines) / sum(lengths_ns))


def lines_of(work: Iterable[Work]) -> int:
    """Count the lines of some work."""
    return sum(action.logged.lines for action in work)


def work_in(history: History) -> list[Work]:
    """Return all logged work in its order. Raise HistoryError if an event is not about a line of a log."""
    work = []
    for op in history.non_client_events:
        if op.f == WORK:
            logged = history.value(op, WorkEvent)
            work.append(Work(op.node or "", logged.since_ns, op.time, logged, op))
    return work


def by_shard(work: Iterable[Work]) -> dict[str, list[Work]]:
    """Return the work of each shard. A system without shards has one, whose name is empty."""
    shards = defaultdict(list)
    for action in work:
        shards[action.logged.shard].append(action)
    return dict(shards)


def turns_of(work: Iterable[Work]) -> list[list[Work]]:
    """Split work into turns: the consecutive actions of one node."""
    return [[*actions] for _, actions in groupby(work, lambda action: action.node)]


def of_successor(fault: FaultWindow, work: Sequence[Work]) -> list[Work]:
    """Return what the other nodes did while a fault was active."""
    active_ns = fault.active_ns or NEVER_COMPLETES
    during = (action for action in work if active_ns < action.begin_ns and action.end_ns < (fault.heal_ns or 0))
    return [action for action in during if not fault.may_hit(action.node)]


def exits_in(history: History) -> list[Disturbance]:
    """Return the ends of the servers."""
    exits = []
    for op in history.non_client_events:
        if (op.f, op.type) == (ENDED, "ok"):
            time_ns = history.value(op, EndedEvent).time_ns
            exits.append(Disturbance(time_ns, time_ns, [op.node or ""]))
    return exits


def disturbances_in(history: History, takeover_s: float) -> list[Disturbance]:
    """Return everything that may disturb a node, in the order in which it began. `takeover_s` is 0 if unknown."""
    disturbances = exits_in(history)
    disturbances += [Disturbance(stall.begin_ns, stall.end_ns, None) for stall in stalls(history)]
    for fault in history.faults_and_restarts:
        if fault.kind in OF_LOAD:
            continue
        is_pause = fault.kind in ("pause", "query-pause") and fault.has(Effect.PAUSES) and not fault.store
        disturbance = Disturbance(
            begin_ns=fault.inject_ns,
            end_ns=fault.end_ns or NEVER_COMPLETES,
            nodes=_nodes_hit(fault),
            paused_ns=fault.active_ns if is_pause else None,
            can_depose=not _is_brief_delay(fault, takeover_s),
        )
        disturbances.append(disturbance)
    return sorted(disturbances, key=lambda disturbance: disturbance.begin_ns)


def _is_brief_delay(fault: FaultWindow, takeover_s: float) -> bool:
    params = fault.params
    only_delays = params.get("action") == "delay" and not (params.get("lease") or "fallback" in params)
    hold_s = params.get("hold_ms", math.inf) / 1000
    return fault.kind == "statement" and only_delays and DELAYS_PER_TAKEOVER * hold_s <= takeover_s


def _nodes_hit(fault: FaultWindow) -> Collection[str] | None:
    hits_store = "services" in fault.params or fault.store
    named = fault.params.get("nodes") or fault.params.get("without_store")
    is_known = fault.active_ns is not None and isinstance(named, list | tuple)
    return named if is_known and not hits_store else None
