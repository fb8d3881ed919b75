"""The search for lists of members that were never true: its first bounds, and its findings."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.membership.bounds import FOREVER, Bounds, Contradiction, MemberBounds, Reason, ViewBounds
from kingslayer.checkers.membership.operations import MemberHistory, View, by_name, place
from kingslayer.checkers.membership.words import call_of, name_of, proof
from kingslayer.history.effects import Effect

MAX_NAMED: Final = 4
"""A finding names at most this many other operations that prove it."""

_BEFORE: Final = -1
"""The place of what was before the first event."""


def impossible_lists(members: MemberHistory) -> Iterator[Finding]:
    """Find the lists that were never true. The member in such a list is left out of the search for the next one."""
    if not members.views:
        return
    alive_until = _alive_until(members)
    # Bounds apply to linearizable lists, which have no node, and to a node's own lists until it may have restarted.
    bounded = [view for view in members.views if view.node is None or view.ret < alive_until[view.node]]
    lists = _Lists(members, bounded)
    first_bounds = _FirstBounds(members, lists)

    remaining = list(range(len(members.ids)))
    while remaining:
        conflict = lists.bounds().narrow([first_bounds.of(number) for number in remaining])
        if conflict is None:
            break
        yield _finding(members, bounded[conflict.view], conflict)
        remaining = [number for number in remaining if number not in (conflict.low.id, conflict.high.id)]

    # After a restart, a node's own list may go back. It is wrong only if it shows a member that was not added yet.
    after_restart = [view for view in members.views if view.node is not None and view.ret >= alive_until[view.node]]
    for number in remaining:
        joined = first_bounds.of(number).joined
        view = next(
            (view for view in after_restart if lists.shown[number, view.shown] and view.ret <= joined.low), None
        )
        if view is not None:
            itself = Reason("itself", None, frozenset((view.row,)))
            yield _finding(members, view, Contradiction(0, Reason("shown", number, joined.low_rows), itself))


class _Lists:
    """The lists that clients read, as arrays.

    Args:
        members: the history.
        views: the lists that must have been true at some moment.

    Attributes:
        shown: bool[ids, contents], which members are in which list.
    """

    def __init__(self, members: MemberHistory, views: Sequence[View]) -> None:
        self.shown = np.zeros((len(members.ids), len(members.contents)), np.bool_)
        for number, content in enumerate(members.contents):
            self.shown[list(content), number] = True
        self._rows, self._content, self._invoke, self._ret = (
            np.array([getattr(view, name) for view in views], np.int64) for name in ("row", "shown", "invoke", "ret")
        )
        self._own = np.array([view.node is not None for view in views], np.bool_)
        of_node: dict[str, list[int]] = defaultdict(list)
        for at, view in enumerate(views):
            if view.node is not None:
                of_node[view.node].append(at)
        places = [np.array(positions, np.int64) for positions in of_node.values()]
        self._nodes = [(positions, self._invoke[positions], self._ret[positions]) for positions in places]

    def bounds(self) -> ViewBounds:
        """Return the first bounds. A node's own list may be old, so it has no lower one."""
        low = np.where(self._own, _BEFORE, self._invoke)
        return ViewBounds(self._rows, low, self._ret, self._content, self.shown, self._nodes)

    def lacking(self, number: int, before: int) -> int | None:
        """Return the row of a linearizable list without a member that ended before this place.

        Return None unless most of these lists lack the member, and some list shows it.
        """
        shown = self.shown[number]
        early = ~self._own & (self._ret < before)
        lacking = ~shown[self._content] & early
        most = 2 * np.count_nonzero(lacking) > np.count_nonzero(early)
        return int(self._rows[np.argmax(lacking)]) if most and shown.any() else None


