"""The steps of a run that a test directs. They are those of any run on a cluster, with another source of faults."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import AsyncExitStack, asynccontextmanager

from msgspec.structs import replace

from kingslayer.api.facets import Facet
from kingslayer.api.features import FULL
from kingslayer.api.protocols import Client
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.driving.scripts import can_move_holders
from kingslayer.harness.cluster.experiment.source import FaultsOfTest
from kingslayer.harness.cluster.fault_source import Setting
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.cluster.subject import ClusterSubject
from kingslayer.harness.run.runner import Run, Started
from kingslayer.history.history import History
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunRecord
from kingslayer.workloads.requests.base import Memory


class ExperimentSubject(ClusterSubject):
    """A run without a plan of faults.

    Args:
        test: the id of the test.
        possible: the families of faults for which the machines are equipped.

    Attributes:
        has_begun: is set when the test may start. `source` is there from then on.
        at_end: closes what the test has opened, after the last request of the run.
    """

    source: FaultsOfTest

    def __init__(self, cluster: Cluster, draft: Draft, test: str, possible: Collection[str]) -> None:
        super().__init__(cluster, draft, make_source=self._new_source)
        self.test = test
        self.cluster = cluster
        self.possible_families = possible
        self.has_begun = asyncio.Event()
        self.at_end = AsyncExitStack()

    def _new_source(self, run: Run, setting: Setting) -> FaultsOfTest:
        self.source = FaultsOfTest(run, setting, self.has_begun)
        return self.source

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Start as any run does. What the test has opened is closed before the logs are fetched."""
        async with super().running(run) as started, self.at_end:
            yield started

    def explained(self, summary: Summary, history: History, record: RunRecord) -> Summary:
        """Add the command that repeats the test."""
        return replace(super().explained(summary, history, record), repeated_by=self.config.replay)

    def new_memory(self) -> Memory:
        """Return what the test's clients share."""
        moves_holders = can_move_holders(self.cluster.system, self.config, self.workload)
        return Memory(self.workload, self._features or FULL, moves_holders, self.config.options.get("keys") == "1")

    async def compare_replicas_anew(self) -> None:
        """Compare the replicas with nothing that they had before."""
        assert self._replicas is not None
        await self._replicas.begin_anew()

    def facets_at(self, node: str) -> list[Facet]:
        """Return new clients of the system for a node, one for each facet of the workload."""
        return self._facets_of(self.workload, node)

    def client_through(self, facets: Sequence[Facet]) -> Client:
        """Return a client of the workload that uses these clients of the system."""
        return self._client_through(self.workload, facets)

    async def use_relays(self) -> None:
        """From now on, let all clients connect through the relays that the faults on connections need."""
        if not self.cluster.relays:
            await self.at_end.enter_async_context(self.cluster.relayed())
            self.source.drive.reconnect()
