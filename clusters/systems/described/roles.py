"""Servers that only elect a leader: their roles from their logs, and the client that looks for the leader."""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final

from kingslayer.api.errors import ClusterError, Definite, NotLeader
from kingslayer.api.nodes import node_named
from kingslayer.api.protocols import Node, NodeStatus
from kingslayer.clusters.systems.described.keys import ServerTable
from kingslayer.clusters.systems.shared.answers import answers
from kingslayer.clusters.systems.shared.matching_lines import MatchingLines
from kingslayer.clusters.systems.shared.server import LOG
from kingslayer.text.work_lines import work_line

POLL_S: Final = 0.05
WORK_PERIOD_S_MIN: Final = 0.5
WORK_PERIOD_S_MAX: Final = 5.5
"""A leader must log work at least every five seconds. With rarer work, no episode could show two workers."""
IDLE_PERIODS: Final = 2.5
"""A node that has skipped two rounds of work does not serve."""


@dataclass
class _Log:
    """The log of one server process, and what it said last."""

    matches: MatchingLines
    leads: bool = False
    worked_s: float = -math.inf
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class LoggedRoles:
    """Reads a node's role from its log. It leads from a line of `leader_lines` until one of `follower_lines`.

    A server with `work_lines`, and without `follower_lines`, leads for as long as it keeps working. If each
    shard has its own leader, faults need one to aim at: that of the first shard that any node has worked on.

    Attributes:
        work_period_s: the time between two actions of the first leader.
    """

    def __init__(self, server: ServerTable) -> None:
        self.work_period_s = WORK_PERIOD_S_MIN
        self._work_lines = server.work_lines
        self._all_lines = [*server.work_lines, *server.leader_lines, *server.follower_lines]
        self._first_shard: str | None = None
        self._leads_by_work = bool(server.work_lines) and not server.follower_lines
        self._patterns = [
            (re.compile(pattern), leads)
            for leads, patterns in ((True, server.leader_lines), (False, server.follower_lines))
            for pattern in patterns
        ]
        self._logs: dict[str, _Log] = {}

    async def starting(self, node: Node) -> None:
        """Reset a node to follower before its server starts, and skip the log lines of earlier processes."""
        self._logs[node.name] = _Log(MatchingLines(node, LOG, self._all_lines, await node.size(LOG)))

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
                for line in await log.matches.read():
                    log.leads = self._leads_after(line, node, log.leads)
                    if self._is_work(line):
                        log.worked_s = asyncio.get_running_loop().time()
        except ClusterError as error:
            raise OSError(error.message) from None

        # `starting` has replaced the entry meanwhile, so these lines are those of the old process.
        if log is not self._logs[node.name]:
            raise OSError("the server has restarted")
        leads = self._is_recent(log.worked_s) if self._leads_by_work else log.leads
        return NodeStatus("leader", None, node.name) if leads else NodeStatus("follower", None, None)

    def is_working(self, node: Node) -> bool:
        """Return whether a node has logged work lately, as far as `ask` has read its log."""
        return self._is_recent(self._logs[node.name].worked_s)

    async def measure_work(
        self, nodes: Sequence[Node], first_s: float, require_running: Callable[[], Awaitable[None]]
    ) -> bool:
        """Measure `work_period_s` on a new cluster. Return False if the work is too rare to be judged.

        Args:
            first_s: how long the first action may take.
            require_running: raises if a server has exited.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + first_s
        times_s: list[float] = []
        while loop.time() < deadline_s:
            await require_running()
            await answers(self.ask, nodes)
            latest_s = max(log.worked_s for log in self._logs.values())
            if latest_s > max(times_s, default=-math.inf):
                times_s.append(latest_s)
                deadline_s = latest_s + WORK_PERIOD_S_MAX
            # The first line may be old, and one round of work may log several.
            if len(times_s) > 2 and times_s[-1] - times_s[1] >= WORK_PERIOD_S_MIN:
                self.work_period_s = max(WORK_PERIOD_S_MIN, *(later - earlier for earlier, later in pairwise(times_s)))
                return True
            await asyncio.sleep(POLL_S)
        return False

    def _is_work(self, line: str) -> bool:
        work = work_line(line, self._work_lines)
        if work is None:
            return False
        if self._first_shard is None:
            self._first_shard = work.shard
        return work.shard == self._first_shard

    def _is_recent(self, worked_s: float) -> bool:
        return asyncio.get_running_loop().time() - worked_s < IDLE_PERIODS * self.work_period_s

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
    """The client of the facet "leadership": asks one node whether it leads, and with `work` whether it works."""

    def __init__(
        self,
        ask: Callable[[Node], Awaitable[NodeStatus]],
        node: Node,
        options: Mapping[str, Any],
        work: LoggedRoles | None = None,
    ) -> None:
        self._work = work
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
            if self._work and self._ask != self._work.ask:  # the status has not come from the log
                await self._work.ask(self._node)
        except OSError as error:
            raise Definite(str(error) or "no answer") from None
        if status.role != "leader":
            raise NotLeader(leader=status.leader)
        if self._work and not self._work.is_working(self._node):
            raise Definite("it leads, but logs no work")
        return status.term
