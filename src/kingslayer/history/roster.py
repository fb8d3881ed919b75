"""What a cluster should be: which nodes should run, and which are its members. Operators' steps change that."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

OPERATE: Final = "operate"
"""The family whose faults are an operator's steps."""


class NodeState(msgspec.Struct, frozen=True):
    """What one node should be.

    Attributes:
        is_up: its server should run.
        is_member: it belongs to the cluster. None while it leaves or joins, and after a step of unknown outcome.
    """

    is_up: bool = True
    is_member: bool | None = True


SPARE: Final = NodeState(is_up=False, is_member=False)


class Roster(msgspec.Struct, frozen=True):
    """What each machine of a cluster should be.

    Attributes:
        fails_over: whether the system promises to serve while only a majority of its members is up.
    """

    nodes: dict[str, NodeState]
    fails_over: bool = False

    @property
    def members(self) -> list[str]:
        """The nodes that are members, or may be."""
        return [name for name, state in self.nodes.items() if state.is_member is not False]

    @property
    def serving(self) -> list[str]:
        """The members that should run. Faults choose among these, and checks ask only these."""
        return [name for name, state in self.nodes.items() if state.is_up and state.is_member]

    @property
    def why_may_not_serve(self) -> str:
        """Why a correct cluster may serve nobody, although no fault is active; "" if it must serve."""
        away = [name for name in self.members if name not in self.serving]
        if not away:
            return ""
        if len(away) >= len(self.serving):
            return f"without {', '.join(away)}, no majority of the members is up"
        return "" if self.fails_over else f"the system must serve without {', '.join(away)} only if it is `available`"

    def changed(self, names: Sequence[str], **state: bool | None) -> Roster:
        """Return a roster in which these nodes have other values for some fields of NodeState."""
        return replace(self, nodes=self.nodes | {name: replace(self.nodes[name], **state) for name in names})


class Span(NamedTuple):
    """A time in which one node had one state. `end_ns` is None if that lasted until the end."""

    node: str
    state: NodeState
    begin_ns: int
    end_ns: int | None


@dataclass(frozen=True)
class RosterChanges:
    """The rosters of a run, each with the time from which it holds. Before the first, all nodes are running members."""

    changes: Sequence[tuple[int, Roster]] = ()

    def at(self, time_ns: int) -> Roster | None:
        """Return the roster at a moment; None if all nodes were running members."""
        position = bisect_right(self.changes, time_ns, key=lambda change: change[0])
        return self.changes[position - 1][1] if position else None

    @property
    def why_may_not_serve(self) -> str:
        """See Roster. This is about the end of the run."""
        return self.changes[-1][1].why_may_not_serve if self.changes else ""

    def must_serve(self, node: str) -> bool:
        """Return whether a node should be a running member at the end of the run."""
        return not self.changes or node in self.changes[-1][1].serving

    def spans(self) -> Iterator[Span]:
        """Yield the times in which a node was anything but a running member."""
        open_spans: dict[str, Span] = {}
        for time_ns, roster in self.changes:
            for node, state in roster.nodes.items():
                if node in open_spans and open_spans[node].state != state:
                    yield open_spans.pop(node)._replace(end_ns=time_ns)
                if state != NodeState():
                    open_spans.setdefault(node, Span(node, state, time_ns, None))
        yield from open_spans.values()
