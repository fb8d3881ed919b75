"""Guesses the leader when nodes report no status, from their logs or from their "not leader" responses.

The guess is used to choose the targets of faults, and to see whether a scenario has replaced the leader. It is never
recorded as a status, so no checker can build an anomaly on it.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from typing import Final

from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.logged_leaders import LoggedLeaders

POLL_S: Final = 0.05
BY_LOG: Final = "log"
BY_ANSWERS: Final = "answers"

Listener = Callable[[str, str], None]
"""A callback that receives the new leader and the source of the guess: BY_LOG or BY_ANSWERS."""


class LeaderGuess:
    """Infers the current leader from logs and client responses, and stores it in `Cluster.guessed_leader`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._logs = LoggedLeaders(cluster.nodes, cluster.system.logs, cluster.info.leader_lines)
        self._listener: Listener = lambda leader, source: None
        self._term = 0
        self._serves: dict[str, dict[str, bool]] = defaultdict(dict)
        self._leader_only_operations: set[str] = set()
        self._deposed: set[str] = set()

    async def follow(self, listener: Listener) -> None:
        """Read the logs until cancelled, and tell a listener of each change of the leader."""
        self._listener = listener
        while True:
            await asyncio.sleep(POLL_S)
            await self.read_logs()

    async def read_logs(self) -> None:
        """Update the guess from new log lines, unless responses to clients already identify the leader."""
        if self._leader_only_operations:
            return
        for line in await self._logs.read():
            is_news = (line.leader, line.term) != (self._cluster.guessed_leader, self._term)
            # A line with an older term is stale, unless the node says that it leads: a server may forget its term.
            is_credible = line.term >= self._term or line.leader == line.node
            if is_news and is_credible:
                self._term = line.term
                self._set_leader(line.leader, BY_LOG)

    def answered(self, node: str, f: str, serves: bool) -> None:
        """Update the guessed leader after a node has served (`serves`) or rejected operation `f` as a non-leader.

        A deposed leader may keep serving, so its successes are ignored until it or its successor has rejected a
        request.
        """
        self._serves[f][node] = serves
        leader = self._cluster.guessed_leader
        if leader is None or f not in self._leader_only_operations:
            return
        if not serves:
            # If the presumed leader refuses, any node may lead again. Another node that refuses knows that it is
            # deposed, so its next success means a new election.
            self._deposed = set() if node == leader else self._deposed - {node}
        elif node != leader and node not in self._deposed:
            self._deposed.add(leader)
            self._set_leader(node, BY_ANSWERS)

    def learn(self) -> None:
        """Infer the initial leader from operations that only one node accepts. Call it before the first fault.

        Later refusals would mislead: a server that forwards requests refuses them, too, during an election.
        """
        if self._cluster.guessed_leader is not None:
            return
        for f, answers in self._serves.items():
            serving = [node for node, serves in answers.items() if serves]
            if len(serving) == 1 and len(answers) > 1:
                self._leader_only_operations.add(f)
                self._cluster.guessed_leader = serving[0]

    def _set_leader(self, leader: str, source: str) -> None:
        """Store a new guess, and tell the listener. The first guess is no change of leader, so it is not told."""
        before = self._cluster.guessed_leader
        self._cluster.guessed_leader = leader
        if before is not None:
            self._listener(leader, source)
