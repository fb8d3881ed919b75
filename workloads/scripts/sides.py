"""Sends the requests of scripts to either side of a fault.

The *old* side is the node that led when the fault began. The *new* side is another node that serves, as far as the
answers show. A wrong guess only wastes a request: no checker knows about sides.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Final, Protocol

from kingslayer.workloads.scripts.clients import Answer, ScriptClient, least_busy
from kingslayer.workloads.scripts.script import Side
from kingslayer.workloads.scripts.times import now_s, until

ROAMERS: Final = 8
"""How many clients go from side to side. A request to a node that is cut off keeps one busy until its timeout."""
PATIENT_ROAMERS: Final = 2
"""These send the requests that may hang for a whole fault, so that no renewal waits behind one."""
EXTRA_CLIENTS: Final = ROAMERS + 4
"""The clients that a run adds for the roamers, and for the actors that get their grants on one side."""


class Placement(Protocol):
    """Knows and changes the node of each worker."""

    def node_of(self, worker: int) -> str:
        """Return the node to which a worker sends its next call."""

    async def redirect(self, worker: int, node: str) -> None:
        """Let an idle worker go on as a new process at this node."""


class Sides:
    """The nodes of both sides.

    Attributes:
        roamers: the clients that send requests to a side, and never get a grant of their own to keep.
        has_successor: another node than the old leader has granted a request that was sent during the fault.
    """

    def __init__(self, nodes: Sequence[str], placement: Placement) -> None:
        self.roamers: Sequence[ScriptClient] = ()
        self.has_successor = False
        self._began_s = 0.0
        self._nodes = nodes
        self._placement = placement
        self._in_turn = itertools.cycle(nodes)
        self._old = nodes[0]
        self._new = nodes[-1]
        self._is_searching = True

    def expect_fault(self, leader: str | None) -> None:
        """Note who leads before a fault. Without a leader, the nodes take their turns, as for the faults."""
        stand_in = next(self._in_turn)
        self._old = leader if leader is not None and leader in self._nodes else stand_in
        self.begin_search()

    def begin_search(self) -> None:
        """Forget which nodes have served so far, as when a fault has begun."""
        self.has_successor = False
        self._began_s = now_s()
        self._try_before(self._nodes[0])

    def note_grant(self, node: str, took_s: float) -> None:
        """Note that a node has granted something to any client of the run."""
        if now_s() - took_s < self._began_s:
            return
        if node != self._old:
            self.has_successor = True
        if self._is_searching:
            self._new = node
            self._is_searching = node == self._old

    def note_answer(self, node: str, answer: Answer) -> None:
        """Look for another node if the new side has not served."""
        if node == self._new and (answer.outcome == "info" or answer.is_undelivered):
            self._try_before(node)

    def node(self, side: Side) -> str:
        """Return the node of a side."""
        return self._old if side == "old" else self._new

    def roamer(self, side: Side, *, is_patient: bool) -> ScriptClient:
        """Return an idle roamer, if possible one that need not connect again."""
        roamers = (self.roamers[:PATIENT_ROAMERS] if is_patient else self.roamers[PATIENT_ROAMERS:]) or self.roamers
        idle = [client for client in roamers if not client.users]
        near = [client for client in idle if self._placement.node_of(client.worker) == self.node(side)]
        return least_busy(near or roamers)

    async def bring(self, client: ScriptClient, side: Side) -> str:
        """Connect a client to a side during its turn, and return the node."""
        await until(lambda: not client.is_calling)  # for a script that was cancelled
        node = self.node(side)
        if self._placement.node_of(client.worker) != node:
            await self._placement.redirect(client.worker, node)
        return node

    def _try_before(self, node: str) -> None:
        """Go backwards through the nodes, because a minority with the leader has the first ones."""
        position = self._nodes.index(node)
        ring = [*self._nodes[position:], *self._nodes[:position]][::-1]
        self._new = next((other for other in ring if other != self._old), self._old)
        self._is_searching = True
