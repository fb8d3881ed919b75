"""Faults of the processes of containers: pause, kill and clock.

The engine pauses and kills. A helper could not: process 1 ignores SIGSTOP and SIGKILL from inside its container.
"""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, Final, NamedTuple

from kingslayer.addons.containers.find import SHORT_ID, Container, look, look_at, require_same_start, running
from kingslayer.addons.containers.helpers import CLOSE_TIMEOUT_S, enter_all, helper_of
from kingslayer.api.errors import FaultError, UsageError
from kingslayer.api.protocols import Node
from kingslayer.clusters.backends import engine_runs
from kingslayer.clusters.backends.agent_connection import open_programs
from kingslayer.clusters.backends.programs import LocalProgram
from kingslayer.clusters.packages import images
from kingslayer.nemesis.families.clock import ClockFault, ClockParams
from kingslayer.nemesis.measure import until

GUARD: Final = """
trap '' HUP INT TERM PIPE
inject=$1 heal=$2
shift 2
docker "$inject" "$@" >/dev/null
echo injected
read -r _
for _ in 1 2 3 4 5; do docker "$heal" "$@" >/dev/null && break; sleep 1; done
"""
"""A shell script that injects a fault, and heals it when its input closes. It outlives a `kill -9` of this process.

One process does both steps, so the heal cannot overtake the fault.
"""


@asynccontextmanager
async def pause(chosen: Sequence[Container]) -> AsyncIterator[dict[str, Any]]:
    """Freeze all processes of the containers."""
    async with _stopped(running(look_at(chosen)), "pause", "paused", "unpause") as states:
        yield states


@asynccontextmanager
async def kill(chosen: Sequence[Container]) -> AsyncIterator[dict[str, Any]]:
    """Kill the containers, and start them again afterwards. The engine applies no restart policy meanwhile."""
    targets = running(look_at(chosen))
    up = look()
    for target in targets:
        check_kill(target, up)
    # The engine gives out the lowest free address. In another order, the containers would swap theirs.
    targets.sort(key=lambda container: sorted(map(socket.inet_aton, container.addresses.values())))
    async with _stopped(targets, "kill", "exited", "start") as states:
        yield states


def check_kill(target: Container, up: Sequence[Container]) -> None:
    """Raise UsageError if a new start would not undo the kill of this container."""
    if target.auto_remove:
        raise UsageError(
            f"{target.name} was started with --rm, so a kill would remove it", "start it without --rm, or use pause()"
        )
    for other in up:
        shares_namespace = any(
            target.is_called(mode.partition("container:")[2]) for mode in (other.network_mode, other.pid_mode)
        )
        if shares_namespace:
            is_fault_helper = engine_runs.LABEL in other.labels
            if is_fault_helper:
                raise UsageError(
                    f"killing {target.name} would also end the other fault that is active on this container",
                    "end the other fault first, or use pause() instead of kill()",
                )
            raise UsageError(
                f"killing {target.name} would break {other.name}, which shares its network or PID namespace",
                "use pause() instead of kill()",
            )


@asynccontextmanager
async def _stopped(targets: Sequence[Container], inject: str, state: str, heal: str) -> AsyncIterator[dict[str, Any]]:
    """Keep containers in a state. `inject` and `heal` are commands of `docker`."""
    for target in targets:
        is_own_container = target.id[:SHORT_ID] == socket.gethostname()
        if is_own_container:
            raise UsageError(
                f"this test itself runs in the container {target.name}, so the fault would stop the test, "
                "and nothing could heal it",
                "name only the other containers in containers(…)",
            )
    guard = await LocalProgram.start(["sh", "-c", GUARD, "guard", inject, heal, *(target.id for target in targets)])
    open_programs.add(guard)

    async def not_in_state(wanted: str) -> list[str]:
        return [f"{container.name} is {container.state}" for container in look_at(targets) if container.state != wanted]

    async def wait_for(wanted: str, what: str) -> None:
        await until(lambda: not_in_state(wanted), what, guard.last_words().partition("\n")[0] or "see `docker logs`")

    try:
        await guard.readline()  # the script prints "injected"
        await wait_for(state, f"the {inject} did not take effect")
        yield {target.name: state for target in targets}
        if wrong := await not_in_state(state):
            raise FaultError(
                f"the {inject} did not last until the end of its `with` block: {'; '.join(wrong)}",
                "run `docker events` to see what changed the container's state",
            )
    finally:
        await guard.close(CLOSE_TIMEOUT_S)
        open_programs.discard(guard)
    await wait_for("running", f"the {inject} is not healed")


class _Helpers(NamedTuple):
    nodes: Mapping[str, Node]


@asynccontextmanager
async def clock(chosen: Sequence[Container], offset_s: float) -> AsyncIterator[dict[str, Any]]:
    """Shift the time of day for all processes of the containers."""
    targets = running(look_at(chosen))
    for target in targets:
        if target.pid_mode:
            raise UsageError(
                f"{target.name} shares its PID namespace with {target.pid_mode}, so the clock fault would also hit "
                "processes outside the container",
                "start the container without --pid",
            )
    images.ensure()
    async with AsyncExitStack() as stack:
        nodes = {node.name: node for node in await enter_all(stack, (helper_of(target, "clock") for target in targets))}
        skew = ClockFault(_Helpers(nodes), ClockParams("all", tuple(nodes), shape="offset", offset_ms=offset_s * 1000))
        await skew.inject()
        yield await skew.verify()
        require_same_start(targets, look_at(targets))
        await skew.heal()
