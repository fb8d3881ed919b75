"""Counts the situations of nodes over a store that a history has reached. The counts never change a verdict."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import pairwise

from kingslayer.checkers.every_run.server_ends import EndedEvent
from kingslayer.checkers.evidence.takeovers import Takeover, has_restarted, reigns_in, takeovers_in
from kingslayer.history.effects import Effect
from kingslayer.history.failures import was_held_back
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import ENDED
from kingslayer.promises import store_situations as rows
from kingslayer.units import SECOND_NS


class StoreSituationReader:
    """Reads one history.

    Args:
        stores: the operations that change state; without any, all do.
        takeover_s: 0 for replicas without a leader; None if it is unknown.
    """

    def __init__(
        self, history: History, nodes: Sequence[str], stores: Collection[str], takeover_s: float | None
    ) -> None:
        self._history = history
        self._nodes = nodes
        self._takeover_s = takeover_s
        self._faults = [fault for fault in history.faults if fault.verified and not fault.why_harmless]
        self._reigns = reigns_in(history)
        self._requests = [op for op in history.operations() if not was_held_back(op.events[-1])]
        changes = [op for op in self._requests if op.answer and (not stores or op.invocation.f in stores)]
        self._takeovers = [*takeovers_in(history, nodes, changes)]

    def counts(self) -> dict[str, int]:
        """Return how often each situation was reached. Zeros are left out."""
        deposing = [takeover.fault for takeover in self._takeovers]
        counts = {
            rows.CUT_OFF_LEADER: sum(map(self._asks_cut_off_leader, self._takeovers)),
            rows.LATE_WRITE: sum(fault.kind == "query-pause" for fault in deposing),
            rows.LEADER_WAKES: sum(fault.kind == "pause" for fault in deposing),
            rows.STANDBY_ERROR: sum(map(self._is_one_error_of_standby, self._faults)),
            rows.LEADS_AGAIN: sum(map(self._has_led_before, self._takeovers)),
            rows.FAILED_WRITE: sum(
                _fails_any_query(errors) and following in deposing for errors, following in pairwise(self._faults)
            ),
            rows.TROUBLED_TAKEOVER: sum(map(self._fails_takeover, self._faults)),
            rows.CUT_OFF_MEMBER: sum(map(_leaves_member_reachable, self._faults)),
            rows.STORE_FAILOVER: sum(bool(fault.store.get("hits_leader")) for fault in self._faults),
            rows.STORE_AWAY: sum(map(self._outlasts_all_leases, self._faults)),
            rows.STOPPED_LEADER: sum(fault.has(Effect.SIGNALS) for fault in deposing),
        }
        return {situation.name: count for situation, count in counts.items() if count}

    def _asks_cut_off_leader(self, takeover: Takeover) -> bool:
        fault = takeover.fault
        if not (fault.has(Effect.CUTS_LINKS) and fault.may_affect(takeover.old_leader, Effect.LOSES_SERVICE)):
            return False
        served_ns = takeover.changes[0].end_ns
        questions = (op for op in self._requests if op.invocation.node == takeover.old_leader)
        return any(served_ns < op.begin_ns < (fault.heal_ns or 0) for op in questions)

    def _fails_takeover(self, fault: FaultWindow) -> bool:
        """Return whether a standby's new queries were reset while the leader was dead."""
        if fault.params.get("lost") != "new-queries":
            return False
        kills = (other for other in self._faults if other.kind == "kill")
        return any(fault.inject_ns < kill.inject_ns < (fault.heal_ns or 0) for kill in kills)

    def _is_one_error_of_standby(self, fault: FaultWindow) -> bool:
        leaders = [reign.node for reign in self._reigns if reign.since_ns < fault.inject_ns]
        return bool(fault.params.get("once") and leaders and not fault.may_hit(leaders[-1]))

    def _has_led_before(self, takeover: Takeover) -> bool:
        """Return whether the successor's process has had an earlier term."""
        node, since_ns = takeover.successor
        deposed = [other for other in self._takeovers if other.old_leader == node]
        lost_ns = max((other.fault.inject_ns for other in deposed if other.fault.inject_ns < since_ns), default=None)
        if lost_ns is None or has_restarted(self._history, node, lost_ns, since_ns):
            return False
        exits = (op for op in self._history.non_client_events if (op.f, op.type, op.node) == (ENDED, "ok", node))
        return not any(lost_ns < self._history.value(op, EndedEvent).time_ns < since_ns for op in exits)

    def _outlasts_all_leases(self, fault: FaultWindow) -> bool:
        if self._takeover_s is None or fault.kind != "service-cut" or not all(map(fault.may_hit, self._nodes)):
            return False
        return (fault.heal_ns or 0) - (fault.active_ns or 0) > self._takeover_s * SECOND_NS


def _fails_any_query(fault: FaultWindow) -> bool:
    return fault.kind == "query-reset" and fault.params.get("lost") != "new-queries"


def _leaves_member_reachable(fault: FaultWindow) -> bool:
    """Return whether a partition cuts a member off from its peers, but not from all nodes."""
    spares_nodes = fault.params.get("beside") or fault.params.get("zones") is False
    return bool(fault.kind == "partition" and fault.store and spares_nodes)
