"""The status of each node over time, as segments with the same role, term and leader."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import ENDED, STATUS, Op
from kingslayer.history.roster import OPERATE, Span
from kingslayer.units import SECOND_NS

SILENT: Final = "no answer"
DOWN: Final = "down on purpose"
NO_MEMBER: Final = "no member"
CHANGING: Final = "joins or leaves"

_STATUS_VALID_NS: Final = 3 * SECOND_NS
"""How long a status counts if no other follows. Nodes are asked several times per second."""


@dataclass(frozen=True, slots=True)
class Segment:
    """A time in which role, term and leader of a node did not change. The role is SILENT if it did not answer."""

    start_ns: int
    end_ns: int
    role: str
    term: int | None = None
    leader: str | None = None
    error: str | None = None


@dataclass(frozen=True, slots=True)
class Mark:
    """An alarm of a server, or an end that the harness did not cause. One that is not an anomaly was excused."""

    node: str
    time_ns: int
    text: str
    is_anomaly: bool


@dataclass(frozen=True, slots=True)
class Absence:
    """A time in which a node was not meant to be a running member. `end_ns` is None if that lasted until the end."""

    start_ns: int
    end_ns: int | None
    why: str


@dataclass(frozen=True, slots=True)
class Lane:
    """One node: its segments, the faults that hit it, its marks, and its absences."""

    node: str
    segments: tuple[Segment, ...]
    faults: tuple[FaultWindow, ...]
    marks: tuple[Mark, ...] = ()
    absences: tuple[Absence, ...] = ()


def lanes(
    history: History, nodes: Iterable[str], faults: Iterable[FaultWindow], alarms: Sequence[Mark] = ()
) -> tuple[Lane, ...]:
    """Return a lane for each of `nodes`, and for each other node that reported a status. `alarms` are anomalies."""
    alarm_places = {(alarm.node, alarm.time_ns) for alarm in alarms}
    marks = [*alarms, *(mark for mark in _ends(history) if (mark.node, mark.time_ns) not in alarm_places)]

    answers: dict[str, list[Op]] = {node: [] for node in nodes}
    last_request: dict[str, Op] = {}
    for op in history.non_client_events:
        if op.f != STATUS or op.node is None:
            continue
        if op.type == "invoke":
            last_request[op.node] = op
        elif op.type == "info":
            # A node that did not answer counts as silent from the time of the request.
            answers.setdefault(op.node, []).append(replace(op, time=last_request.get(op.node, op).time))
        else:
            answers.setdefault(op.node, []).append(op)

    drawn_faults = [fault for fault in faults if fault.kind != OPERATE]  # an operator's steps have their own lane
    spans = [*history.roster.spans()]
    return tuple(
        Lane(
            node,
            _segments(statuses),
            tuple(fault for fault in drawn_faults if node in fault.nodes_hit(answers)),
            tuple(mark for mark in marks if mark.node == node),
            tuple(_absence(span) for span in spans if span.node == node),
        )
        for node, statuses in answers.items()
    )


def _absence(span: Span) -> Absence:
    why_by_membership = {True: DOWN, False: NO_MEMBER, None: CHANGING}
    return Absence(span.begin_ns, span.end_ns, why_by_membership[span.state.is_member])


def _ends(history: History) -> Iterator[Mark]:
    """Yield a mark for each recorded exit of a server."""
    for op in history.non_client_events:
        end = op.value if (op.f, op.type) == (ENDED, "ok") and isinstance(op.value, dict) else {}
        if op.node and isinstance(time_ns := end.get("time_ns"), int):
            yield Mark(op.node, time_ns, f"the server ended with code {end.get('code')}", is_anomaly=False)


def _segments(statuses: list[Op]) -> tuple[Segment, ...]:
    """Turn one node's statuses into segments, and merge adjacent segments that show the same state."""
    segments: list[Segment] = []
    for op, next_op in itertools.zip_longest(statuses, statuses[1:]):
        end_ns = op.time if next_op is None else min(next_op.time, op.time + _STATUS_VALID_NS)
        segment = _segment(op, end_ns)
        if segments and _is_continued_by(segments[-1], segment):
            segments[-1] = _segment_until(segments[-1], end_ns)
        else:
            segments.append(segment)
    return tuple(segments)


def _segment(op: Op, end_ns: int) -> Segment:
    if op.type != "ok" or not isinstance(op.value, dict):
        return Segment(op.time, end_ns, SILENT, error=op.error)
    status = op.value
    return Segment(op.time, end_ns, str(status.get("role", "unknown")), status.get("term"), status.get("leader"))


def _is_continued_by(first: Segment, other: Segment) -> bool:
    joined = first.end_ns == other.start_ns
    return joined and (first.role, first.term, first.leader) == (other.role, other.term, other.leader)


def _segment_until(segment: Segment, end_ns: int) -> Segment:
    return Segment(segment.start_ns, end_ns, segment.role, segment.term, segment.leader, segment.error)
