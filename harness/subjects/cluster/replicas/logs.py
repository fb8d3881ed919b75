"""Follows the nodes' logs for digests, leaders and installed snapshots."""

from __future__ import annotations

import asyncio
import re
from collections import Counter, OrderedDict
from typing import Final

from kingslayer.api.capabilities import NodeDigest
from kingslayer.api.errors import ContractError
from kingslayer.checkers.every_run.divergence import LOGGED
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.logged_leaders import LoggedLeaders
from kingslayer.harness.subjects.cluster.replicas.evidence import Evidence, index_in
from kingslayer.history.op import ELECTED

PERIOD_S: Final = 0.5
INDEXES_MAX: Final = 200_000
"""A node that is further behind the others is not compared with them."""
INSTALLED: Final = re.compile(
    r"(?i)\b(?:installed|restored|applied|loaded) (?:[a-z]+ ){0,3}snapshot\b|\bsnapshot (?:installed|restored)\b"
)


class LoggedDigests:
    """Finds the first index for which two logs have different digests.

    A kill can cut a buffered line short. So after a restart, a difference counts only if a node's next line differs,
    too.
    """

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        self._first: OrderedDict[int, tuple[str, str]] = OrderedDict()
        self._unconfirmed: dict[str, tuple[int, dict[str, NodeDigest]]] = {}
        self._lowest: dict[str, int] = {}

    def add(self, node: str, index: int, digest: str, *, may_be_cut: bool) -> None:
        """Compare one line with the first one for its index."""
        other, expected = self._first.setdefault(index, (node, digest))
        if len(self._first) > INDEXES_MAX:
            self._first.popitem(last=False)
        if other == node:
            return
        before = self._unconfirmed.pop(node, None)
        if digest == expected:
            self._evidence.agreements.update((node, other))
            return
        self._unconfirmed[node] = index, {other: NodeDigest(index, expected), node: NodeDigest(index, digest)}
        if not may_be_cut or (before and before[0] != index):
            index, both = before or self._unconfirmed[node]
            if index < self._lowest.get(node, index + 1):
                self._lowest[node] = index
                self._evidence.differ(LOGGED, both)


class ReplicaLogs:
    """Reads the logs of a cluster, and records what they prove.

    Attributes:
        installs, installed_s: by node, how many lines tell of an installed snapshot, and when the last one was read.

    Raises:
        ContractError: a pattern is wrong.
    """

    def __init__(self, cluster: Cluster, evidence: Evidence) -> None:
        self._cluster, self._evidence = cluster, evidence
        self._logs = LoggedLeaders(cluster.nodes, cluster.system.logs, cluster.info.leader_lines)
        self._patterns = cluster.info.digest_patterns()
        self._digests = LoggedDigests(evidence)
        self._starts = self._count_starts()
        self._leaders: set[tuple[str | None, int, str]] = set()
        self._reading = asyncio.Lock()
        self.installs = Counter[str]()
        self.installed_s: dict[str, float] = {}

    async def run(self) -> None:
        """Read until cancelled."""
        while True:
            await asyncio.sleep(PERIOD_S)
            await self.read()

    async def read(self) -> None:
        """Read the new lines."""
        async with self._reading:
            texts = await self._logs.new_text()
        for node, text in texts:
            self._read_digests(node, text)
            if count := sum(1 for line in text.splitlines() if "napshot" in line and INSTALLED.search(line)):
                self.installs[node] += count
                self.installed_s[node] = asyncio.get_running_loop().time()
        for line in self._logs.leaders_in(texts) if self._cluster.info.leader_lines else ():
            if line.term and (line.key, line.term, line.leader) not in self._leaders:
                self._leaders.add((line.key, line.term, line.leader))
                value = {"term": line.term, "leader": line.leader, "line": line.line}
                self._evidence.recorder.record(f"{ELECTED}:{line.node}", "ok", ELECTED, line.node, line.key, value)

    def _count_starts(self) -> int:
        return sum(node.starts for node in self._cluster.nodes.values())

    def _read_digests(self, node: str, text: str) -> None:
        index, may_be_cut = None, self._count_starts() != self._starts
        for line in text.splitlines() if self._patterns else ():
            for match in filter(None, (pattern.search(line) for pattern in self._patterns)):
                if (index := index_in(match["at"])) is not None:
                    self._digests.add(node, index, match["digest"], may_be_cut=may_be_cut)
                elif not may_be_cut:
                    what = f"a pattern for digests matched the index {match['at']!r}, which is not a number"
                    raise ContractError(what, r"write the group as (?P<at>\d+)")
        self._evidence.applied(node, index)
