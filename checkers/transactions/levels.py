"""Levels of isolation, and the anomalies that each of them forbids."""

from __future__ import annotations

import re
from enum import IntEnum, IntFlag
from typing import Final, NamedTuple

from kingslayer.api.errors import UsageError


class Edge(IntFlag):
    """Why one transaction must come before another one.

    Attributes:
        WW: both wrote a key, and the second one's version came later.
        WR: the second one read what the first one wrote.
        RW: the first one read a version of a key that the second one replaced.
        UPDATE: the first one read a version and replaced it, and so did the second one later. This holds only at levels
            that forbid lost updates.
        PROCESS: one process did both, in this order.
        REALTIME: the first one ended before the second one began.
        JOINT: no reason of its own: it leads to a node that stands for several edges of kind RW.
    """

    WW = 1
    WR = 2
    RW = 4
    PROCESS = 8
    REALTIME = 16
    JOINT = 32
    UPDATE = 64


class ForbiddenCycle(NamedTuple):
    """A kind of cycle that a level forbids.

    Attributes:
        name: the name of the anomaly.
        edges: which edges such a cycle can have.
        apart: no two edges of kind RW follow each other in it.
    """

    name: str
    edges: Edge
    apart: bool = False


WRITE_CYCLE: Final = ForbiddenCycle("write cycle (G0)", Edge.WW)
CIRCULAR_FLOW: Final = ForbiddenCycle("circular information flow (G1c)", Edge.WW | Edge.WR)
OVERWRITE: Final = ForbiddenCycle("lost update", Edge.WW | Edge.WR | Edge.UPDATE)
_ALL: Final = Edge.WW | Edge.WR | Edge.RW | Edge.UPDATE | Edge.JOINT
READ_SKEW: Final = ForbiddenCycle("read skew (G-single)", _ALL, apart=True)
WRITE_SKEW: Final = ForbiddenCycle("write skew (G2-item)", _ALL)
_STAGES: Final = (WRITE_CYCLE, CIRCULAR_FLOW, OVERWRITE, READ_SKEW, WRITE_SKEW)
"""Each kind of cycle includes those before it."""

ABORTED_READ: Final = "aborted read (G1a)"
INTERMEDIATE_READ: Final = "intermediate read (G1b)"
LOST_UPDATE: Final = OVERWRITE.name
INTERNAL: Final = "internal contradiction"
FUTURE_READ: Final = "future read"

OF_LEVELS: Final = frozenset({ABORTED_READ, INTERMEDIATE_READ, FUTURE_READ, LOST_UPDATE, INTERNAL})
"""These anomalies are allowed at some levels. All other findings about a single key are wrong at every level."""


class Sight(IntEnum):
    """The transactions whose writes must be visible to a read. The read may also see later writes.

    Attributes:
        NONE: nobody's.
        EARLIER: the writes of transactions that the reading transaction has already read from.
        SOURCES: the writes of all transactions that the reading transaction reads from.
        CAUSES: also of those that these have read from, and so on.
        DEPENDENCIES: also of those whose writes any of these has replaced.
    """

    NONE = 0
    EARLIER = 1
    SOURCES = 2
    CAUSES = 3
    DEPENDENCIES = 4


_ORDERS: Final = (Edge(0), Edge.PROCESS, Edge.REALTIME)


class Level(NamedTuple):
    """A level of isolation.

    Attributes:
        cycles: the kinds of cycles that it forbids, the simplest first.
        others: the other anomalies that it forbids.
        order: further edges that must fit: of a process, or of real time.
        sight: whose writes a read must see.
    """

    cycles: tuple[ForbiddenCycle, ...]
    others: frozenset[str]
    order: Edge = Edge(0)
    sight: Sight = Sight.NONE

    @property
    def is_searched(self) -> bool:
        """Whether the level is decided by a search for an order of the writes."""
        return READ_SKEW in self.cycles or (OVERWRITE in self.cycles and not self.sight)

    def implies(self, other: Level) -> bool:
        """Return whether this level forbids all that another one forbids."""
        has_all_orders = _ORDERS.index(self.order) >= _ORDERS.index(other.order)
        forbids_all_anomalies = (
            _STAGES.index(self.cycles[-1]) >= _STAGES.index(other.cycles[-1]) and self.others >= other.others
        )
        return has_all_orders and forbids_all_anomalies and self.sight >= other.sight


