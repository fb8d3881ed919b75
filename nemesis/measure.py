"""Helpers that verify faults: polling with a limit, and acting on all nodes concurrently."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Set
from typing import Any, Final

from kingslayer.api.capabilities import HasStatus
from kingslayer.api.errors import ContractError, FaultError
from kingslayer.api.nodes import ASSERTIONS, BasicNode, assertions_file, assertions_offset
from kingslayer.api.protocols import Cluster, NodeGroup
from kingslayer.platforms.signals import Signals

POLLS_MAX: Final = 100
PAUSE_S: Final = 0.02
"""The interval between checks whether a fault has taken effect. POLLS_MAX checks add up to 2 s."""

STATE_POLLS_MAX: Final = 500
"""The polling limit for process states. A large process on a busy machine may take seconds to stop."""

STATUS_TIMEOUT_S: Final = 1.0

LOGS: Final = "look at these nodes' logs in the run's folder"


class NothingToHit(FaultError):
    """A target node was not running when the fault began."""


class FaultLost(FaultError):
    """Raised by a heal if the fault had already ended. The heal is not retried, because that would hide the error."""


async def until(
    find_mismatches: Callable[[], Awaitable[list[str]]], what: str, hint: str, *, polls_max: int = POLLS_MAX
) -> int:
    """Poll `find_mismatches` until it reports no mismatch.

    Args:
        find_mismatches: measures, and returns a message for each mismatch.
        what: the start of the error message if mismatches remain.
        hint: what the user can do then.
        polls_max: the maximum number of polls, PAUSE_S apart.

    Returns:
        The number of polls.

    Raises:
        FaultError: the last poll still reported mismatches.
    """
    objections: list[str] = []
    for count in range(1, polls_max + 1):
        objections = await find_mismatches()
        if not objections:
            return count
        await asyncio.sleep(PAUSE_S)
    raise FaultError(f"{what}: {'; '.join(objections)}", hint)


async def every(actions: Iterable[Awaitable[object]], what: str) -> None:
    """Run actions at once, and wait for all of them even if some fail.

    A ContractError is passed on as it is, so that a mistake in the user's code is not reported as a failed fault.

    Args:
        what: the start of the error's message.

    Raises:
        ContractError: the System's own code fails.
        FaultError: an action failed. The message names every reason.
    """
    results = await asyncio.gather(*actions, return_exceptions=True)
    errors = [result for result in results if isinstance(result, BaseException)]
    for error in errors:
        if isinstance(error, ContractError):
            raise error
    if errors:
        reasons = "; ".join(dict.fromkeys(str(error) or type(error).__name__ for error in errors))
        raise FaultError(f"{what}: {reasons}", LOGS) from errors[0]


async def states(nodes: Mapping[str, BasicNode], names: Collection[str]) -> dict[str, str]:
    """Return the state of the server on each of these nodes."""
    return dict(zip(names, await asyncio.gather(*(nodes[name].state() for name in names)), strict=True))


async def wait_states(
    nodes: Mapping[str, BasicNode],
    names: Collection[str],
    wanted: Set[str],
    what: str,
    *,
    polls_max: int = STATE_POLLS_MAX,
) -> dict[str, str]:
    """Wait until each named server is in one of the `wanted` process states, and return the states by node.

    Args:
        names: the nodes to wait for.
        wanted: the acceptable states, such as {"dead"}.
        what: the start of the error message on timeout.
        polls_max: see `until`.

    Raises:
        FaultError: a server has another state in the end.
    """
    current_states: dict[str, str] = {}

    async def find_mismatches() -> list[str]:
        current_states.update(await states(nodes, names))
        return [f"{name} is {state}" for name, state in current_states.items() if state not in wanted]

    await until(find_mismatches, what, LOGS, polls_max=polls_max)
    return current_states


async def require_running(nodes: Mapping[str, BasicNode], names: Collection[str]) -> None:
    """Raise NothingToHit if the server on one of these nodes is not running, so a fault could not affect it."""
    before = await states(nodes, names)
    if not_running := [f"{name} is {state}" for name, state in before.items() if state != "running"]:
        raise NothingToHit(
            f"the fault needs running nodes, but {'; '.join(not_running)} before the fault begins",
            "did the node crash? look at its log in the run's folder",
        )


async def restart_dead(group: NodeGroup[BasicNode], names: Collection[str]) -> dict[str, Any]:
    """Start the servers that are dead on these nodes.

    A server that crashes again does not fail the heal; the recovery checker judges that crash.

    Returns:
        Evidence: the servers' `states`, and the nodes that were `restarted`.

    Raises:
        FaultError: a server cannot be started, or is paused.
    """
    dead = [name for name, state in (await states(group.nodes, names)).items() if state == "dead"]
    await every((group.restart(name) for name in dead), "restart")
    current_states = await wait_states(
        group.nodes, names, {"running", "dead"}, "nodes are still paused after the restart"
    )
    return {"states": current_states, "restarted": dead}


async def applied_index(cluster: Cluster, name: str) -> int | None:
    """Return the applied index that a node reports; None if the system has none.

    Raises:
        Exception: the node does not answer.
    """
    system = cluster.system
    if not isinstance(system, HasStatus):
        return None
    async with asyncio.timeout(STATUS_TIMEOUT_S):
        return (await system.status(cluster.nodes[name])).revision


async def log_sizes(cluster: Cluster, names: Iterable[str]) -> dict[str, Any]:
    """Return the current size of each log of these nodes, as {"logs": {"node/log": bytes}}.

    Faults record this at injection and at heal, so that the log checker can excuse panics between the two offsets.

    The output of Antithesis' assertion SDK counts as one more log, named ASSERTIONS.
    """
    sizes: dict[str, int] = {}
    for node in (cluster.nodes[name] for name in names):
        sizes |= {f"{node.name}/{log}": await node.size(log) for log in cluster.system.logs}
        # Each start of a server has its own file of assertions, so this offset includes the number of the start.
        sizes[f"{node.name}/{ASSERTIONS}"] = assertions_offset(
            node.starts, await node.size(assertions_file(node.starts))
        )
    return {"logs": sizes}


async def signal_servers(nodes: Mapping[str, BasicNode], names: Collection[str], number: int) -> None:
    """Send a signal to the servers of these nodes at once."""
    await every((nodes[name].signal(number) for name in names), Signals(number).name)
