"""Compares the nodes' digests during the run, because a later snapshot could overwrite diverged data.

A server may read its index and its data at different moments. So a difference counts only if the nodes repeat it
several times while the clients are stopped.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Any, Final

from kingslayer.api.capabilities import NodeDigest
from kingslayer.checkers.every_run.divergence import ASKED
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.replicas.evidence import ReplicaRecorder
from kingslayer.history.op import DIGEST, freeze

PERIOD_S: Final = 1.0
PERIOD_MAX_S: Final = 10.0
"""The longest pause between comparisons, so that even a run with costly checksums has some."""
COST_SHARE: Final = 0.02
"""The target fraction of time that nodes spend computing checksums. Polling slows down to stay near it."""
ANSWER_S: Final = 0.5
"""The timeout for a checksum. It is short, because some nodes are down, and the clients may be stopped."""
LAG_S: Final = 0.04
"""How long to wait after fetching one node's checksum, so that the other nodes can reach the same index."""
SETTLE_TRIES: Final = 3
"""How often to ask for checksums at one index. A node that is cut off would never get there."""
CONFIRMATIONS: Final = 3
CONFIRM_S: Final = 0.2
"""The pause before each of the CONFIRMATIONS, in which requests that are still open can end."""
DIFFERENCES_MAX: Final = 10
"""Comparing ends after this many differences. More would prove nothing new, and each stops the clients."""

Digests = dict[str, NodeDigest]


class DigestPoller:
    """Compares the nodes' data checksums about once a second. `slowdown` extends its waits on a busy machine."""

    def __init__(self, cluster: Cluster, evidence: ReplicaRecorder, slowdown: Callable[[], float]) -> None:
        self._cluster = cluster
        self._evidence = evidence
        self._slowdown = slowdown
        self._latencies_s: list[float] = []
        self._differences = 0
        self._era = 0

    async def run(self) -> None:
        """Compare the nodes' checksums periodically until cancelled."""
        names = self._cluster.names
        for first in itertools.cycle(names):
            # The fastest answer is the best measure of the work, since faults delay the others. An overloaded machine
            # inflates it by `slowdown`.
            cost_s = min(self._latencies_s, default=0) * len(names)
            self._latencies_s = []
            affordable_pause_s = cost_s / COST_SHARE / self._slowdown()
            await asyncio.sleep(min(PERIOD_MAX_S, max(PERIOD_S, affordable_pause_s)))
            try:
                serving = self._cluster.serving
                can_compare = first in serving and len(serving) > 1
                if can_compare and self._differences < DIFFERENCES_MAX:
                    await self._compare(first)
            finally:
                self._cluster.traffic.stops.discard(DIGEST)  # resume the clients, if the comparison has stopped them

    def forget(self) -> None:
        """Drop a comparison that is under way, and count differences anew. They may come from a restore."""
        self._era += 1
        self._differences = 0

    async def ask(self, names: Iterable[str], at: Any = None) -> Digests:
        """Fetch the data checksums of the named nodes, leaving out those that do not answer in time."""
        loop = asyncio.get_running_loop()
        digests = dict.fromkeys(names)

        async def ask_node(name: str) -> None:
            begin_s = loop.time()
            async with asyncio.timeout(ANSWER_S * self._slowdown()):
                digests[name] = await self._cluster.digest(name, at)
            self._latencies_s.append(loop.time() - begin_s)

        # Errors are dropped, because a node under faults may answer anything.
        await asyncio.gather(*map(ask_node, digests), return_exceptions=True)
        return {name: digest for name, digest in digests.items() if digest}

    async def _compare(self, first: str) -> None:
        """Compare all nodes at the latest index of `first`, or of one other node if `first` does not answer."""
        others = [name for name in self._cluster.serving if name != first]
        digests = await self.ask([first])
        if not digests:
            digests = await self.ask([others.pop()])
        if not digests:
            return

        ((first, newest),) = digests.items()
        await asyncio.sleep(LAG_S)
        digests |= await self.ask(others, newest.at)
        # A server that keeps no old revisions answers with its latest one.
        are_at_different_indexes = len(_grouped_by_index(digests)) > 1
        if are_at_different_indexes:
            digests = await self._settled(digests)
            for name, digest in digests.items():
                self._evidence.applied(name, digest.at)
        else:
            self._evidence.applied(first, newest.at)

        for at_same_index in _grouped_by_index(digests):
            if len({digest.digest for digest in at_same_index.values()}) > 1:
                await self._confirm(at_same_index)
            elif len(at_same_index) > 1 and not self._cluster.info.digest_lines:
                # If the nodes also log digests (`digest_lines`), only the agreements among those are counted.
                self._evidence.agreements.update(at_same_index.keys())

    async def _settled(self, digests: Digests) -> Digests:
        """Stop the clients, and ask these nodes again until they are at one index. `run` resumes the clients."""
        self._cluster.traffic.stops.add(DIGEST)
        for _ in range(SETTLE_TRIES):
            await asyncio.sleep(LAG_S)
            digests = await self.ask(digests)
            if len(_grouped_by_index(digests)) <= 1:
                break
        return digests

    async def _confirm(self, at_same_index: Digests) -> None:
        """Stop the clients, and record a difference if nodes that disagree keep repeating their checksums."""
        self._cluster.traffic.stops.add(DIGEST)
        index = next(iter(at_same_index.values())).at
        era = self._era
        for _ in range(CONFIRMATIONS):
            await asyncio.sleep(CONFIRM_S * self._slowdown())
            repeated = await self.ask(at_same_index, index)
            at_same_index = {name: digest for name, digest in repeated.items() if digest == at_same_index[name]}
            if era != self._era or len({digest.digest for digest in at_same_index.values()}) < 2:
                return
        self._differences += 1
        self._evidence.differ(ASKED, at_same_index)


def _grouped_by_index(digests: Digests) -> list[Digests]:
    """Group the nodes' checksums by their index, because only those of one index must be equal."""
    groups: dict[Any, Digests] = defaultdict(dict)
    for name, digest in digests.items():
        groups[freeze(digest.at)][name] = digest
    return [*groups.values()]
