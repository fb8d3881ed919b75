"""Waits until nodes serve again after a heal, and diagnoses the nodes that do not.

A server may exit on purpose, and expect to be restarted. So the harness starts dead servers here, as a
supervisor would. The checker checkers/every_run/recovery.py decides from the recorded events.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from functools import partial
from typing import Any, Final, TypeVar

import msgspec

from kingslayer.api.errors import HarnessError, describe
from kingslayer.api.protocols import Node
from kingslayer.checkers.every_run.recovery import Silence
from kingslayer.clusters.backends.agent_connection import AgentGone
from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.clusters.backends.simulated.loop import SimulatedLoop
from kingslayer.harness.cluster.cluster import NOT_READY, Cluster
from kingslayer.harness.cluster.judging.alarms import last_lines
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.signals.hooks import LIMITS_S, is_users
from kingslayer.history.op import READY
from kingslayer.options.config import RunConfig
from kingslayer.platforms import load_average

T = TypeVar("T")
Ask = Callable[[], Awaitable[str]]
"""Probes a node once. Returns the reason for a failure, or "" if the node serves."""

POLL_S: Final = 0.05
RESTART_POLL_S: Final = 0.1
ASK_S: Final = 2.0
"""The timeout for each diagnostic query about an unresponsive node: its state, its log, its membership."""

START_AGAIN_S: Final = 1.0
START_AGAIN_MAX_S: Final = 8.0
"""The longest pause before a dead server is restarted. The pause doubles with each restart until it reaches this."""

WITHOUT_LOAD_S: Final = 15.0
"""A node that was silent under load gets at least this long without clients, because it may only have trailed them."""

TELL_S: Final = 5.0
"""After this long, the user is told which nodes the run waits for. A normal recovery prints nothing."""
TASKS_MAX: Final = 3.0
"""The load average per CPU above which the machine counts as overloaded, and timeouts grow in proportion."""

LONGER_MAX: Final = 3.0
"""The largest factor by which overload extends a wait."""

SLOW_WRITE_S: Final = 1.0
"""A machine that needs longer to start a shell and flush 100 kB has a slow CPU or a slow disk."""

LOG_BYTES: Final = 8000
"""How much of a log's end is read for its last lines. Stack frames, which are dropped, may fill most of it."""
NO_COMMAND: Final = 127
"""The exit code of a shell that does not know a command."""

_WRITE: Final = "head -c 100000 /dev/zero > .write-test && sync .write-test; done=$?; rm -f .write-test; exit $done"


def load() -> float:
    """Return the one-minute load average per CPU."""
    if isinstance(asyncio.get_running_loop(), SimulatedLoop):
        return 0.0  # load does not affect virtual time, and a seed must replay on any machine
    return load_average() / (os.cpu_count() or 1)


def slowdown() -> float:
    """Return the factor by which to extend timeouts: 1 normally, and up to LONGER_MAX on an overloaded machine."""
    return min(LONGER_MAX, max(1.0, load() / TASKS_MAX))


class NodeClock:
    """For how long a run has asked one node in vain, with no fault in between. Time counts less under overload.

    Attributes:
        counted_s: the time that counts against the node.
    """

    def __init__(self) -> None:
        self.counted_s = 0.0
        self._elapsed_s = 0.0
        self._bound_min_s = 0.0

    def extend(self, extra_s: float) -> None:
        """Give the node at least this much more time, even if it has used up a bound."""
        self._bound_min_s = self.counted_s + extra_s

    def advance(self, elapsed_s: float, usual_max_s: float) -> None:
        """Count the time since the last look. What exceeds `usual_max_s` was a stall of the harness."""
        self._elapsed_s += elapsed_s
        self.counted_s += min(elapsed_s, usual_max_s) / max(1.0, load() / TASKS_MAX)

    def has_run_out(self, bound_s: float) -> bool:
        """Return whether the bound is reached, or the machine is too busy to wait for it."""
        bound_s = max(bound_s, self._bound_min_s)
        return self.counted_s >= bound_s or self._elapsed_s >= LONGER_MAX * bound_s

    def overload(self, bound_s: float) -> str:
        """Return why the clock has run out before the bound; "" if it has not."""
        is_early = self.has_run_out(bound_s) and self.counted_s < max(bound_s, self._bound_min_s)
        return f"it has {load():.0f} runnable tasks per CPU" if is_early else ""


