"""Reads from a history who led when, and which changes of leader were failovers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow, History, RecordedOperation
from kingslayer.history.op import GUESS, STATUS

SEEN_WITHIN_NS: Final = 300_000_000
"""A new leader seen this soon after a fault ends still counts as its effect, since status polls lag."""
ABSENCES: Final = (Effect.CUTS_LINKS, Effect.PAUSES, Effect.KILLS, Effect.SIGNALS)


class Reign(NamedTuple):
    """A node, and when it was first seen to lead in place of another one."""

    node: str
    since_ns: int


class Takeover(NamedTuple):
    """A failover: a successor served while a fault kept the old leader away."""

    old_leader: str
    successor: Reign
    fault: FaultWindow
    changes: Sequence[RecordedOperation]
    """The changes that the other nodes acknowledged during the fault."""


def reigns_in(history: History) -> list[Reign]:
    """Return the leaders in their order, by their statuses or by the harness's guess.

    A node that wins another term is no new leader. Neither is a deposed leader that still reports its old role.
    """
    last_status: dict[object, tuple[object, object]] = {}
    reigns: list[Reign] = []
    for op in history.non_client_events:
        value = op.value if isinstance(op.value, dict) else {}
        if op.f == GUESS:
            reigns = reigns or [Reign("", 0)]  # the first guess is not recorded
            reigns.append(Reign(op.node or "", op.time))
        elif (op.f, op.type) == (STATUS, "ok"):
            status = value.get("role"), value.get("term")
            newly_claims_to_lead = value.get("role") == "leader" and last_status.get(op.node) != status
            if newly_claims_to_lead and not (reigns and reigns[-1].node == op.node):
                reigns.append(Reign(op.node or "", op.time))
            last_status[op.node] = status
    return reigns


def has_restarted(history: History, node: str, begin_ns: int, end_ns: int) -> bool:
    """Return whether a fault that began in a period may have restarted a node."""
    faults = (fault for fault in history.faults_and_restarts if fault.kind != "clock")
    restarts = (fault for fault in faults if fault.has(Effect.RESTARTS))
    return any(fault.may_hit(node) and begin_ns <= fault.inject_ns <= end_ns for fault in restarts)


def takeovers_in(history: History, nodes: Sequence[str], changes: Sequence[RecordedOperation]) -> Iterator[Takeover]:
    """Yield the failovers. `changes` are the acknowledged operations that need a leader.

    A successor that has just restarted does not count: a cluster that never fails over also elects at its start.
    """
    absences = [fault for fault in history.faults if fault.verified and any(map(fault.has, ABSENCES))]
    reigns = reigns_in(history)
    if absences and reigns and not reigns[0].node:
        serving = {op.invocation.node or "" for op in changes if op.end_ns < absences[0].inject_ns}
        if len(serving) == 1:
            reigns[0] = Reign(serving.pop(), 0)

    for old, new in pairwise(reigns):
        for fault in absences:
            heal_ns = fault.heal_ns or 0
            if not fault.inject_ns <= new.since_ns <= heal_ns + SEEN_WITHIN_NS:
                continue
            away = fault.nodes_hit(nodes)
            is_replaced = old.node in away and new.node not in away
            if not is_replaced or has_restarted(history, new.node, fault.inject_ns - SEEN_WITHIN_NS, new.since_ns):
                continue

            during = (op for op in changes if (fault.active_ns or 0) <= op.begin_ns and op.end_ns <= heal_ns)
            if served := [op for op in during if op.invocation.node not in away]:
                yield Takeover(old.node, new, fault, served)
                break
