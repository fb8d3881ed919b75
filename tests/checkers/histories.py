"""Fixed histories: operations with their times become events in order."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from msgspec import UNSET

from kingslayer.history.history import History
from kingslayer.history.op import NEMESIS, RUN, SERVES, STALL, Op

NEVER = float("inf")
"""The end of an operation without a completion."""

NO_CALL = float("-inf")
"""The begin of an event that completes no operation."""

SECOND_NS = 1_000_000_000


class Did(NamedTuple):
    """One operation of a client, a node or the nemesis.

    Attributes:
        f, key: as in its events.
        value: what was asked.
        kind: how it ended.
        answer: the value of an ok completion; what a failed operation observed, or UNSET.
        begin, end: when it was invoked and when it ended; with NO_CALL there is only a completion.
        process: who did it; None: a client that did nothing else.
        node, error, failure: as in its events.
    """

    f: str
    key: Any = None
    value: Any = None
    kind: str = "ok"
    answer: Any = None
    begin: float = 0
    end: float = NEVER
    process: int | str | None = None
    node: str | None = None
    error: str | None = None
    failure: str | None = None


def history(parts: Iterable[Did | list[Did]], unit_ns: int = SECOND_NS) -> History:
    """Return the events of these operations in the order of their times.

    Args:
        parts: operations, or lists of them. One without a process gets its place among the parts as process.
        unit_ns: length of the unit in which their times are given.
    """
    events: list[tuple[float, bool, int, dict[str, Any]]] = []
    for number, part in enumerate(parts):
        for did in [part] if isinstance(part, Did) else part:
            process = number if did.process is None else did.process
            call = {"process": process, "f": did.f, "key": did.key, "node": did.node}
            if did.begin != NO_CALL:
                events.append((did.begin, False, number, call | {"type": "invoke", "value": did.value}))
            if did.end != NEVER:
                done = call | {"type": did.kind, "value": did.answer if did.kind == "ok" else did.value}
                observed = did.answer if did.kind == "fail" else UNSET
                done |= {"observed": observed, "error": did.error, "failure": did.failure}
                events.append((did.end, True, number, done))
    events.sort(key=lambda event: event[:3])  # at one instant invocations come first, so that operations overlap
    ops = [Op(at, round(time * unit_ns), **event) for at, (time, _, _, event) in enumerate(events)]
    return History(ops, "drawing").upgraded()


def fault(
    kind: str, begin: float, end: float, nodes: list[str] | None = None, number: int = 0, **ended: str
) -> list[Did]:
    """Return the inject and the heal of a fault.

    Args:
        kind: its family.
        begin, end: when it was injected and healed.
        nodes: the nodes that it hit.
        number: a unique number for the fault.
        ended: how `inject` and `heal` ended, where not ok.
    """
    value = {"kind": kind} | ({"nodes": nodes} if nodes else {})
    return [
        Did(f, number, value, how := ended.get(f, "ok"), value, at, at, NEMESIS, error=None if how == "ok" else "why")
        for f, at in (("inject", begin), ("heal", end))
    ]


def stall(begin: float, end: float, node: str | None = None) -> Did:
    """Return the event of a time, in seconds, in which a node or the harness did not run."""
    value = {"begin_ns": round(begin * SECOND_NS), "end_ns": round(end * SECOND_NS)}
    return Did(STALL, None, value, "info", None, NO_CALL, end, STALL if node is None else f"{STALL}:{node}", node)


def outage(begin: float, end: float = NEVER) -> list[Did]:
    """Return the events of a time, in seconds, in which a library's server cluster did not serve."""
    return [Did(SERVES, None, serves, "info", None, NO_CALL, at, RUN) for serves, at in ((False, begin), (True, end))]


def status(node: str, begin: float, end: float, role: str, term: int | None, leader: str | None = None) -> Did:
    """Return a node's status."""
    value = {"role": role, "term": term, "leader": leader, "atomic": True}
    return Did("status", None, None, "ok", value, begin, end, f"status:{node}", node)