def is_virtual(config: RunConfig) -> bool:
    """Return whether a run uses virtual time. Such a run does not adapt to the machine's speed.

    That is a simulation, or an `--exact` run, whose real servers run in an emulated VM.
    """
    return config.exact or config.backend == SIMULATED


async def look(cluster: Cluster, recorder: Recorder, warn: Callable[[str], None]) -> None:
    """Record which nodes serve now, before the first fault, and warn about those that do not."""
    for name in cluster.serving:
        recorder.record(f"{READY}:{name}", "invoke", READY, name, None, None)
    reasons = await asyncio.gather(*map(cluster.why_silent, cluster.serving))

    # A node that serves has the reason "".
    is_only_one_ready = len(reasons) > 1 and sorted(reasons) == ["", *[NOT_READY] * (len(reasons) - 1)]
    if is_only_one_ready and is_users(cluster.system):  # a user's `ready` may really ask "do you lead?"
        cluster.only_leader_is_ready = True
        leader = cluster.serving[reasons.index("")]
        warn(f"only {leader} is ready, so it counts as the leader, and the others as followers")
        reasons = await asyncio.gather(*map(cluster.why_silent, cluster.serving))

    for name, why in zip(cluster.serving, reasons, strict=True):
        recorder.record(f"{READY}:{name}", "fail" if why else "ok", READY, name, None, None, error=why or None)
        if why:
            warn(f"{name} does not serve requests, although boot() has returned: {why}")


async def await_restarted(cluster: Cluster, name: str, clock: NodeClock, bound_s: float) -> bool:
    """Wait until a server that was started again serves or exits. Return False if its clock runs out first."""
    loop = asyncio.get_running_loop()
    last_s = loop.time()
    while await cluster.why_silent(name) and await cluster.nodes[name].state() == "running":
        if clock.has_run_out(bound_s):
            return False
        await asyncio.sleep(RESTART_POLL_S)
        clock.advance(loop.time() - last_s, LIMITS_S["ready"] + ASK_S)
        last_s = loop.time()
    return True


async def recover(
    cluster: Cluster,
    recorder: Recorder,
    patience_s: float,
    healed: bool,
    tell: Callable[[str], None],
    clocks: Mapping[str, NodeClock],
) -> list[str]:
    """Wait until every node serves, and record for each node whether it does.

    Args:
        patience_s: how long to wait. On an overloaded machine it takes longer.
        healed: whether all heals were verified. If not, dead servers stay down, because they may have been removed.
        tell: receives a progress message that names the late nodes.
        clocks: those of the nodes that the run has already asked since its last fault.

    Returns:
        The names of the nodes that do not serve.
    """
    for name in cluster.serving:
        recorder.record(f"{READY}:{name}", "invoke", READY, name, None, None)
    if clocks and await _has_dead_server(cluster):
        clocks = {}  # a silent node may have waited for that server, which is only now started again
    for clock in clocks.values():
        clock.extend(WITHOUT_LOAD_S)
    silent = await silent_nodes(cluster, patience_s, healed=healed, tell=tell, clocks=clocks)

    # Dead nodes are recorded first, because they may be why the others do not serve.
    dead = [name for name, silence in silent.items() if silence.state == "dead"]
    for name in [*dead, *(name for name in cluster.serving if name not in dead)]:
        record(cluster, recorder, name, silent.get(name))
    return list(silent)


