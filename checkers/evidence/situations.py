"""Counts the situations that a history has reached. The counts describe a run, and never change its verdict."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import Any, Final

from kingslayer.checkers.evidence.takeovers import (
    ABSENCES,
    SEEN_WITHIN_NS,
    Takeover,
    has_restarted,
    reigns_in,
    takeovers_in,
)
from kingslayer.checkers.situations import was_sent
from kingslayer.history.awaited_writes import awaited_writes_in
from kingslayer.history.effects import GROW, Effect
from kingslayer.history.failures import Failure
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History, RecordedOperation
from kingslayer.history.op import freeze
from kingslayer.primitives import roles
from kingslayer.promises import situations
from kingslayer.promises.cluster import TAKEOVERS
from kingslayer.units import MIB, SECOND_NS

LARGE_BYTES: Final = 2 * MIB
INTERRUPTS_WITHIN_NS: Final = 3 * SECOND_NS
"""A fault that hits a node so soon after its return counts as an interruption. No history shows a catch-up itself."""


class SituationReader:
    """Reads one history. `stores` are the operations that change state; without any, all do."""

    def __init__(self, history: History, nodes: Sequence[str], stores: Collection[str], workload: str = "") -> None:
        self._history = history
        self._workload = workload
        self._nodes = nodes
        self._faults = [fault for fault in history.faults if fault.verified and not fault.why_harmless]
        self._reigns = reigns_in(history)
        self._requests = [op for op in history.operations() if was_sent(op)]

        answered = [op for op in self._requests if op.answer]
        changes = [op for op in answered if not stores or op.invocation.f in stores]
        self._takeovers = [*takeovers_in(history, nodes, changes)]
        self._granted_ns: dict[Any, int] = {}
        for grant in answered:
            if grant.invocation.f in roles.TAKES:
                self._granted_ns.setdefault(_key(grant), grant.end_ns)
        if self._granted_ns:  # a holder's write to the guarded resource reaches no server
            self._requests = [op for op in self._requests if op.invocation.f not in ("write", "freeze")]

    def counts(self) -> dict[str, int]:
        """Return how often each situation was reached, and the number of failovers. Zeros are left out."""
        takeovers = self._takeovers
        growths = [fault for fault in self._of_kind(GROW) if fault.healed.get("bytes", 0) >= LARGE_BYTES]
        changes = [fault for fault in self._history.faults if fault.kind == "membership" and fault.verified]
        counts = {
            situations.STALE_LEADER: sum(map(self._asks_stale_leader, takeovers)),
            situations.LEADS_AGAIN: sum(map(self._leads_again, takeovers)),
            situations.HOLDERS_GO_ON: sum(map(self._do_holders_go_on, takeovers)),
            situations.CLOCKS_DIFFER: sum(map(self._do_clocks_differ, takeovers)),
            situations.EARLY_QUESTION: sum(map(self._asks_slow_successor, takeovers)),
            situations.BARE_MAJORITIES: self._majorities_in_turn(),
            situations.LARGE_CATCH_UP: sum(map(self._catches_up_and_leads, growths)),
            situations.LARGE_RESTART: sum(self._is_killed_later(self._nodes, growth) for growth in growths),
            situations.DISK_RECOVERS: sum(
                self._is_killed_later(disk.healed.get("survivors", ()), disk) for disk in self._of_kind("disk")
            ),
            situations.INTERRUPTED_CHANGE: sum(map(self._is_interrupted, changes)),
            situations.RUNS_ON: sum(map(_has_running_outsider, changes)),
            situations.RARE_WRITE: sum(fault.has(Effect.RESTARTS) for fault in self._of_kind("crash-point")),
        }
        named = {TAKEOVERS: len(takeovers)} | {situation.name: count for situation, count in counts.items()}
        return {name: count for name, count in named.items() if count}

    def _of_kind(self, kind: str) -> list[FaultWindow]:
        return [fault for fault in self._faults if fault.kind == kind]

    def _active_at(self, time_ns: int) -> Iterator[FaultWindow]:
        return (fault for fault in self._faults if fault.inject_ns <= time_ns <= (fault.heal_ns or 0))

    def _between(self, begin_ns: int, end_ns: int) -> list[RecordedOperation]:
        return [op for op in self._requests if begin_ns <= op.begin_ns <= end_ns]

    def _is_of_old_hold(self, op: RecordedOperation, takeover: Takeover) -> bool:
        """Return whether an operation is about a key that was granted before a failover."""
        return self._granted_ns.get(_key(op), NEVER_COMPLETES) < takeover.fault.inject_ns

    def _asks_stale_leader(self, takeover: Takeover) -> bool:
        fault = takeover.fault
        if not fault.has(Effect.CUTS_LINKS):
            return False
        during = self._between(fault.inject_ns, fault.heal_ns or 0)
        questions = [op for op in during if op.invocation.node == takeover.old_leader]
        news = takeover.changes
        if self._granted_ns:  # a holder must go on renewing until the other side has ended its hold
            questions = [op for op in questions if op.invocation.f not in roles.TAKES and not _is_refused(op)]
            of_others = (op for op in during if op.invocation.node not in fault.nodes_hit(self._nodes))
            news = [op for op in of_others if _shows_end(op) and self._is_of_old_hold(op, takeover)]
        last_asked_ns = {_key(op): op.begin_ns for op in questions}
        return any(op.end_ns <= last_asked_ns.get(_key(op), 0) for op in news)

    def _leads_again(self, takeover: Takeover) -> bool:
        node = takeover.old_leader
        later = (reign for reign in self._reigns if reign.node == node and reign.since_ns > takeover.successor.since_ns)
        return any(not has_restarted(self._history, node, takeover.fault.inject_ns, reign.since_ns) for reign in later)

    def _do_holders_go_on(self, takeover: Takeover) -> bool:
        since_ns = takeover.successor.since_ns
        until_ns = min((reign.since_ns for reign in self._reigns if reign.since_ns > since_ns), default=NEVER_COMPLETES)
        requests = [op for op in self._between(since_ns, until_ns) if self._is_of_old_hold(op, takeover)]
        of_holders = [op for op in requests if op.invocation.f in (*roles.RENEWALS, *roles.ENDS)]
        has_holder = any(op.answer and not _is_refused(op) for op in of_holders)
        has_rival = any(op.answer and op.invocation.f in roles.TAKES for op in requests)
        return has_holder and has_rival and any(map(_is_refused, of_holders))

    def _do_clocks_differ(self, takeover: Takeover) -> bool:
        skews = (fault for fault in self._active_at(takeover.successor.since_ns) if fault.has(Effect.SKEWS_CLOCKS))
        return any(skew.may_hit(takeover.old_leader) != skew.may_hit(takeover.successor.node) for skew in skews)

    def _asks_slow_successor(self, takeover: Takeover) -> bool:
        node, since_ns = takeover.successor
        is_slow = any(fault.has(Effect.SLOWS_DISK) or fault.kind == "packets" for fault in self._active_at(since_ns))
        asked = (op for op in self._between(takeover.fault.inject_ns, since_ns) if op.invocation.node == node)
        return is_slow and any(op.events[-1].time >= since_ns - SEEN_WITHIN_NS for op in asked)

    def _majorities_in_turn(self) -> int:
        """Count the switches between two bare majorities that have each acknowledged a write."""
        served = {op.key for op, writes in awaited_writes_in(self._history) if writes.has_served(self._workload)}
        minority_size = (len(self._nodes) - 1) // 2
        bare = [
            fault
            for fault in self._of_kind("partition")
            if fault.fault in served and len(fault.nodes_hit(self._nodes)) == minority_size
        ]
        return sum(second.inject_ns <= (first.heal_ns or 0) for first, second in pairwise(bare))

    def _catches_up_and_leads(self, growth: FaultWindow) -> bool:
        for absence in filter(_takes_away, self._active_at(growth.inject_ns)):
            back_ns = absence.end_ns or 0
            following = (fault for fault in self._faults if 0 <= fault.inject_ns - back_ns <= INTERRUPTS_WITHIN_NS)
            for interruption in filter(_takes_away, following):
                hit_twice = {*absence.nodes_hit(self._nodes)} & {*interruption.nodes_hit(self._nodes)}
                if any(node in hit_twice and since_ns > interruption.inject_ns for node, since_ns in self._reigns):
                    return True
        return False

    def _is_killed_later(self, nodes: Collection[str], earlier: FaultWindow) -> bool:
        kills = (fault for fault in self._faults if fault.has(Effect.KILLS) and fault.inject_ns > earlier.inject_ns)
        return any(kill.may_hit(node) for kill in kills for node in nodes)

    def _is_interrupted(self, change: FaultWindow) -> bool:
        """Return whether a node was away while the removal was being asked for."""
        return any(
            fault.inject_ns <= (change.active_ns or 0) and change.inject_ns <= (fault.heal_ns or 0)
            for fault in filter(_takes_away, self._faults)
        )


def _takes_away(fault: FaultWindow) -> bool:
    return any(map(fault.has, ABSENCES))


def _has_running_outsider(change: FaultWindow) -> bool:
    evidence = change.params.get("evidence")
    states = evidence.get("states", {}) if isinstance(evidence, dict) else {}
    return bool(change.params.get("runs_on")) and "running" in states.values()


def _key(op: RecordedOperation) -> Any:
    """Return the key of an operation; for a claim, the task that it got."""
    if op.invocation.f == "claim" and op.answer and isinstance(op.answer.value, dict):
        return freeze(op.answer.value.get("task"))
    return freeze(op.invocation.key)


def _is_refused(op: RecordedOperation) -> bool:
    """Return whether the service has told a holder that its hold has ended."""
    if op.answer:
        return isinstance(op.answer.value, dict) and op.answer.value.get("held") is False
    return op.outcome == "fail" and op.events[-1].failure != Failure.NOT_LEADER


def _shows_end(op: RecordedOperation) -> bool:
    """Return whether an answer grants a key, completes a task, or finds that the key of a lease is gone."""
    if op.answer is None:
        return False
    return op.invocation.f in (*roles.TAKES, "complete") or (op.invocation.f == "read" and op.answer.value is None)
