"""Stores canaries before faults, and reads them back. checkers/every_run/durability.py judges the recorded results."""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

import msgspec

from kingslayer.api.facets import Facet
from kingslayer.api.protocols import Client
from kingslayer.checkers.every_run.durability import CanaryReading, Seen
from kingslayer.harness.cluster.evidence.spare_state import CALL_S, SpareState
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.signals.hooks import limited
from kingslayer.harness.run.worker import CLOSE_S, CONNECT_S
from kingslayer.history.op import CANARY
from kingslayer.workloads.data.canaries import Canary


@asynccontextmanager
async def opened(client: Client | Facet) -> AsyncIterator[Any]:
    """Open a client for the block. An error while it closes must not hide the block's result."""
    try:
        await limited(CONNECT_S, client.open)
        yield client
    finally:
        with suppress(Exception):
            await limited(CLOSE_S, client.close)


class Canaries(SpareState):
    """The canaries of a run. `facet` returns an unopened client for a node."""

    what = "canary"

    def __init__(self, kind: Canary, facet: Callable[[str], Facet], nodes: Sequence[str], recorder: Recorder) -> None:
        super().__init__(nodes)
        self._kind = kind
        self._facet = facet
        self._recorder = recorder
        self._keys = (f"canary{number}" for number in itertools.count(1))
        self._stored_key = ""
        self._has_lost_one = False

    async def _visit(self, node: str) -> bool:
        """Store a new canary through a node, and read the previous one back. Return whether that was conclusive."""
        if self._has_lost_one:  # that is proof enough
            return True
        try:
            async with opened(self._facet(node)) as facet:
                key = next(self._keys)
                await limited(CALL_S, self._kind.store, facet, key)
                if self._stored_key and not await self._read_back(node, facet):
                    return False
        except Exception as error:  # a client may raise anything; the workload's clients report their mistakes
            self.last_error = str(error) or type(error).__name__
            return False

        self._record(node, key, "stored")
        self._stored_key = key
        return True

    async def _read_back(self, node: str, facet: Facet) -> bool:
        """Record whether the last canary exists. Return False if it is absent, but the read may be stale."""
        if await limited(CALL_S, self._kind.is_there, facet, self._stored_key):
            self._record(node, self._stored_key, "found")
            return True

        if not self._note_miss():
            return False
        self._has_lost_one = True
        self._record(node, self._stored_key, "missing")
        return True

    def _record(self, node: str, key: str, seen: Seen) -> None:
        value = msgspec.to_builtins(CanaryReading("key", seen))
        self._recorder.record(f"{CANARY}:{node}", "ok", CANARY, node, key, value)