async def _has_dead_server(cluster: Cluster) -> bool:
    nodes = (cluster.nodes[name] for name in cluster.serving)
    states = await asyncio.gather(*(_answer(node.state()) for node in nodes), return_exceptions=True)
    return "dead" in states


def record(cluster: Cluster, recorder: Recorder, name: str, silence: Silence | None) -> None:
    """Record whether a node serves. `silence` is None if it does."""
    if silence is None:
        recorder.record(f"{READY}:{name}", "ok", READY, name, None, None)
        return
    recorder.record(f"{READY}:{name}", "fail", READY, name, None, msgspec.to_builtins(silence), error=silence.why)
    # A bug in the user's own code has caused this error, so the checker must not blame the server.
    if silence.why in cluster.mistakes:
        recorder.mistake(silence.why)


async def silent_nodes(
    cluster: Cluster,
    patience_s: float,
    *,
    healed: bool = True,
    tell: Callable[[str], None] = lambda text: None,
    asks: Mapping[str, Ask] | None = None,
    clocks: Mapping[str, NodeClock] = {},
) -> Mapping[str, Silence]:
    """Wait until the nodes serve. Return a diagnosis for each node that does not, by name.

    `asks` maps node names to probes. By default, all nodes are probed with the system's `ready`. `recover`
    describes the other arguments.
    """
    if asks is None:
        asks = {name: partial(cluster.why_silent, name) for name in cluster.serving}
    watches = [
        _Watch(cluster, name, ask, clocks.get(name, NodeClock()), may_start=healed) for name, ask in asks.items()
    ]
    tasks = {asyncio.create_task(watch.run()): watch.clock for watch in watches}

    def announce_delay() -> None:
        names = ", ".join(watch.name for watch in watches if not watch.serves)
        tell(f"  {names} did not serve yet: waiting for up to {patience_s:.0f} s, longer if the machine is busy")

    try:
        await _run_clocks(tasks, patience_s, announce_delay)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # The diagnosis probes once more. A node that serves by then has no `why`.
    late = [watch for watch in watches if not watch.serves]
    diagnoses = await asyncio.gather(*(watch.silence(patience_s) for watch in late))
    return {watch.name: silence for watch, silence in zip(late, diagnoses, strict=True) if silence.why}


async def _run_clocks(
    clocks: Mapping[asyncio.Task[None], NodeClock], bound_s: float, announce_delay: Callable[[], None]
) -> None:
    """Wait until each task is done, or its clock has run out."""
    loop = asyncio.get_running_loop()
    start_s = loop.time()
    last_s = start_s
    has_announced = False
    while not all(task.done() or clock.has_run_out(bound_s) for task, clock in clocks.items()):
        await asyncio.wait(clocks, timeout=POLL_S)
        now_s = loop.time()
        for clock in clocks.values():
            clock.advance(now_s - last_s, 2 * POLL_S)
        last_s = now_s

        if not has_announced and now_s - start_s >= TELL_S:
            has_announced = True
            announce_delay()


