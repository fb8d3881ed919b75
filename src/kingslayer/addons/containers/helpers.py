"""Helper containers. Each runs the node agent for one fault, in the network or among the processes of its target.

So the target needs no tools or capabilities. The agent heals and ends when its input closes, even after a `kill -9` of
this process. The engine then removes the helper.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from typing import Final, Literal, TypeVar

from kingslayer.addons.containers.find import SHORT_ID, Container, look_at, same_start
from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.clusters.backends import engine_runs
from kingslayer.clusters.backends.agent_connection import AgentConnection, AgentGone
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.clusters.packages import images

CLOSE_TIMEOUT_S: Final = 60.0
EVERY_ADDRESS: Final = "0.0.0.0"  # noqa: S104 # test packets come from all networks of the target
T = TypeVar("T")


@asynccontextmanager
async def helper(name: str, options: Sequence[str], parts: Sequence[str]) -> AsyncIterator[RemoteNode]:
    """Run a helper with these options of `docker run`, and these parts of the agent. `name` is for messages."""
    argv = ["docker", "run", "--interactive", "--rm", "--pull=never", "--log-driver=none"]
    argv += [f"--label={engine_runs.LABEL}={secrets.token_hex(4)}", *options, images.node_tag()]
    try:
        agent = await AgentConnection.open(argv, f"the helper of {name}")
    except AgentGone as error:
        if "is already in use" in error.message:  # another helper has this container name
            hint = (
                "end the active fault first: a container can have only one network fault and one clock fault at a time"
            )
            raise UsageError(f"{name} already has an active fault of the same kind", hint) from None
        raise ClusterError(
            error.message.splitlines()[0], "see the Docker engine's log (journalctl -u docker)"
        ) from None
    try:
        yield await RemoteNode(name, EVERY_ADDRESS, "/var/lib/kingslayer", agent).setup([], ["guest", *parts])
    finally:
        await agent.close(timeout_s=CLOSE_TIMEOUT_S)


@asynccontextmanager
async def helper_of(target: Container, what: Literal["links", "clock"]) -> AsyncIterator[RemoteNode]:
    """Run the helper for a container's links or its clock. Afterwards, all of its changes are undone."""
    options = [f"--name=kingslayer-{what}-{target.id[:SHORT_ID]}"]  # the engine refuses a second one of this name
    if what == "links":
        options += [f"--network=container:{target.id}", "--cap-add=NET_ADMIN"]
        parts = ["foreign_links", "probes"]
    else:
        options += [f"--pid=container:{target.id}", "--cap-add=SYS_PTRACE", "--network=none"]
        # Under Docker's AppArmor profile, a helper could trace only processes with the same profile.
        options += ["--security-opt=apparmor=unconfined"]
        parts = ["foreign_server", "clock"]
    helper_died = False
    try:
        async with helper(target.name, options, parts) as node:
            try:
                yield node
            finally:
                try:
                    await node.wipe()
                except AgentGone:
                    helper_died = True
    finally:
        # A new helper undoes the changes of a dead one, unless they have ended with the target.
        if helper_died and same_start(target, *look_at([target])):
            async with helper(target.name, options, parts) as successor:
                await successor.wipe()


async def enter_all(stack: AsyncExitStack, managers: Iterable[AbstractAsyncContextManager[T]]) -> list[T]:
    """Enter context managers at once. If one fails, all others are on the stack before its error is raised."""
    tasks = [asyncio.create_task(stack.enter_async_context(manager)) for manager in managers]
    await asyncio.gather(*tasks, return_exceptions=True)
    return [task.result() for task in tasks]
