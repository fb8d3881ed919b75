"""The checker of members: it compares the lists that clients read with the members that they added and removed."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.membership.lists import impossible_lists
from kingslayer.checkers.membership.operations import MemberHistory, MembershipChange, by_name, read
from kingslayer.checkers.membership.words import call_of, name_of, proof
from kingslayer.checkers.words import show
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict

ENGINE: Final = "lives of members"


class MemberViews:
    """Every list of members that a client reads is true at some moment during the read.

    Operations:

    - `join` and `leave` with a name as key, whose ok completions have {"id"}. No two members share an id, and whoever
      joins again gets another one. A member that a client adds has no server, so it never runs.
    - `members`, whose ok completion has [[id, name], …]. It is linearizable.
    - `health`, whose ok completion has [{"id", "name", "healthy"}, …] as the client's node itself knows it. This list
      may be old, but it never goes back while the node's server runs.
    - `leader`, whose ok completion is a name or null.

    The faults `membership` and `damage` add and remove nodes, too.

    Detects:

    - "member never added": a member was shown or removed, although nobody had asked to add it.
    - "missing member": a member was not shown, although it was one all the time.
    - "member that had left": a member was shown after its removal was acknowledged, or after it was seen to be gone.
    - "lists disagree": no order of the changes explains all lists.
    - "view went back": a node's own list is older than one that it had shown before.
    - "shown twice" (in one list), "id given twice", "removed twice".
    - "never ran": a member without a server is said to be healthy, or to lead.

    Cannot detect: how old a node's own list is; anything in the own lists of a node whose server may have restarted,
    but for members that nobody had added; a list that is impossible only because of what two or more other lists leave
    open together; which nodes are healthy.

    Cost: O(members · lists), a few times over.

    Why it is sound: see bounds.py. A change takes effect between its invocation and its acknowledgement. One of unknown
    outcome takes effect at any time after its invocation, or never. Every list was true at one moment: a linearizable
    one between invocation and completion, a node's own list before its completion. The fault may add or remove its
    nodes at any time after it first began. Nothing else is assumed.
    """

    name = "members"

    def check(self, history: History) -> Verdict:
        """Decide; report one anomaly for each member that is in one.

        Raises:
            HistoryError: an operation's value is not as described, or the history's events do not pair.
        """
        members = read(history)
        findings = [*_twice(members), *_removed_before_added(members), *_running(members), *impossible_lists(members)]
        proved = "Every list of members that a client read was true at some moment during the read."
        changes = sum(op.answer is not None for op in history.operations(("join", "leave")))
        situations = {"member_lists": len(members.views), "changes_of_members": changes}
        return verdict_of(self.name, findings, engine=ENGINE, proved=proved, situations=situations)


def _twice(members: MemberHistory) -> Iterator[Finding]:
    """Find an id that two joins got, or that two leaves removed, and a list that shows a member twice."""
    history = members.history
    for changes, kind, did in (
        (members.joins, "id given twice", "returned the member id"),
        (members.leaves, "removed twice", "removed the member with the id"),
    ):
        first: dict[int, MembershipChange] = {}
        for change in changes:
            if change.id is None:
                continue
            other = first.setdefault(change.id, change)
            if other is not change:
                calls = f"{call_of(history, other.row)} and {call_of(history, change.row)}"
                summary = f"{calls} both {did} {show(members.ids[change.id])}, but ids are unique"
                yield Finding(kind, summary, proof(history, other.row, change.row))

    doubled = {number for number, content in enumerate(members.contents) if len(set(content)) < len(content)}
    view = next((view for view in members.views if view.shown in doubled), None)
    if view is not None:
        content = members.contents[view.shown]
        twice = next(member for member in content if content.count(member) > 1)
        summary = f"{call_of(history, view.row)} returned {name_of(members, twice)} twice"
        yield Finding("shown twice", summary, proof(history, view.row))


def _removed_before_added(members: MemberHistory) -> Iterator[Finding]:
    """Find the leaves that removed a member before anybody had asked to add it."""
    history = members.history
    first_join_by_id = {join.id: join for join in reversed(members.joins)}
    for leave in members.leaves:
        join = first_join_by_id.get(leave.id) if leave.id is not None else None
        if join is not None and leave.ret < join.invoke:
            summary = (
                f"{call_of(history, leave.row)} removed a member that {call_of(history, join.row)} added only later"
            )
            yield Finding(
                "member never added", summary, proof(history, leave.row, join.row), wrong=history.operation(leave.row)
            )


def _running(members: MemberHistory) -> Iterator[Finding]:
    """Find the first answer that calls a member healthy or the leader, for each member that a client added.

    Such a member has no server.
    """
    history = members.history
    joins_by_name = by_name(members.joins)
    join_by_id = {join.id: join for join in members.joins if join.id is not None}
    reported: set[str] = set()
    for answer in members.running:
        join = join_by_id.get(answer.id) if answer.id is not None else joins_by_name.get(answer.name, [None])[0]
        if join is not None and answer.name not in reported:
            reported.add(answer.name)
            summary = (
                f"{call_of(history, answer.row)} says that {show(answer.name)} is {answer.what}, but that member has "
                f"no server: {call_of(history, join.row)} added only its name"
            )
            yield Finding(
                "never ran", summary, proof(history, join.row, answer.row), wrong=history.operation(answer.row)
            )