_UNCOMMITTED: Final = Level((WRITE_CYCLE,), frozenset())
_COMMITTED: Final = Level((WRITE_CYCLE, CIRCULAR_FLOW), frozenset({ABORTED_READ, INTERMEDIATE_READ, FUTURE_READ}))
_CURSOR: Final = Level((*_COMMITTED.cycles, OVERWRITE), _COMMITTED.others | {LOST_UPDATE})
_ATOMIC: Final = _COMMITTED._replace(others=_COMMITTED.others | {INTERNAL}, sight=Sight.SOURCES)
_CAUSAL: Final = _ATOMIC._replace(sight=Sight.CAUSES)
_CONSISTENT: Final = _CURSOR._replace(sight=Sight.DEPENDENCIES)
_SNAPSHOT: Final = Level((*_COMMITTED.cycles, READ_SKEW), OF_LEVELS, sight=Sight.DEPENDENCIES)
_SERIAL: Final = _SNAPSHOT._replace(cycles=(*_SNAPSHOT.cycles, WRITE_SKEW))

STRONGEST: Final = "strict-serializable"

DECIDED: Final = {
    "read-uncommitted": _UNCOMMITTED,
    "read-committed": _COMMITTED,
    "cursor-stability": _CURSOR,
    "monotonic-atomic-view": _COMMITTED._replace(sight=Sight.EARLIER),
    "read-atomic": _ATOMIC,
    "causal-cerone": _CAUSAL,
    "snapshot-isolation": _SNAPSHOT,
    "serializable": _SERIAL,
    "strong-session-read-uncommitted": _UNCOMMITTED._replace(order=Edge.PROCESS),
    "strong-session-read-committed": _COMMITTED._replace(order=Edge.PROCESS),
    "causal": _CAUSAL._replace(order=Edge.PROCESS),
    "strong-session-snapshot-isolation": _SNAPSHOT._replace(order=Edge.PROCESS),
    "strong-session-serializable": _SERIAL._replace(order=Edge.PROCESS),
    "strong-read-uncommitted": _UNCOMMITTED._replace(order=Edge.REALTIME),
    "strong-read-committed": _COMMITTED._replace(order=Edge.REALTIME),
    "strong-snapshot-isolation": _SNAPSHOT._replace(order=Edge.REALTIME),
    STRONGEST: _SERIAL._replace(order=Edge.REALTIME),
}
"""The levels that are decided, each after all that it implies."""

_IN_PART: Final = {
    "monotonic-view": (_COMMITTED, "snapshot-isolation"),
    "monotonic-snapshot-read": (_COMMITTED, "snapshot-isolation"),
    "consistent-view": (_CONSISTENT, "snapshot-isolation"),
    "forward-consistent-view": (_CONSISTENT, "snapshot-isolation"),
    "update-serializable": (_CONSISTENT, "serializable"),
    "update-atomic": (_CURSOR._replace(others=OF_LEVELS, sight=Sight.SOURCES), "snapshot-isolation"),
    "parallel-snapshot-isolation": (_CONSISTENT._replace(others=OF_LEVELS), "snapshot-isolation"),
    "prefix": (_CAUSAL, "snapshot-isolation"),
    "linearizable": (_UNCOMMITTED, STRONGEST),
    "sequential": (_UNCOMMITTED, "strong-session-serializable"),
    **dict.fromkeys(
        ("PRAM", "monotonic-reads", "monotonic-writes", "read-your-writes", "writes-follow-reads"),
        (_UNCOMMITTED, "causal"),
    ),
}
"""The levels that are checked in part: what they certainly forbid, and a decided level that implies them. Between the
two, the verdict is unknown."""

