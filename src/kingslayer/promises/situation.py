"""A situation: a state of the cluster in which a typical mistake shows.

One object has the episode that aims for it, what it needs, and its detector. The plan of a scenario, the check
`scenario`, the session's page and the manual all read that object.

A detector counts a situation only if the server felt the fault, and a later answer depended on it. Each situation has
a *control* in the tests: a server with the typical mistake, which must fail every run that counts the situation.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

from kingslayer.history.failures import Failure, failure_of, was_held_back
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History, RecordedOperation
from kingslayer.history.op import GIVES, STATUS, freeze
from kingslayer.history.takeovers import Reign, Takeover, reigns_in, takeovers_in
from kingslayer.primitives import roles
from kingslayer.units import SECOND_NS


@dataclass(frozen=True)
class RunFacts:
    """What the detectors read of one history.

    Args:
        stores: the operations that change state; without any, all do.
        takeover_s: how long an orchestrator needs to take over; 0 for replicas without a leader; None if it is unknown.
    """

    history: History
    nodes: Sequence[str]
    stores: Collection[str] = ()
    workload: str = ""
    takeover_s: float | None = None

    @cached_property
    def faults(self) -> list[FaultWindow]:
        """The faults that were verified, and that the servers have felt."""
        return [fault for fault in self.history.faults if fault.was_felt]

    @cached_property
    def reigns(self) -> list[Reign]:
        """The leaders, in their order."""
        return reigns_in(self.history)

    @cached_property
    def requests(self) -> list[RecordedOperation]:
        """The operations that clients have tried to send. A holder's write to the guarded resource is none."""
        tried = [op for op in self.history.operations() if not was_held_back(op.events[-1])]
        has_holds = any(op.invocation.f in roles.TAKES for op in tried)
        return [op for op in tried if not (has_holds and op.invocation.f in ("write", "freeze"))]

    @cached_property
    def changes(self) -> list[RecordedOperation]:
        """The acknowledged operations that have left state behind."""
        return [op for op in self.requests if op.answer and (not self.stores or op.invocation.f in self.stores)]

    @cached_property
    def takeovers(self) -> list[Takeover]:
        """The changes of leader at which the successor served while a fault kept the old leader away."""
        return [*takeovers_in(self.history, self.nodes, self.changes)]

    def has_missed_leader(self, fault: FaultWindow) -> bool:
        """Return whether a fault has hit only standbys, by the nodes' last statuses. Then it proves no takeover."""
        roles_by_node = {}
        for op in self.history.non_client_events:
            if (op.f, op.type) == (STATUS, "ok") and op.time <= fault.inject_ns and isinstance(op.value, dict):
                roles_by_node[op.node] = op.value.get("role")
        leaders = {node for node, role in roles_by_node.items() if role == "leader"}
        return bool(leaders) and leaders.isdisjoint(fault.nodes_hit(self.nodes))

    def of_kind(self, kind: str) -> list[FaultWindow]:
        """Return the felt faults of one family."""
        return [fault for fault in self.faults if fault.kind == kind]

    def active_at(self, time_ns: int) -> Iterator[FaultWindow]:
        """Yield the felt faults that were active at a time."""
        return (fault for fault in self.faults if fault.inject_ns <= time_ns <= (fault.heal_ns or 0))

    def between(self, begin_ns: int, end_ns: int) -> list[RecordedOperation]:
        """Return the requests that were sent in a period."""
        return [op for op in self.requests if begin_ns <= op.begin_ns <= end_ns]

    def end_of_reign_ns(self, reign: Reign) -> int:
        """Return when another node was first seen to lead."""
        later_ns = (other.since_ns for other in self.reigns if other.since_ns > reign.since_ns)
        return min(later_ns, default=NEVER_COMPLETES)

    def is_asked_about(
        self, changes: Iterable[RecordedOperation], begin_ns: int, end_ns: int = NEVER_COMPLETES
    ) -> bool:
        """Return whether an answer in a period depended on one of these earlier changes.

        That change must be the last one of its key, and what it granted must not have expired.
        """
        for change in changes:
            valid_until_ns = min(end_ns, _expiry_ns(change))
            for op in self._by_key[key_of(change)]:
                if op is change or op.events[-1].time < change.begin_ns:
                    continue
                is_in_time = begin_ns <= op.begin_ns and op.events[-1].time < valid_until_ns
                is_answered = op.answer or failure_of(op.events[-1]) is Failure.REFUSED
                if is_in_time and is_answered and op.invocation.f not in GIVES:
                    return True
                if op.outcome != "fail" and op.invocation.f not in ("read", "status", "leader", *roles.HOLD_CHECKS):
                    break  # it may have replaced the change
        return False

    @cached_property
    def _by_key(self) -> dict[Any, list[RecordedOperation]]:
        by_key = defaultdict(list)
        for op in self.requests:
            by_key[key_of(op)].append(op)
        return by_key


def key_of(op: RecordedOperation) -> Any:
    """Return the key of an operation; for a claim, the task that it got."""
    if op.invocation.f == "claim" and op.answer and isinstance(op.answer.value, dict):
        return freeze(op.answer.value.get("task"))
    return freeze(op.invocation.key)


def _expiry_ns(change: RecordedOperation) -> int:
    value = change.events[-1].value
    ttl_s = value.get("ttl_s") if isinstance(value, dict) else None
    return change.begin_ns + int(ttl_s * SECOND_NS) if ttl_s else NEVER_COMPLETES


class NextNeed(NamedTuple):
    """What a situation still needs in a session whose runs have shown its first need, by a count of this name."""

    count_name: str
    needs: str


class Situation(NamedTuple):
    """A fact that a history can prove.

    Attributes:
        name: under which the check `scenario` counts it.
        scenario: the scenario that plays its `episode`, which is conditions, or the name of a play over a store.
        needs: what a system needs for it, besides the fault `family`.
        detect: returns how often a run has reached it.
        is_of_one_node: a single server can reach it, too.
    """

    name: str
    sentence: str
    scenario: str
    family: str
    needs: str
    episode: str
    detect: Callable[[RunFacts], int]
    next_need: NextNeed | None = None
    is_of_one_node: bool = False

    def still_needs(self, counted: Mapping[str, int]) -> str:
        """Return what it needs, without asking for anything that these counts of the check `scenario` have shown."""
        if self.next_need and counted.get(self.next_need.count_name):
            return self.next_need.needs
        return self.needs


def situation(
    sentence: str,
    *,
    scenario: str,
    episode: str,
    family: str,
    needs: str,
    next_need: NextNeed | None = None,
    is_of_one_node: bool = False,
) -> Callable[[Callable[[RunFacts], int]], Situation]:
    """Turn a detector into a situation that has the detector's name."""
    return lambda detect: Situation(
        detect.__name__, sentence, scenario, family, needs, episode, detect, next_need, is_of_one_node
    )


def counts(situations: Iterable[Situation], run: RunFacts) -> dict[str, int]:
    """Return how often a run has reached each situation. Zeros are left out."""
    return {row.name: count for row in situations if (count := row.detect(run))}
