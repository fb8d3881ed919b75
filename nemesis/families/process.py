"""Process: servers are asked to stop, get signals, crash repeatedly, run only part of the time, or lack memory.

The actions use signals and rlimits, because containers and rootless namespaces may not change cgroups. If a slowed
server restarts, the new process is slowed too. "memory" lowers RLIMIT_DATA to what the server uses at that moment. etcd
may then crash, ZooKeeper loses threads, Redis keeps working for a while, and a Python server may accept no more
connections. The heal records whether the server survived, and starts it if it is dead. A server that got a signal is
killed first, because it may still be stopping.

The fault is verified by the server's exit ("stop"), its death and start ("restarts"), a signal that is no longer
pending ("signal"), the states of all threads ("burst", "slow"), or by reading the limit back ("memory").
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from typing import Any, Final, Literal

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import (
    FaultLost,
    every,
    log_sizes,
    require_running,
    restart_dead,
    signal_servers,
    states,
    until,
    wait_states,
)
from kingslayer.nemesis.targets import TargetParams, pick
from kingslayer.platforms.signals import SIGKILL, Signals

Action = Literal["stop", "signal", "burst", "slow", "restarts", "memory"]
ACTIONS: Final[tuple[Action, ...]] = ("stop", "signal", "burst", "slow", "restarts", "memory")

NEEDS: Final[Mapping[Action, tuple[str, ...]]] = {
    "stop": (),
    "signal": ("signal",),
    "burst": ("period_s", "share"),
    "slow": ("period_s", "share"),
    "restarts": ("period_s",),
    "memory": (),
}
"""The parameters that each action takes."""
EFFECTS: Final[Mapping[Action, tuple[Effect, ...]]] = {
    "stop": (Effect.RESTARTS, Effect.SIGNALS),
    "signal": (Effect.RESTARTS, Effect.SIGNALS),
    "burst": (Effect.PAUSES,),
    "slow": (),  # its stops are too short to count as pauses
    "restarts": (Effect.RESTARTS,),
    "memory": (Effect.RESTARTS, Effect.LIMITS_MEMORY),
}
CHOSEN_SIGNALS: Final = ("SIGINT", "SIGHUP", "SIGQUIT")
OWN_SIGNALS: Final = ("SIGSTOP", "SIGCONT", "SIGKILL", "SIGTRAP")
"""The signals that this fault must not send, because `pause`, `kill` and the node agent's tracer use them."""

SLACK_BYTES: Final = 64 << 20
"""The allowed gap between a server's memory use and its limit. It may free memory after the limit is set."""

STOP_POLLS: Final = 1000
"""The number of polls (20 s) to wait for a graceful shutdown. A Redis master waits 10 s for its replicas."""

STOP_REQUESTS: Final = 5
"""The maximum number of SIGTERMs to send. Redis refuses to stop while it writes its first file after a resync."""


class ProcessParams(TargetParams, frozen=True, kw_only=True):
    """Servers get signals, are slowed down, crash repeatedly, or run out of memory."""

    action: Action
    """What happens to the server.

    - `stop`: it gets SIGTERM, repeated every 4 s because Redis may refuse it during a resync, and has 20 s to exit.
    - `signal`: it gets `signal`.
    - `burst`: it is paused for `share` of every `period_s`, which can be long enough to trigger an election.
    - `slow`: the same, but the pauses are so short that it only seems slow.
    - `restarts`: it is killed and started once in each `period_s`.
    - `memory`: it cannot allocate any more memory.
    """
    signal: str = ""
    """The name of a signal that `pause`, `kill` and the node's agent do not use.

    Random schedules use SIGINT, SIGHUP or SIGQUIT.
    """
    period_s: float = 0.0
    """The length of a cycle of `burst`, `slow` and `restarts`."""
    share: float = 0.0
    """The fraction of each cycle for which the server is stopped; above 0, and at most 0.95."""

    def __post_init__(self) -> None:
        super().__post_init__()
        needs = NEEDS[self.action]
        if {name for name in ("signal", "period_s", "share") if getattr(self, name)} != set(needs):
            what = (
                f"a non-zero {' and '.join(needs)}, and no parameters of other actions"
                if needs
                else "none of signal, period_s and share"
            )
            raise ValueError(f"the action {self.action} takes {what}")

        if self.signal and (self.signal in OWN_SIGNALS or self.signal not in Signals.__members__):
            raise ValueError(
                f"cannot send {self.signal}: `signal` must be the name of a signal other than "
                f"{', '.join(OWN_SIGNALS)}, which are reserved for other faults"
            )
        if self.period_s and not 0.02 <= self.period_s <= 1.5:
            raise ValueError("period_s must be between 0.02 and 1.5")
        if self.share and not 0 < self.share <= 0.95:
            raise ValueError("`share` must be more than 0 and at most 0.95")