class _Watch:
    """Waits until one node serves requests, and restarts its server whenever it has exited."""

    def __init__(self, cluster: Cluster, name: str, ask: Ask, clock: NodeClock, *, may_start: bool) -> None:
        self.name = name
        self.clock = clock
        self.serves = False
        self._cluster = cluster
        self._node = cluster.nodes[name]
        self._why_silent = ask
        self._may_start = may_start
        self._starts = 0
        self._start_error = ""
        self._last_words: tuple[str, ...] = ()  # the last log lines of a restarted server that exited again

    async def run(self) -> None:
        """Poll the node until it serves requests, has been removed from the cluster, or has lost its machine."""
        loop = asyncio.get_running_loop()
        pause_s = START_AGAIN_S
        next_start_s = loop.time()
        while await self._why_silent():
            state = await self._state()
            if state == "gone":
                return
            is_restart_due = self._may_start and loop.time() >= next_start_s
            if is_restart_due and state == "dead":
                if not await self._is_member():
                    return
                self._last_words = await self._log() if self._starts else ()
                await self._start()
                next_start_s = loop.time() + pause_s
                pause_s = min(2 * pause_s, START_AGAIN_MAX_S)
            await asyncio.sleep(POLL_S)
        self.serves = True

    async def silence(self, bound_s: float) -> Silence:
        """Diagnose a node that does not serve: collect its state, last log lines and membership."""
        state = await self._state()
        return Silence(
            why=await self._why_silent(),
            state=state,
            starts=self._starts,
            waited_s=round(self.clock.counted_s, 1),
            # In a crash loop, the lines before the last exit say more than those of a server that is just starting.
            log=self._last_words if self._last_words and state != "dead" else await self._log(),
            member=await self._is_member(),
            excuse=await self._excuse(state, self.clock.overload(bound_s)),
        )

    async def _excuse(self, state: str, overload: str) -> str:
        """Return a reason for the silence that is not the server's fault; "" if there is none."""
        if overload:
            return overload
        if state == "dead" and self._start_error:
            return self._start_error
        return await broken_disk(self._node)

    async def _start(self) -> None:
        """Restart the server. A failure is kept for the diagnosis, and the next attempt may still work."""
        try:
            await self._cluster.restart(self.name)
        except Exception as error:  # the System may raise anything
            why = error.message if isinstance(error, HarnessError) else describe(error)
            self._start_error = f"its server cannot be started: {why}"
        else:
            self._starts += 1
            self._start_error = ""

    async def _state(self) -> str:
        """Return the server's state; "gone" if its machine is lost, and "unknown" if the question fails otherwise."""
        try:
            return await _answer(self._node.state())
        except AgentGone:
            return "gone"
        except Exception:
            return "unknown"

    async def _log(self) -> tuple[str, ...]:
        """Return the last lines of the first log that has any."""
        with contextlib.suppress(Exception):
            for log in self._cluster.system.logs:
                data = await _answer(self._node.read(log, tail_bytes=LOG_BYTES))
                if lines := last_lines(data.decode(errors="replace")):
                    return lines
        return ()

    async def _is_member(self) -> bool:
        """Return False if other nodes answer and none of them lists this node as a member."""
        membership = self._cluster.membership
        if membership is None:
            return True
        others = [self._cluster.nodes[name] for name in self._cluster.serving if name != self.name]
        answers = await asyncio.gather(*(_answer(membership.members(node)) for node in others), return_exceptions=True)
        member_lists = [names for names in answers if not isinstance(names, BaseException)]
        return not member_lists or any(self.name in names for names in member_lists)


async def broken_disk(node: Node) -> str:
    """Test-write a file on a node, and return an error message if its disk or its agent fails; otherwise ""."""
    try:
        code, output = await node.run(["sh", "-c", _WRITE])
    except Exception as error:  # the node's agent may be gone
        return f"the node does not answer: {str(error) or type(error).__name__}"
    # A node that lacks the tools for this test says nothing about its disk.
    return f"its disk cannot be written: {output.strip()}" if code not in (0, NO_COMMAND) else ""


async def why_machine_is_slow(cluster: Cluster, config: RunConfig) -> str:
    """Time a small write on each node, and return the result if one was slow. A load average shows nothing."""
    if is_virtual(config):
        return ""
    loop = asyncio.get_running_loop()
    begin_s = loop.time()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(TELL_S):
            await asyncio.gather(*map(broken_disk, cluster.nodes.values()))
    took_s = loop.time() - begin_s
    return f"a node took {took_s:.1f} s to write and flush a small file" if took_s > SLOW_WRITE_S else ""


async def _answer(question: Coroutine[Any, Any, T]) -> T:
    """Await an answer for at most ASK_S."""
    async with asyncio.timeout(ASK_S):  # wait_for can lose a cancellation before Python 3.12
        return await question