_SAME: Final = {
    "read-uncommitted": "PL-1",
    "read-committed": "PL-2",
    "cursor-stability": "PL-CS",
    "monotonic-view": "PL-2L",
    "monotonic-snapshot-read": "PL-MSR",
    "consistent-view": "PL-2+",
    "forward-consistent-view": "PL-FCV",
    "update-serializable": "PL-3U",
    "snapshot-isolation": "PL-SI",
    "serializable": "repeatable-read PL-2.99 conflict-serializable view-serializable 1SR PL-3",
    "strong-session-read-uncommitted": "strong-session-PL-1",
    "strong-session-read-committed": "strong-session-PL-2",
    "strong-session-serializable": "session-serializable",
    "strong-read-uncommitted": "strong-PL-1",
    "strong-read-committed": "strong-PL-2",
    STRONGEST: "strong-serializable PL-SS",
}
"""Elle's other names. `repeatable-read` differs from `serializable` only for queries of ranges."""

_MAIN_NAME: Final = {name: name for name in (*DECIDED, *_IN_PART)} | {
    other: name for name, others in _SAME.items() for other in others.split()
}

LEVELS: Final = {name: DECIDED.get(main) or _IN_PART[main][0] for name, main in _MAIN_NAME.items()}
"""What is checked, by each of Elle's names."""

_FORBIDDEN: Final = {
    "read-uncommitted": "G0 incompatible-order duplicate-elements cyclic-versions",
    "read-committed": "G1 G1a G1b G1c dirty-update future-read",
    "cursor-stability": "lost-update G-cursor",
    "read-atomic": "internal",
    "consistent-view": "G-single G-single-item",
    "snapshot-isolation": "G-nonadjacent G-nonadjacent-item GSI GSIa GSIb",
    "serializable": "G2 G2-item write-skew",
    "strong-session-read-uncommitted": "G0-process",
    "strong-session-read-committed": "G1-process G1c-process",
    "strong-session-snapshot-isolation": "G-single-process G-single-item-process G-nonadjacent-process "
    "G-nonadjacent-item-process",
    "strong-session-serializable": "G2-process G2-item-process",
    "strong-read-uncommitted": "G0-realtime",
    "strong-read-committed": "G1-realtime G1c-realtime",
    "strong-snapshot-isolation": "G-single-realtime G-single-item-realtime G-nonadjacent-realtime "
    "G-nonadjacent-item-realtime",
    STRONGEST: "G2-realtime G2-item-realtime",
}
"""Elle's names of anomalies, by the weakest level that forbids them."""


def level(name: str) -> Level:
    """Return a level.

    Raises:
        UsageError: there is no such level.
    """
    if name not in LEVELS:
        raise UsageError(f"unknown isolation level {name!r}", f"choose one of {', '.join(LEVELS)}")
    return LEVELS[name]


def stronger(name: str) -> str:
    """For a level that is checked only in part, return a fully checked level that implies it; otherwise ""."""
    return _IN_PART[_MAIN_NAME[name]][1] if _MAIN_NAME[name] in _IN_PART else ""


def names_in(text: str) -> list[str]:
    """Return the names in a list such as "serializable,causal", or "[:serializable :causal]" as Clojure writes it."""
    return [*dict.fromkeys(re.findall(r"[^\s,:\[\]]+", text))]


def needs_real_time(consistency: str) -> bool:
    """Return whether one of some levels orders transactions by real time. "" is the strongest level.

    Raises:
        UsageError: there is no such level.
    """
    names = names_in(consistency) or [STRONGEST]
    return any(Edge.REALTIME in level(name).order or stronger(name) == STRONGEST for name in names)


def forbidding(anomaly: str) -> str:
    """Return the weakest level that forbids one of Elle's anomalies.

    Raises:
        UsageError: there is no such anomaly.
    """
    levels = {anomaly: name for name, anomalies in _FORBIDDEN.items() for anomaly in anomalies.split()}
    if anomaly not in levels:
        raise UsageError(f"unknown anomaly {anomaly!r}", f"choose one of {', '.join(levels)}")
    return levels[anomaly]


def refuse_levels(model: str, consistency: str) -> None:
    """Refuse a level of isolation for a model that has none.

    Raises:
        UsageError: there is a level.
    """
    if consistency:
        raise UsageError(f"the model {model} has no isolation levels", "leave out --consistency")
