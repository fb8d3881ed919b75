"""Decides which requests a leader gets during a fault; see `protocols.Steering`.

To the checkers, a request that waits here is that of a slow client: it is recorded when it is sent. A run with
scripts is not steered, because scripts choose their own moments.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Sequence
from enum import Enum, auto
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.generator.base import Context, Wait
from kingslayer.history.op import Call
from kingslayer.primitives import roles
from kingslayer.units import SECOND_NS

PREPARE_S: Final = 1.0
"""How long clients warm keys, or collect requests, before the fault."""
DRAIN_S: Final = 0.2
"""The time that open requests get to end."""
POLL_NS: Final = SECOND_NS // 50
READ_PAUSE_NS: Final = SECOND_NS // 10
KEYS: Final = 6
"""How many of the keys that were written last are read. The usual load goes on with these after the takeover."""
PATIENT_CLIENTS: Final = 3
"""These wait for the old leader's late answers. The other clients must be free to ask its successor."""
_COMPETING: Final = (*roles.CONTESTED_TAKES, "cas")

Action = Call | Wait | None


class _Mode(Enum):
    ONLY_READS = auto()
    COLLECTS_CHANGES = auto()
    NOTHING = auto()
    ONLY_CHANGES = auto()


class RequestSteering:
    """Stands between a workload's generator and its clients.

    Args:
        node_of: returns the node to which a worker sends its next call.
        may_have_successor: returns whether another node than these leads.
        stores: the workload's operations that change state.
        has_registers: only the clients of registers keep no state, so that further reads do not confuse them.
    """

    def __init__(
        self,
        node_of: Callable[[int], str],
        may_have_successor: Callable[[Sequence[str]], bool],
        stores: Sequence[str],
        *,
        has_registers: bool,
    ) -> None:
        self._node_of = node_of
        self._may_have_successor = may_have_successor
        self._stores = stores
        self._has_registers = has_registers
        self._mode: _Mode | None = None
        self._nodes: Sequence[str] = ()
        self._competing: set[str] = set()
        self._written: dict[Any, None] = {}
        self._next_read_ns: dict[int, int] = {}
        self._held: dict[int, Call] = {}
        self._patient: set[int] = set()
        self._patience_s = 0.0

    async def only_read(self, nodes: Sequence[str]) -> None:
        """See Steering. A write that hangs on a cut-off node may block all reads of its key there."""
        if self._written:
            self._keys = itertools.cycle([*self._written])
            self._nodes = nodes
            self._mode = _Mode.ONLY_READS
            await asyncio.sleep(PREPARE_S)

    async def hold_changes(self, nodes: Sequence[str]) -> None:
        """See Steering. Meanwhile tasks queue up and locks become free, so that the held requests will write."""
        self._nodes = nodes
        self._mode = _Mode.COLLECTS_CHANGES
        await asyncio.sleep(PREPARE_S)
        self._mode = _Mode.NOTHING
        await asyncio.sleep(DRAIN_S)

    def send_changes(self, patience_s: float) -> None:
        """See Steering."""
        self._mode = _Mode.ONLY_CHANGES
        self._patience_s = patience_s

    def release(self) -> None:
        """See Steering."""
        self._mode = None

    def note_success(self, call: Call) -> None:
        """Learn which requests compete, and which keys are in use."""
        if call.f in _COMPETING:
            self._competing.add(call.f)
        if self._has_registers and call.f in self._stores:
            self._written.pop(call.key, None)
            self._written[call.key] = None
            if len(self._written) > KEYS:
                del self._written[next(iter(self._written))]

    def next(self, context: Context, draw: Callable[[Context], Action]) -> Action:
        """Return a worker's next action. `draw` gives that of the usual load."""
        worker = context.worker
        if self._mode is _Mode.ONLY_READS and worker not in self._held:
            return self._next_while_quiet(context, draw)

        self._patient.discard(worker)
        action = self._held.pop(worker, None) or draw(context)
        if self._mode is None or type(action) is not Call or self._node_of(worker) not in self._nodes:
            return action

        competes = action.f in (self._competing or self._stores)
        if self._mode is _Mode.COLLECTS_CHANGES and not competes:
            return action
        if self._mode is _Mode.ONLY_CHANGES and competes and len(self._patient) < PATIENT_CLIENTS:
            self._patient.add(worker)
            return replace(action, lasts_s=max(action.lasts_s, self._patience_s))
        self._held[worker] = action
        return Wait(context.time_ns + POLL_NS)

    def _next_while_quiet(self, context: Context, draw: Callable[[Context], Action]) -> Action:
        worker = context.worker
        if self._node_of(worker) not in self._nodes:
            # Until the takeover, a standby may forward its writes to the old leader.
            return draw(context) if self._may_have_successor(self._nodes) else Wait(context.time_ns + POLL_NS)

        due_ns = self._next_read_ns.get(worker, 0)
        if context.time_ns < due_ns:
            return Wait(due_ns)
        self._next_read_ns[worker] = context.time_ns + READ_PAUSE_NS
        return Call("read", next(self._keys))
