"""The faults of a history by their recorded effects, and the one meaning of "under a fault"."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.op import FINAL, RUN
from kingslayer.history.verdict import Premise

RECOVERY_NS: Final = 2_000_000_000
"""A cluster may still react to a fault this long after its heal. It is the default rest between two faults."""

CLOCK: Final = "clock"
CRASH: Final = "crash"
KILL: Final = "kill"
PARTITION: Final = "partition"
PAUSE: Final = "pause"
POWER: Final = "power"
RESTART: Final = "restart"
FAILOVER: Final = "failover"
SERVICE_CUT: Final = "service-cut"
SERVICE_KILL: Final = "service-kill"

_OF_EFFECTS: Final = {Effect.PAUSES: PAUSE, Effect.CUTS_LINKS: PARTITION}
_OF_FAILPOINTS: Final = {"kill": KILL, "power": POWER, "tear": POWER}
_DEPOSING: Final = (Effect.RESTARTS, Effect.PAUSES, Effect.CUTS_LINKS, Effect.CHANGES_NAMES, Effect.HOLDS_THREADS)


class TimedFault(NamedTuple):
    """A fault that may have had an effect between two times.

    Attributes:
        occasions: the words that mean it after `under`: its family, and the names of what it did.
        spares_nodes: some nodes may have gone on while it was active.
    """

    window: FaultWindow
    begin_ns: int
    end_ns: int
    occasions: frozenset[str]
    spares_nodes: bool

    @property
    def restarts(self) -> bool:
        """Whether a server or its database has started again from what it had stored."""
        return self.window.has(Effect.RESTARTS)

    @property
    def stops_all(self) -> bool:
        """Whether no server ran while it was active."""
        return not self.spares_nodes and (RESTART in self.occasions or PAUSE in self.occasions)


class Timeline:
    """The faults of a history, in the order of their injection. Those that did nothing to a server are left out."""

    def __init__(self, history: History) -> None:
        node_count = _node_count(history)
        windows = filter(_may_have_struck, history.faults_and_restarts)
        self.faults = [_timed(window, node_count) for window in windows]

    def before(self, time_ns: int) -> list[TimedFault]:
        """Return the faults that had begun by a time."""
        return [fault for fault in self.faults if fault.begin_ns <= time_ns]

    def between(self, made_ns: int, seen_ns: int) -> list[TimedFault]:
        """Return the faults that may have changed a state between the request that made it and an answer about it.

        A fault that has just been healed counts, too: a deposed leader may still accept a write, and lose it. If the
        fault stopped all nodes, there is no such leader. It then counts only if no other fault does.
        """
        recent = [fault for fault in self.before(seen_ns) if made_ns - RECOVERY_NS <= fault.end_ns]
        if all(fault.end_ns < made_ns for fault in recent):
            return recent
        return [fault for fault in recent if made_ns <= fault.end_ns or not fault.stops_all]

    def within(self, premise: Premise) -> list[TimedFault]:
        """Return the faults that may have broken a premise."""
        faults = self.between(premise.made_ns, premise.seen_ns)
        return [fault for fault in faults if fault.window.fault not in premise.despite]

    def skews_that_delay_nothing(self, changed_ns: int, elections_ns: Collection[int]) -> tuple[int, ...]:
        """Return the wrong clocks that, once healed, cannot delay a timer which no request has set since a time.

        A deadline is too late only if it was taken from a clock that was ahead. A restart or an election during the
        skew may take each deadline anew, and from the clock of another node.
        """
        numbers = []
        for skew in self.faults:
            params = skew.window.params
            if CLOCK not in skew.occasions or params.get("shape") != "offset" or skew.restarts:
                continue
            others = [fault for fault in self.between(skew.begin_ns, skew.end_ns) if fault is not skew]
            has_election = any(skew.begin_ns <= time_ns <= skew.end_ns + RECOVERY_NS for time_ns in elections_ns)
            was_ahead_in_time = params.get("offset_ms", 1) > 0 and skew.begin_ns <= changed_ns
            if not (others or has_election or was_ahead_in_time):
                numbers.append(skew.window.fault)
        return tuple(numbers)

    def skewed_since_ns(self, made_ns: int) -> int:
        """Return from when on a timer that began at a time has met a wrong clock; NEVER_COMPLETES if it met none."""
        skews = (fault for fault in self.faults if CLOCK in fault.occasions and made_ns <= fault.end_ns)
        return min((fault.begin_ns for fault in skews), default=NEVER_COMPLETES)


def _may_have_struck(window: FaultWindow) -> bool:
    # A failpoint in a server's start needs a restart, even if the server does not reach it.
    is_harmless = bool(window.why_harmless) and window.params.get("during") != "start"
    return window.kind not in OF_LOAD and not is_harmless


def _node_count(history: History) -> int | None:
    """Return the size of the cluster, which the last phase of a run records."""
    for op in history.non_client_events:
        if (op.process, op.f, op.type) == (RUN, FINAL, "invoke") and isinstance(op.value, dict):
            return op.value.get("nodes")
    return None


def _timed(window: FaultWindow, node_count: int | None) -> TimedFault:
    nodes = window.params.get("nodes")
    names_all = window.params.get("target") == "all" or (isinstance(nodes, list | tuple) and len(nodes) == node_count)
    stops_servers = window.has(Effect.KILLS) or window.has(Effect.PAUSES) or window.has(Effect.SIGNALS)
    spares_nodes = node_count != 1 and not (names_all and stops_servers)

    end_ns = NEVER_COMPLETES if window.end_ns is None else window.end_ns
    return TimedFault(window, window.inject_ns, end_ns, _occasions(window, spares_nodes=spares_nodes), spares_nodes)


def _occasions(window: FaultWindow, *, spares_nodes: bool) -> frozenset[str]:
    """Return a fault's family, and the names of what it has done to the servers themselves."""
    occasions = set(window.names)
    # A fault that also divides the nodes is more than the loss of a database.
    hits_database = window.has(Effect.LOSES_SERVICE) and not window.links("unheard")
    if window.has(Effect.RESTARTS) and "services" not in window.params:
        occasions.add(RESTART)
        is_graceful = window.has(Effect.SIGNALS) or window.kind == "rolling-restart"
        if not is_graceful:
            occasions.add(CRASH)
    if not hits_database:
        occasions.update(name for effect, name in _OF_EFFECTS.items() if window.has(effect))

    if window.has(Effect.SKEWS_CLOCKS):
        occasions.add(CLOCK)
    elif window.healed.get("has_successor") or (spares_nodes and not hits_database and _may_depose_leader(window)):
        occasions.add(FAILOVER)

    hits = window.params.get("hits")
    for hit in hits.values() if isinstance(hits, Mapping) else ():
        if isinstance(hit, Mapping) and hit.get("action") in _OF_FAILPOINTS:
            occasions.add(_OF_FAILPOINTS[hit["action"]])
    return frozenset(occasions)


def _may_depose_leader(window: FaultWindow) -> bool:
    is_handover = window.kind == "admin" and window.params.get("action") == "move-leader"
    return is_handover or window.kind == "packets" or any(map(window.has, _DEPOSING))
