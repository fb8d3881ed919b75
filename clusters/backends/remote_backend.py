"""Starts and stops nodes for the backends docker, netns and ssh, which differ in how they provide a machine."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable, Mapping
from typing import Any

from kingslayer.clusters.backends.agent_connection import AgentConnection
from kingslayer.clusters.backends.client_names import ClientNames
from kingslayer.clusters.backends.endpoint import HarnessEndpoint
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.clusters.packages.project import Project


class RemoteBackend:
    """The part of a Backend that starts and ends nodes with an agent.

    Attributes:
        project: the user's project, if the nodes run its programs. It is set before `up`.
        client_names: the names of the machines for the clients; None if the machines keep their own.
    """

    lacks: Mapping[str, str] = {}
    project: Project | None = None
    client_names: ClientNames | None = None

    def __init__(self) -> None:
        self.harness: HarnessEndpoint | None = None
        self._agents: list[AgentConnection] = []

    def new_loop(self, seed: int) -> asyncio.AbstractEventLoop:
        """See Backend."""
        return asyncio.new_event_loop()

    async def open_agent(self, opening: Coroutine[Any, Any, AgentConnection]) -> AgentConnection:
        """Await `AgentConnection.open`, and register the agent so that `down` ends it."""
        agent = await opening
        self._agents.append(agent)
        return agent

    async def start_nodes(self, starting: Iterable[Coroutine[Any, Any, RemoteNode]]) -> list[RemoteNode]:
        """Start nodes concurrently. If one fails, cancel the others and wait for them before raising."""
        tasks = [asyncio.create_task(start) for start in starting]
        try:
            return list(await asyncio.gather(*tasks))
        finally:
            for task in tasks:
                if not task.cancelling():  # a second cancellation would interrupt its clean-up
                    task.cancel()
            await asyncio.wait(tasks)

    async def down(self) -> None:
        """End the agents, which remove what they have changed."""
        if self.client_names is not None:
            self.client_names.end()
            self.client_names = None
        if self.harness is not None:
            self.harness.close()
            self.harness = None
        agents = self._agents
        self._agents = []
        await asyncio.gather(*(agent.close() for agent in agents))
