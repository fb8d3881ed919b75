"""Tails the nodes' logs for data checksums, leader elections and snapshot installations."""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict, defaultdict
from typing import Final

from kingslayer.api.capabilities import NodeDigest
from kingslayer.api.errors import ContractError
from kingslayer.checkers.every_run.divergence import LOGGED
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.logged_leaders import LoggedLeaders
from kingslayer.harness.cluster.evidence.replicas.evidence import ReplicaRecorder, index_in
from kingslayer.history.op import ELECTED, INSTALLED
from kingslayer.history.snapshot_lines import installs_in

PERIOD_S: Final = 0.5
INDEXES_MAX: Final = 200_000
"""The number of recent log indexes whose digests are kept. A node that lags by more is not compared."""


class LoggedDigests:
    """Compares the state checksums that servers print, and finds the first log index at which two nodes differ.

    Of several lines in a row with one index, only the first is compared.
    """

    def __init__(self, evidence: ReplicaRecorder) -> None:
        self._evidence = evidence
        self._first_by_index: OrderedDict[int, tuple[str, str]] = OrderedDict()
        self._lowest_mismatch: dict[tuple[str, str], int] = {}
        self._latest_index: dict[str, int] = {}

    def add(self, node: str, index: int, digest: str) -> None:
        """Compare a logged digest with the first digest that any node logged for the same index."""
        is_repeated = self._latest_index.get(node) == index
        self._latest_index[node] = index
        first_node, first_digest = self._first_by_index.setdefault(index, (node, digest))
        if len(self._first_by_index) > INDEXES_MAX:
            self._first_by_index.popitem(last=False)
        if first_node == node or is_repeated:
            return
        if digest == first_digest:
            self._evidence.agreements.update((node, first_node))
        elif index < self._lowest_mismatch.get((node, first_node), index + 1):
            # Replicas that have diverged differ from then on, so only the earliest index of each pair is recorded.
            self._lowest_mismatch[node, first_node] = index
            self._evidence.differ(
                LOGGED, {first_node: NodeDigest(index, first_digest), node: NodeDigest(index, digest)}
            )


class ReplicaLogs:
    """Tails the nodes' logs: compares logged digests, records elections, and counts snapshot installs.

    Attributes:
        installs, installed_s: by node, how many log lines report a snapshot install, and when the last one was read.

    Raises:
        ContractError: a pattern is wrong.
    """

    def __init__(self, cluster: Cluster, evidence: ReplicaRecorder) -> None:
        self._cluster = cluster
        self._evidence = evidence
        self._logs = LoggedLeaders(cluster.nodes, cluster.system.logs, cluster.info.leader_lines, cluster.log_ends)
        self._patterns = cluster.info.digest_patterns()
        self._digests: dict[object, LoggedDigests] = defaultdict(lambda: LoggedDigests(evidence))
        self._leaders: set[tuple[str | None, int, str]] = set()
        self._reading = asyncio.Lock()
        self.installs = Counter[str]()
        self.installed_s: dict[str, float] = {}

    async def run(self) -> None:
        """Poll the nodes' logs every PERIOD_S until cancelled."""
        while True:
            await asyncio.sleep(PERIOD_S)
            await self.read()

    async def read(self) -> None:
        """Process new log lines: compare digests, count snapshot installs, and record elections."""
        # Both `run` and the wait for lagging replicas call this, and no text may be read twice.
        async with self._reading:
            texts = await self._logs.new_text()
        for node, text in texts:
            self._read_digests(node, text)
            if count := installs_in(text):
                self.installs[node] += count
                self.installed_s[node] = asyncio.get_running_loop().time()
                self._evidence.recorder.record(f"{INSTALLED}:{node}", "ok", INSTALLED, node, None, count)

        # The default patterns are only a guess, on which no checker may build an anomaly.
        if self._cluster.info.leader_lines:
            self._record_elections(texts)

    def forget(self) -> None:
        """Compare later lines with no earlier ones, because a restore may use the same indexes and terms again."""
        self._digests.clear()
        self._leaders.clear()

    def _record_elections(self, texts: list[tuple[str, str]]) -> None:
        """Record each election once, however many nodes log it. Lines without a term are ignored."""
        for line in self._logs.leaders_in(texts):
            election = line.key, line.term, line.leader
            if line.term and election not in self._leaders:
                self._leaders.add(election)
                value = {"term": line.term, "leader": line.leader, "line": line.line}
                self._evidence.recorder.record(f"{ELECTED}:{line.node}", "ok", ELECTED, line.node, line.key, value)

    def _read_digests(self, node: str, text: str) -> None:
        """Compare the digests in a node's new log lines, and record the last of their indexes as applied."""
        if not self._patterns:
            return

        index = None
        for line in text.splitlines():
            for match in filter(None, (pattern.search(line) for pattern in self._patterns)):
                index = index_in(match["at"])
                if index is None:
                    what = f"a pattern for digests matched the index {match['at']!r}, which is not a number"
                    raise ContractError(what, r"write the group as (?P<at>\d+)")
                # Digests of different patterns or keys, such as shards, cover different data.
                series = match.re, match.groupdict().get("key")
                self._digests[series].add(node, index, match["digest"])
        self._evidence.applied(node, index)
