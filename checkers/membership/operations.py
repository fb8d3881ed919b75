"""The operations of a history of members: who was added and removed, and which lists of members clients read."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import numpy as np

from kingslayer.checkers.membership.bounds import FOREVER
from kingslayer.history.history import FAIL, INFO, History
from kingslayer.history.op import freeze


class MembershipChange(NamedTuple):
    """A join or a leave that may have happened.

    Attributes:
        row: in History.columns.
        name: the name of the member.
        id: the member's number; None for an unknown outcome.
        invoke, ret: the places of its events in History.events; `ret` is FOREVER for an unknown outcome.
    """

    row: int
    name: str
    id: int | None
    invoke: int
    ret: int


class View(NamedTuple):
    """A list of members that a client read.

    Attributes:
        row: in History.columns.
        shown: the number of its content, an index into MemberHistory.contents.
        invoke, ret: the places of its events in History.events.
        node: the node whose own list it is; None for a linearizable read of the cluster's list.
    """

    row: int
    shown: int
    invoke: int
    ret: int
    node: str | None


class Running(NamedTuple):
    """An answer that a member is healthy, or leads: the operation's row, the member's name and number, and which."""

    row: int
    name: str
    id: int | None
    what: str


@dataclass(slots=True)
class MemberHistory:
    """A history of members. Members are numbered, since their ids may be any JSON.

    Attributes:
        history: the history itself.
        nodes: the nodes to which clients were connected.
        ids: the members' ids, by number.
        names: all names that each member was called by, by number.
        contents: the different lists that were read, each as numbers of members.
        joins, leaves, views, running: in the order of their invocations.
    """

    history: History
    nodes: set[str]
    ids: list[Any] = field(default_factory=list)
    names: list[set[str]] = field(default_factory=list)
    contents: list[tuple[int, ...]] = field(default_factory=list)
    joins: list[MembershipChange] = field(default_factory=list)
    leaves: list[MembershipChange] = field(default_factory=list)
    views: list[View] = field(default_factory=list)
    running: list[Running] = field(default_factory=list)
    _numbers: dict[Any, int] = field(default_factory=dict)
    _shown: dict[int, int] = field(default_factory=dict)

    def number(self, member: Any, name: Any) -> int:
        """Return the number of the member with an id, and note its name."""
        if type(name) is not str or member is None:
            raise TypeError(name)
        number = self._numbers.setdefault(freeze(member), len(self.ids))
        if number == len(self.ids):
            self.ids.append(member)
            self.names.append(set())
        self.names[number].add(name)
        return number

    def content(self, result: int, pairs: Callable[[Any], Iterable[tuple[Any, Any]]]) -> int:
        """Return the number of the list in a value of History.columns. Each different value is read once."""
        if result not in self._shown:
            numbers = [self.number(*pair) for pair in pairs(self.history.columns.values[result])]
            self._shown[result] = len(self.contents)
            self.contents.append(tuple(numbers))
        return self._shown[result]


def read(history: History) -> MemberHistory:
    """Return the operations of a history.

    Raises:
        HistoryError: an operation's value is not as MemberViews says, or the history's events do not pair.
    """
    nodes = _nodes(history)
    members = MemberHistory(history, {node for node in nodes.values() if node is not None})
    columns = history.columns
    for f, reader in _READERS.items():
        if f not in columns.fs:
            continue
        for row in np.flatnonzero((columns.f == columns.fs.index(f)) & (columns.outcome != FAIL)).tolist():
            try:
                reader(members, row, nodes[int(columns.process[row])])
            except (LookupError, TypeError, ValueError, AttributeError) as error:
                raise history.malformed(history.operation(row).events[-1]) from error
    return members


def place(history: History, time_ns: int) -> int:
    """Return the place of the first event that is not before a time."""
    return bisect_left(range(len(history.events)), time_ns, key=lambda at: history.events[at].time)


def _nodes(history: History) -> dict[int, str | None]:
    """Return the node of each process."""
    processes, first = np.unique(history.columns.process, return_index=True)
    rows = zip(processes.tolist(), first.tolist(), strict=True)
    return {process: history.invocation(row).node for process, row in rows}


def _change(members: MemberHistory, row: int) -> MembershipChange:
    """Read the join or the leave in a row of History.columns."""
    columns = members.history.columns
    name = columns.keys[columns.key[row]]
    invoke = int(columns.invoke[row])
    if type(name) is not str:
        raise TypeError(name)
    if columns.outcome[row] == INFO:
        return MembershipChange(row, name, None, invoke, FOREVER)
    member = columns.values[columns.result[row]]["id"]
    return MembershipChange(row, name, members.number(member, name), invoke, int(columns.complete[row]))


def _join(members: MemberHistory, row: int, node: str | None) -> None:
    members.joins.append(_change(members, row))


def _leave(members: MemberHistory, row: int, node: str | None) -> None:
    members.leaves.append(_change(members, row))


def _view(
    members: MemberHistory, row: int, pairs: Callable[[Any], Iterable[tuple[Any, Any]]], node: str | None
) -> int | None:
    """Add a list, and return the number of its value in History.columns; None for an unknown outcome."""
    columns = members.history.columns
    if columns.outcome[row] == INFO:
        return None
    result = int(columns.result[row])
    shown = members.content(result, pairs)
    members.views.append(View(row, shown, int(columns.invoke[row]), int(columns.complete[row]), node))
    return result


def _members(members: MemberHistory, row: int, node: str | None) -> None:
    """Record the answer of `members`. It is linearizable, so its list belongs to no node."""
    _view(members, row, _pairs, None)


def _health(members: MemberHistory, row: int, node: str | None) -> None:
    """Record the answer of `health`: a node's own list, and the members that it calls healthy."""
    if node is None:
        raise ValueError("the health report does not say which node it came from")
    result = _view(members, row, _described, node)
    if result is not None:
        for member in members.history.columns.values[result]:
            healthy = member.get("healthy")
            if healthy not in (None, True, False):
                raise TypeError(healthy)
            if healthy is True:
                number = members.number(member["id"], member["name"])
                members.running.append(Running(row, member["name"], number, "healthy"))


def _leader(members: MemberHistory, row: int, node: str | None) -> None:
    """Record the member that an answer of `leader` names, unless the answer is null."""
    columns = members.history.columns
    if columns.outcome[row] != INFO and columns.result[row] > 0:
        name = columns.values[columns.result[row]]
        if type(name) is not str:
            raise TypeError(name)
        members.running.append(Running(row, name, None, "the leader"))


def _pairs(value: Any) -> Iterator[tuple[Any, Any]]:
    """Yield (id, name) for each member in an answer of `members`."""
    yield from ((member, name) for member, name in value)


def _described(value: Any) -> Iterator[tuple[Any, Any]]:
    """Yield (id, name) for each member in an answer of `health`."""
    for member in value:
        yield member["id"], member["name"]


def by_name(changes: Iterable[MembershipChange]) -> dict[str, list[MembershipChange]]:
    """Return changes by the name of the member."""
    grouped: dict[str, list[MembershipChange]] = defaultdict(list)
    for change in changes:
        grouped[change.name].append(change)
    return grouped


_READERS: Final[dict[str, Callable[[MemberHistory, int, str | None], None]]] = {
    "join": _join,
    "leave": _leave,
    "members": _members,
    "health": _health,
    "leader": _leader,
}
