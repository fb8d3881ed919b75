"""Lets the usual load follow need. The plan says how much load a run has, and waiting longer buys no more of it.

A run waits for its scripts between two faults, and for the cluster to accept a change of members. Clients that only
look for the leader wait throughout. The load then falls to probes. It is full again for a while after each *edge*: a
step of a fault, the start of a server, or a new leader.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from kingslayer.history.effects import Effect
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.follow import Gates

AFTER_EDGE_S: Final = 1.5
"""How long the load is full after an edge."""
BEFORE_FAULT_S: Final = 0.3
"""How long it is full before a fault, so that requests are under way when that strikes."""
PROBES: Final = 1 / 8
"""The share of the rate that goes on in a wait."""
PROBE_RATE_MIN: Final = 5.0


class Need:
    """Says when the usual load rests.

    Args:
        changes: returns a count that rises whenever a server starts, or another node leads.

    Attributes:
        waits_from_s: from this time, the clients only wait, until the next fault is near.
    """

    def __init__(self, gates: Gates, changes: Callable[[], int]) -> None:
        self.waits_from_s = math.inf
        self._gates = gates
        self._changes = changes
        self._edges = 0
        self._edge_s = 0.0

    def is_resting(self, now_s: float) -> bool:
        """Return whether probes suffice now."""
        edges = self._gates.edges + self._changes()
        if edges != self._edges:
            self._edges = edges
            self._edge_s = now_s
        if now_s < self._edge_s + AFTER_EDGE_S:
            return False
        if now_s >= self.waits_from_s:
            return True
        under_way = self._gates.under_way.values()
        return bool(under_way) and all(Effect.REPLACES_NODE in FAMILIES[kind].effects for kind in under_way)


def probe_rate(rate: float, *, only_probes: bool = False) -> float:
    """Return the rate to which a load falls while it rests. Clients that only probe have no holds to renew."""
    share = 0 if only_probes else PROBES
    return min(rate, max(PROBE_RATE_MIN, share * rate))
