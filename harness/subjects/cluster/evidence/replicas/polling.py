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
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.evidence.replicas.evidence import Evidence
from kingslayer.history.op import DIGEST, freeze

PERIOD_S: Final = 1.0
PERIOD_MAX_S: Final = 10.0
COST_SHARE: Final = 0.02
"""The target fraction of time that nodes spend computing checksums. Polling slows down to stay near it."""
ANSWER_S: Final = 0.5
LAG_S: Final = 0.04
"""How long to wait after fetching one node's checksum, so that the other nodes can reach the same index."""
SETTLE_TRIES: Final = 3
CONFIRMATIONS: Final = 3
CONFIRM_S: Final = 0.2
DIFFERENCES_MAX: Final = 10

Digests = dict[str, NodeDigest]


class DigestPoller:
    """Compares the nodes' data checksums about once a second. `slowdown` extends its waits on a busy machine."""

    def __init__(self, cluster: Cluster, evidence: Evidence, slowdown: Callable[[], float]) -> None:
        self._cluster = cluster
        self._evidence = evidence
        self._slowdown = slowdown
        self._latencies_s: list[float] = []
        self._differences = 0

    async def run(self) -> None:
        """Compare the nodes' checksums periodically until cancelled."""
        names = self._cluster.names
        for first in itertools.cycle(names):
            cost_s = min(self._latencies_s, default=0) * len(names)
            self._latencies_s = []
            await asyncio.sleep(min(PERIOD_MAX_S, max(PERIOD_S, cost_s / COST_SHARE / self._slowdown())))
            try:
                if self._differences < DIFFERENCES_MAX:
                    await self._compare(first)
            finally:
                self._cluster.traffic.stops.discard(DIGEST)

    async def ask(self, names: Iterable[str], at: Any = None) -> Digests:
        """Fetch the data checksums of the named nodes, leaving out those that do not answer in time."""
        loop = asyncio.get_running_loop()
        found = dict.fromkeys(names)

        async def one(name: str) -> None:
            begin_s = loop.time()
            async with asyncio.timeout(ANSWER_S * self._slowdown()):
                found[name] = await self._cluster.digest(name, at)
            self._latencies_s.append(loop.time() - begin_s)

        await asyncio.gather(*map(one, found), return_exceptions=True)  # under faults, a node may answer anything
        return {name: digest for name, digest in found.items() if digest}

    async def _compare(self, first: str) -> None:
        others = [name for name in self._cluster.names if name != first]
        found = await self.ask([first]) or await self.ask([others.pop()])
        if not found:
            return
        ((first, newest),) = found.items()
        await asyncio.sleep(LAG_S)
        found |= await self.ask(others, newest.at)
        if len(_by_state(found)) > 1:  # the nodes answered at different indexes: stop the clients and ask again
            found = await self._settled(found)
            for name, digest in found.items():
                self._evidence.applied(name, digest.at)
        else:
            self._evidence.applied(first, newest.at)
        for same in _by_state(found):
            if len({digest.digest for digest in same.values()}) > 1:
                await self._confirm(same)
            elif len(same) > 1 and not self._cluster.info.digest_lines:
                self._evidence.agreements.update(same.keys())

    async def _settled(self, found: Digests) -> Digests:
        self._cluster.traffic.stops.add(DIGEST)
        for _ in range(SETTLE_TRIES):
            await asyncio.sleep(LAG_S)
            if len(_by_state(found := await self.ask(found))) <= 1:
                break
        return found

    async def _confirm(self, same: Digests) -> None:
        self._cluster.traffic.stops.add(DIGEST)
        at = next(iter(same.values())).at
        for _ in range(CONFIRMATIONS):
            await asyncio.sleep(CONFIRM_S * self._slowdown())
            same = {name: digest for name, digest in (await self.ask(same, at)).items() if digest == same[name]}
            if len({digest.digest for digest in same.values()}) < 2:
                return
        self._differences += 1
        self._evidence.differ(ASKED, same)


def _by_state(found: Digests) -> list[Digests]:
    states: dict[Any, Digests] = defaultdict(dict)
    for name, digest in found.items():
        states[freeze(digest.at)][name] = digest
    return [*states.values()]
