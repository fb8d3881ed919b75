"""Injects, proves and heals an own fault on running nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kingslayer.api.errors import FaultError
from kingslayer.api.fault_nodes import AsyncFaultNode
from kingslayer.api.own_faults import FaultStep, OwnFault
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import LEAVES_DAMAGE, Effect
from kingslayer.history.history import UNPROVEN
from kingslayer.nemesis.combining import Combining
from kingslayer.nemesis.measure import log_sizes, require_running, restart_dead, signal_servers, states, wait_states
from kingslayer.nemesis.own.steps import RETRY_S, StepFailed, call, persistently, takes_result
from kingslayer.platforms.signals import SIGKILL

NO_PROOF: Final = "it has no proof"
MAY_STOP_SERVERS: Final = frozenset(
    {
        Effect.RESTARTS,
        Effect.KILLS,
        Effect.SIGNALS,
        Effect.REPLACES_NODE,
        Effect.DAMAGES_DATA,
        Effect.FAILS_CALLS,
        Effect.FAILS_DISK,
        Effect.LIMITS_MEMORY,
        Effect.LOSES_SERVICE,
    }
)
"""After a fault with one of these effects, the heal starts the servers that are dead."""


class Injection(Combining):
    """One use of an own fault. Each step runs on all of its nodes at once."""

    def __init__(self, fault: OwnFault, cluster: Cluster, names: Sequence[str], *, needs_servers: bool) -> None:
        self._fault = fault
        self._cluster = cluster
        self._names = names
        self._needs_servers = needs_servers
        self._results: dict[str, Any] = {}
        self._unhealed: list[str] = []
        self._end_deadlines_s: dict[str, float] = {}
        self._has_begun = False
        self._why_unproven = "" if fault.proof else NO_PROOF

    async def inject(self) -> dict[str, Any]:
        """Perform the action, and wait for the proof.

        Raises:
            FaultError: the action failed, or the proof did not come true.
        """
        fault = self._fault
        if self._needs_servers:
            await require_running(self._cluster.nodes, self._names)
        self._has_begun = True
        if fault.while_stopped:
            await self._stop(self._names)

        # The sizes tell the checkers which lines of the logs the fault's effects may excuse.
        sizes = await log_sizes(self._cluster, self._names)
        if await self._is_proof_true_already():
            self._why_unproven = "its proof was true before the action, too"

        self._unhealed = [*self._names] if fault.healing else []
        await self._on_each(self._names, self._act, "its action failed")
        if fault.proof:  # before the start, because a server may repair what the action did
            await self._on_each(self._names, self._await_proof, "its proof failed")
        if fault.while_stopped:
            await restart_dead(self._cluster, self._names)

        unproven = {UNPROVEN: self._why_unproven} if self._why_unproven else {}
        leaves_damage = Effect.DAMAGES_DATA in fault.effects and not fault.healing
        return {"nodes": list(self._names)} | sizes | unproven | ({LEAVES_DAMAGE: True} if leaves_damage else {})

    async def verify(self) -> dict[str, Any]:
        """Return the nodes on which the proof has come true."""
        return {} if self._why_unproven else {"proven on": list(self._names)}

    async def heal(self) -> dict[str, Any]:
        """Perform the heal, and start the servers that the fault may have stopped.

        A server that has died although no effect allows that stays dead, as it would under a partition.

        Raises:
            FaultError: the heal failed, or the proof is still true afterwards.
        """
        if not self._has_begun:
            return {}
        fault = self._fault
        if fault.while_stopped:
            await self._stop(self._unhealed)

        dead = await self._stopped_by_fault()
        sizes = await log_sizes(self._cluster, dead) if dead else {}
        try:
            if fault.while_stopped:
                await self._on_each(self._unhealed, self._heal, "its heal failed")
                await self._require_healed(self._names)
            else:
                # The heal may be what lets a dead server start. If it needs the server, it succeeds further down.
                await asyncio.gather(*(self._try_heal(name) for name in dead if name in self._unhealed))
        finally:
            evidence = await restart_dead(self._cluster, dead) if dead else {}

        await self._on_each(self._unhealed, self._heal, "its heal failed")
        if not fault.while_stopped:
            # A proof such as "the server does not answer" stays true while another fault hits that server.
            shared = {name for other in self.neighbours() for name in other.nodes}
            await self._require_healed([name for name in self._names if name not in shared])
        return sizes | evidence

    async def _require_healed(self, names: Sequence[str]) -> None:
        """Wait until the proof is false again. Otherwise the fault goes on, and the server would be blamed for it."""
        proof = self._fault.proof
        # A proof that takes the action's result compares with the earlier state, which a heal need not restore.
        if proof is None or takes_result(proof) or self._why_unproven or not self._fault.healing:
            return
        await self._on_each(names, self._await_end, "its heal had no effect")

    async def _stop(self, names: Collection[str]) -> None:
        await signal_servers(self._cluster.nodes, names, SIGKILL)
        await wait_states(self._cluster.nodes, names, {"dead"}, "the servers did not all die after SIGKILL")

    async def _stopped_by_fault(self) -> list[str]:
        """Return the dead servers that are this fault's to start."""
        if not self._fault.while_stopped and MAY_STOP_SERVERS.isdisjoint(self._fault.effects):
            return []
        kept_down = {name for other in self.neighbours() if other.family.disturbs_servers for name in other.nodes}
        state_by_name = await states(self._cluster.nodes, self._names)
        return [name for name, state in state_by_name.items() if state == "dead" and name not in kept_down]

    async def _is_proof_true_already(self) -> bool:
        """Return whether the proof would also pass if the action did nothing, on any of the nodes."""
        proof = self._fault.proof
        if proof is None or takes_result(proof):  # such a proof compares with the earlier state itself
            return False

        return any(await asyncio.gather(*map(self._is_proof_true, self._names)))

    async def _is_proof_true(self, name: str) -> bool:
        with suppress(StepFailed, TimeoutError):
            await asyncio.wait_for(self._prove(name), self._fault.timeout_s)
            return True
        return False

    async def _await_end(self, name: str) -> None:
        """Wait until the proof is false on a node. A heal may take effect after a delay, as an action may."""
        loop = asyncio.get_running_loop()
        # The nemesis repeats a failed heal, which must not repeat the whole wait.
        deadline_s = self._end_deadlines_s.setdefault(name, loop.time() + self._fault.timeout_s)
        while await self._is_proof_true(name):
            if loop.time() >= deadline_s:
                raise StepFailed(
                    f"its proof is still true {self._fault.timeout_s:g} s later. Correct the heal, or use a proof that "
                    "is true only while the fault lasts."
                )
            await asyncio.sleep(RETRY_S)

    async def _act(self, name: str) -> None:
        attempt = partial(call, self._fault.action, self._node(name))
        self._results[name] = await persistently(attempt, self._fault.timeout_s, is_repeatable=False)

    async def _prove(self, name: str) -> None:
        result = await self._follow_up(self._fault.proof, name)
        if not result:
            raise StepFailed(f"it returned {result!r}")

    async def _await_proof(self, name: str) -> None:
        await persistently(partial(self._prove, name), self._fault.timeout_s)

    async def _heal(self, name: str) -> None:
        await persistently(partial(self._follow_up, self._fault.healing, name), self._fault.timeout_s)
        self._unhealed.remove(name)

    async def _try_heal(self, name: str) -> None:
        with suppress(StepFailed, TimeoutError):
            await asyncio.wait_for(self._follow_up(self._fault.healing, name), self._fault.timeout_s)
            self._unhealed.remove(name)

    async def _follow_up(self, step: FaultStep | None, name: str) -> Any:
        """Call the proof or the heal once."""
        assert step is not None
        more = [self._results.get(name)] if takes_result(step) else []
        return await call(step, self._node(name), *more)

    def _node(self, name: str) -> AsyncFaultNode:
        return AsyncFaultNode(self._cluster, name, self._fault.timeout_s)

    async def _on_each(self, names: Sequence[str], work: Callable[[str], Awaitable[None]], what: str) -> None:
        """Do some work for all nodes at once, wait for all, and raise FaultError for the first that failed."""
        names = [*names]
        outcomes = await asyncio.gather(*map(work, names), return_exceptions=True)
        for name, outcome in zip(names, outcomes, strict=True):
            if isinstance(outcome, StepFailed):
                raise FaultError(f"{what} on {name}: {outcome}", f"the fault is defined at {self._fault.source}")
            if isinstance(outcome, BaseException):
                raise outcome
