"""Servers that only elect a leader: their roles from their logs, and the client that looks for the leader."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from kingslayer.api.errors import ClusterError, Definite, NotLeader
from kingslayer.api.nodes import node_named
from kingslayer.api.protocols import Node, NodeStatus
from kingslayer.clusters.systems.described.description import ServerTable
from kingslayer.clusters.systems.shared.server import LOG


@dataclass
class _Log:
    """How far the log of one server process has been read, and what it said last."""

    offset: int
    leads: bool = False
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class LoggedRoles:
    """Reads a node's role from its log. It leads from a line of `leader_lines` until one of `follower_lines`."""

    def __init__(self, server: ServerTable) -> None:
        self._patterns = [
            (re.compile(pattern), leads)
            for leads, patterns in ((True, server.leader_lines), (False, server.follower_lines))
            for pattern in patterns
        ]
        self._logs: dict[str, _Log] = {}

    async def starting(self, node: Node) -> None:
        """Reset a node to follower before its server starts, and skip the log lines of earlier processes."""
        self._logs[node.name] = _Log(await node.size(LOG))

    async def ask(self, node: Node) -> NodeStatus:
        """Return the role of a node's server.

        Raises:
            OSError: the server is dead or paused, so its log says nothing about now.
        """
        log = self._logs[node.name]
        try:
            state = await node.state()
            if state != "running":
                raise OSError(f"the server is {state}")
            async with log.lock:
                # The server may be in the middle of a line, which is left for the next call.
                complete_lines, newline, _ = (await node.read(LOG, offset=log.offset)).rpartition(b"\n")
                log.offset += len(complete_lines + newline)
                for line in complete_lines.decode(errors="replace").splitlines():
                    log.leads = self._leads_after(line, node, log.leads)
        except ClusterError as error:
            raise OSError(error.message) from None

        # `starting` has replaced the entry meanwhile, so these lines are those of the old process.
        if log is not self._logs[node.name]:
            raise OSError("the server has restarted")
        return NodeStatus("leader", None, node.name) if log.leads else NodeStatus("follower", None, None)

    def _leads_after(self, line: str, node: Node, leads: bool) -> bool:
        """Return whether a node leads after it has logged a line. A line may name another node as the leader.

        If several patterns match, the last one wins, so `follower_lines` take precedence.
        """
        for pattern, is_leader_line in self._patterns:
            if match := pattern.search(line):
                named_leader = match.groupdict().get("leader")
                leads = is_leader_line and (named_leader is None or node_named(named_leader, [node]) is not None)
        return leads


class LeaderFinder:
    """The client of the facet "leadership": asks one node whether it leads."""

    def __init__(self, ask: Callable[[Node], Awaitable[NodeStatus]], node: Node, options: Mapping[str, Any]) -> None:
        self._ask = ask
        self._node = node

    async def open(self) -> None:
        """Do nothing: each question has a connection of its own."""

    async def close(self) -> None:
        """Do nothing."""

    async def require_leader(self) -> int | None:
        """Return the node's term if it says that it leads.

        Raises:
            NotLeader: it has another role.
            Definite: it does not answer. A question changes nothing.
        """
        try:
            status = await self._ask(self._node)
        except OSError as error:
            raise Definite(str(error) or "no answer") from None
        if status.role != "leader":
            raise NotLeader(leader=status.leader)
        return status.term
