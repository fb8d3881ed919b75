"""Reads from a history the work that the nodes have logged, and the events that may have disturbed it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from itertools import groupby
from typing import Final, NamedTuple

import msgspec

from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.history.effects import OF_LOAD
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
    """A fault, the exit of a server, or a stall of the machine. `nodes` is None if it may have hit any node."""

    begin_ns: int
    end_ns: int
    nodes: Collection[str] | None

    def hits(self, node: str) -> bool:
        """Return whether it may have disturbed a node."""
        return self.nodes is None or node in self.nodes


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


def disturbances_in(history: History) -> list[Disturbance]:
    """Return everything that may interrupt a job or cause a takeover, in the order in which it began."""
    disturbances = exits_in(history)
    disturbances += [Disturbance(stall.begin_ns, stall.end_ns, None) for stall in stalls(history)]
    for fault in history.faults:
        if fault.kind not in OF_LOAD:
            disturbances.append(Disturbance(fault.inject_ns, fault.end_ns or NEVER_COMPLETES, _nodes_hit(fault)))
    return sorted(disturbances, key=lambda disturbance: disturbance.begin_ns)


def _nodes_hit(fault: FaultWindow) -> Collection[str] | None:
    hits_store = "services" in fault.params or fault.store
    named = fault.params.get("nodes") or fault.params.get("without_store")
    is_known = fault.active_ns is not None and isinstance(named, list | tuple)
    return named if is_known and not hits_store else None