def choose(random: Random, nodes: Sequence[str]) -> ProcessParams:
    """Choose random target nodes and a process action, with its signal or timing.

    "burst" and "slow" differ only in their period: a burst's stops can outlast an election timeout, while those of
    "slow" act like a weak CPU.
    """
    target, chosen, otherwise = pick(random, nodes)
    action: Action = random.choice(ACTIONS)
    values: dict[str, Any] = {}
    if action == "signal":
        values["signal"] = random.choice(CHOSEN_SIGNALS)
    if action in ("burst", "slow"):
        values["share"] = round(random.uniform(0.3, 0.8), 2)
    if action in ("burst", "restarts"):
        values["period_s"] = round(random.uniform(0.4, 1.5), 2)
    if action == "slow":
        values["period_s"] = round(random.uniform(0.02, 0.1), 3)
    return ProcessParams(target, chosen, otherwise, action=action, **values)


class ProcessFault:
    """A fault that stops, signals, throttles, crash-loops or memory-limits running servers until the heal."""

    def __init__(self, cluster: Cluster, params: ProcessParams) -> None:
        self._cluster = cluster
        self._nodes = cluster.nodes
        self._params = params
        self._targets = params.nodes
        self._rounds: dict[str, int] = {}
        self._crash_loops: list[asyncio.Task[None]] = []

    async def inject(self) -> dict[str, Any]:
        """Start the action on all target servers."""
        params = self._params
        nodes = self._nodes
        await require_running(nodes, self._targets)
        sizes = await self._log_sizes(self._targets)
        if params.action == "restarts":
            self._rounds = dict.fromkeys(self._targets, 0)
            self._crash_loops = [asyncio.create_task(self._crash_and_start(name)) for name in self._targets]
        elif params.action == "memory":
            await every((nodes[name].memory.limit() for name in self._targets), "could not limit the servers' memory")
        elif params.share:  # "burst" or "slow"
            await every(
                (nodes[name].cpu.throttle(params.period_s, params.share) for name in self._targets), params.action
            )
        else:
            await signal_servers(nodes, self._targets, Signals[params.signal or "SIGTERM"])
        return {"nodes": list(self._targets), "effects": EFFECTS[params.action]} | sizes

    async def verify(self) -> dict[str, Any]:
        """Check that the action took effect, and return the evidence.

        For "stop", the server must have exited. For "signal", the signal must be delivered. For "burst", "slow" and
        "restarts", each server must complete one cycle. For "memory", the limit must be set, but the server need not
        crash.
        """
        action = self._params.action
        if action == "stop":
            return {"states": await self._wait_until_stopped()}
        if action == "signal":
            evidence = await self._wait(self._undelivered, "the signal was not delivered")
            return evidence | {"states": await states(self._nodes, self._targets)}
        if action == "memory":
            evidence = await self._wait(self._unlimited, "the memory limit did not take effect")
            return evidence | {"states": await states(self._nodes, self._targets)}
        evidence = await self._wait(self._without_cycle, f"the action {action} did not complete a cycle on every node")
        return evidence | {"rounds": await self._cycle_counts()}

    async def heal(self) -> dict[str, Any]:
        """End the action, and start the servers that are dead.

        A graceful end takes seconds, so a server that got a signal might still end after the heal. Those servers are
        killed first.
        """
        for crash_loop in self._crash_loops:
            crash_loop.cancel()
        loop_results = await asyncio.gather(*self._crash_loops, return_exceptions=True)
        errors = [result for result in loop_results if isinstance(result, Exception)]
        rounds = await self._cycle_counts()
        is_throttled = self._params.share
        if is_throttled:
            await every(
                (self._nodes[name].cpu.throttle(0, 0) for name in self._targets), "could not end the CPU throttling"
            )

        if self._params.action in ("stop", "signal"):
            await signal_servers(self._nodes, self._targets, SIGKILL)
            await wait_states(self._nodes, self._targets, {"dead"}, "not dead")
        if self._params.action == "memory":
            await every(
                (self._nodes[name].memory.unlimit() for name in self._targets), "could not remove the memory limit"
            )

        states_before = await states(self._nodes, self._targets)
        # Recording a log's size ends the part in which panics are excused. Do that only for dead servers, because
        # a server that has survived a memory limit may still crash from it at any later time.
        evidence = await self._log_sizes([name for name in self._targets if states_before[name] == "dead"])
        evidence |= await restart_dead(self._cluster, self._targets)
        self._crash_loops = []
        if errors:
            raise FaultLost(f"the crash loop ended early: {errors[0]}", "look at these nodes' logs") from errors[0]

        if self._params.action == "memory":
            evidence["became"] = states_before
        if rounds:
            evidence["rounds"] = rounds
        return evidence

    async def _log_sizes(self, names: Sequence[str]) -> dict[str, Any]:
        """Return the log sizes if the action may make a correct server panic, so that checkers can excuse that."""
        return await log_sizes(self._cluster, names) if self._params.action in ("stop", "signal", "memory") else {}

    async def _wait(self, find_mismatches: Callable[[], Awaitable[list[str]]], what: str) -> dict[str, Any]:
        """Poll until `find_mismatches` reports no problem, and return the number of polls as evidence."""
        hint = "the machine may be overloaded; look at these nodes' logs"
        return {"looks": await until(find_mismatches, what, hint, polls_max=STOP_POLLS)}

    async def _undelivered(self) -> list[str]:
        """Return a message for each node on which the signal is still pending."""
        number = Signals[self._params.signal]
        waiting = await asyncio.gather(*(self._nodes[name].cpu.pending(number) for name in self._targets))
        return [
            f"{number.name} is still pending on {name}"
            for name, is_pending in zip(self._targets, waiting, strict=True)
            if is_pending
        ]

    async def _unlimited(self) -> list[str]:
        """Return an error message for each process whose memory could still grow by more than SLACK_BYTES."""
        usages = await asyncio.gather(*(self._nodes[name].memory.usage() for name in self._targets))
        return [
            f"a process of {name} uses {use.used_bytes} bytes, and its limit is {use.limit_bytes or 'none'}"
            for name, processes in zip(self._targets, usages, strict=True)
            for use in processes
            if use.limit_bytes is None or use.limit_bytes > use.used_bytes + SLACK_BYTES
        ]

    async def _wait_until_stopped(self) -> dict[str, str]:
        """Wait until the servers are dead, and ask them to stop again from time to time."""
        polls = STOP_POLLS // STOP_REQUESTS
        for _ in range(STOP_REQUESTS - 1):
            with contextlib.suppress(FaultError):
                return await wait_states(self._nodes, self._targets, {"dead"}, "not stopped", polls_max=polls)
            await signal_servers(self._nodes, self._targets, signal.SIGTERM)
        return await wait_states(self._nodes, self._targets, {"dead"}, "not stopped", polls_max=polls)

    async def _without_cycle(self) -> list[str]:
        """Return a message for each node without a complete cycle. If a crash loop has failed, raise its error."""
        for crash_loop in self._crash_loops:
            if crash_loop.done():
                crash_loop.result()
        return [
            f"{name} has not completed one yet" for name, count in (await self._cycle_counts()).items() if not count
        ]

    async def _cycle_counts(self) -> dict[str, int]:
        """Return by node the completed cycles of throttling (which has a `share`) or of restarts; otherwise nothing."""
        if self._params.share:
            counts = await asyncio.gather(*(self._nodes[name].cpu.stops() for name in self._targets))
            return dict(zip(self._targets, counts, strict=True))
        return dict(self._rounds)

    async def _crash_and_start(self, name: str) -> None:
        """Kill and restart a server once per period until cancelled, and count the completed cycles."""
        node = self._nodes[name]
        half_s = self._params.period_s / 2
        while True:
            await node.signal(SIGKILL)
            await wait_states(self._nodes, [name], {"dead"}, "not dead")
            await asyncio.sleep(half_s)
            # A heal must not cancel a start half-way: it would start a second server.
            start = asyncio.ensure_future(self._cluster.restart(name))
            try:
                await asyncio.shield(start)
            except asyncio.CancelledError:
                with contextlib.suppress(Exception):
                    await start
                raise
            self._rounds[name] += 1
            await asyncio.sleep(half_s)


FAMILY = Family(
    name="process",
    summary="signals, slows or starves servers: stop, signal, burst, slow, restarts, memory",
    params=ProcessParams,
    choose=choose,
    build=ProcessFault,
    effects=(Effect.RESTARTS, Effect.PAUSES, Effect.SIGNALS, Effect.LIMITS_MEMORY),
    resources=("servers",),
    uses=("cpu", "memory"),
)