class _FirstBounds:
    """When each member may have joined and left, by the joins, the leaves and the faults alone.

    Args:
        members: the history.
        lists: the lists that clients read.
    """

    def __init__(self, members: MemberHistory, lists: _Lists) -> None:
        self._members = members
        self._lists = lists
        self._faults = [fault for fault in members.history.faults_and_restarts if fault.has(Effect.REPLACES_NODE)]
        begins = [fault.inject_ns for fault in self._faults]
        self._since = place(members.history, min(begins)) if begins else FOREVER
        self._joins = by_name(members.joins)
        self._leaves = by_name(members.leaves)

    def of(self, number: int) -> MemberBounds:
        """Return a member with its bounds."""
        names = self._members.names[number]
        by_fault = self._may_be_changed(names)
        return MemberBounds(number, self._joined(number, names, by_fault), self._left(number, names, by_fault))

    def _joined(self, number: int, names: set[str], by_fault: bool) -> Bounds:
        """Return the bounds on when a member joined. By default, it was a member before the first event."""
        joins = [join for name in names for join in self._joins.get(name, ())]
        acknowledged = next((join for join in joins if join.id == number), None)
        if acknowledged is not None:
            rows = frozenset((acknowledged.row,))
            return Bounds(acknowledged.invoke, acknowledged.ret, rows, rows)
        if by_fault:
            return Bounds(_BEFORE - 1, FOREVER)
        unknown_joins = [join for join in joins if join.id is None]
        if unknown_joins:
            first = min(unknown_joins, key=lambda join: join.invoke)
            return Bounds(first.invoke, FOREVER, frozenset((first.row,)))
        leaves = (leave.invoke for name in names for leave in self._leaves.get(name, ()))
        lacking = self._lists.lacking(number, min(leaves, default=FOREVER))
        if lacking is not None:  # no join can have added it, and it was not there from the start
            return Bounds(FOREVER, FOREVER + 1, frozenset((lacking,)))
        return Bounds(_BEFORE - 1, _BEFORE)

    def _left(self, number: int, names: set[str], by_fault: bool) -> Bounds:
        """Return the bounds on when a member left, which may be never."""
        leaves = [leave for name in names for leave in self._leaves.get(name, ())]
        acknowledged = next((leave for leave in leaves if leave.id == number), None)
        if acknowledged is not None:
            rows = frozenset((acknowledged.row,))
            return Bounds(acknowledged.invoke, acknowledged.ret, rows, rows)
        first_unknown_leave = min((leave.invoke for leave in leaves if leave.id is None), default=FOREVER)
        return Bounds(min(first_unknown_leave, self._since) if by_fault else first_unknown_leave, FOREVER + 1)

    def _may_be_changed(self, names: set[str]) -> bool:
        """Return whether a fault may have added or removed a member.

        That is a node that it may have hit, or a member whose name nobody knows.
        """
        nodes = names & self._members.nodes
        if not nodes:
            return bool(self._faults) and not names & self._joins.keys()
        return any(fault.may_hit(node) for fault in self._faults for node in nodes)


def _alive_until(members: MemberHistory) -> dict[str, int]:
    """Return for each node the place until which its first server certainly kept its memory."""
    history = members.history
    restarts = [fault for fault in history.faults_and_restarts if fault.has(Effect.RESTARTS)]
    begins = {node: [fault.inject_ns for fault in restarts if fault.may_hit(node)] for node in members.nodes}
    return {node: place(history, min(times)) if times else FOREVER for node, times in begins.items()}


def _finding(members: MemberHistory, view: View, contradiction: Contradiction) -> Finding:
    """Return the finding of a list that was never true."""
    history = members.history
    low = contradiction.low
    high = contradiction.high
    number = high.id if high.id is not None else low.id
    assert number is not None, "a list's own bounds leave it a moment"
    kind, why = _kind(contradiction, name_of(members, number))
    others = sorted((low.rows | high.rows) - {view.row})
    known = [call_of(history, row) for row in others[:MAX_NAMED]]
    more = [f"{len(others) - MAX_NAMED} more"] if len(others) > MAX_NAMED else []
    see = f"; see {', '.join([*known, *more])}" if others else ""
    where = f" on {view.node}" if view.node else ""
    shown = ", ".join(name_of(members, member) for member in members.contents[view.shown])
    summary = f"{call_of(history, view.row)}{where} returned {shown or 'no member'}, but {why}{see}"
    return Finding(kind, summary, proof(history, *others, view.row), wrong=history.operation(view.row))


def _kind(conflict: Contradiction, name: str) -> tuple[str, str]:
    """Return the kind of a contradiction, and why the list cannot be true."""
    # The two kinds say why the list cannot have been true earlier, and why not later. "itself" is the list's own
    # invocation or completion.
    kinds = (conflict.low.kind, conflict.high.kind)
    if "same node" in kinds:
        return "view went back", "this node had returned a newer list before"
    if kinds == ("itself", "shown"):
        return "member that had left", f"{name} had left before"
    if kinds == ("shown", "itself"):
        return "member never added", f"nobody had added {name}"
    if "itself" in kinds or (kinds == ("not shown", "not shown") and conflict.low.id == conflict.high.id):
        return "missing member", f"{name} was a member at that time"
    return "lists disagree", "no order of the changes explains this list together with the others"
