"""Words for members and for the calls that prove an anomaly."""

from __future__ import annotations

from kingslayer.checkers.findings import events_of
from kingslayer.checkers.membership.operations import MemberHistory
from kingslayer.checkers.words import seconds, show
from kingslayer.history.history import History
from kingslayer.history.op import Op


def proof(history: History, *rows: int) -> tuple[Op, ...]:
    """Return the events of the operations in these rows of History.columns."""
    return events_of(*map(history.operation, rows))


def call_of(history: History, row: int) -> str:
    """Return who called what and when, such as "the join of "s3" by process 1 (0.20 s to 0.30 s)"."""
    operation = history.operation(row)
    f = operation.invocation.f
    key = operation.invocation.key
    times = " to ".join(seconds(*(event.time for event in operation.events)))
    return f"the {f'{f} call' if key is None else f'{f} of {show(key)}'} by {operation.who} ({times})"


def name_of(members: MemberHistory, number: int) -> str:
    """Return the names of a member, with its id where another member shares a name."""
    names = members.names[number]
    shared = any(names & other for at, other in enumerate(members.names) if at != number)
    text = "/".join(sorted(names))
    return f"{text} (id {show(members.ids[number])})" if shared else text
