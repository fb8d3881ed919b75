"""Detects lost state with canaries: test values or locks that are stored before a fault and read back after it.

The workload never touches a canary. checkers/every_run/durability.py judges the recorded results.

A lock is read back by trying to take it (`Canary.is_taken`): a refusal shows that it is still held.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

import msgspec

from kingslayer.api.errors import Definite, NotLeader
from kingslayer.api.facets import Facet
from kingslayer.checkers.every_run.durability import CanaryReading, Seen
from kingslayer.checkers.leases.lifetimes import CLOCKS_AGREE
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.worker import CLOSE_S, CONNECT_S
from kingslayer.harness.signals.hooks import TookTooLong, limited
from kingslayer.history.op import CANARY
from kingslayer.workloads.canaries import Canary

TTLS_S: Final = (60.0, 30.0, 10.0, 5.0)
"""The TTLs to try, in order, for the test lease that must survive a fault, until the server accepts one."""
CALL_S: Final = 5.0
"""The timeout of a call. It is generous, because an attempt without an answer can spoil a lock's canary."""
PAUSE_S: Final = 0.1
PAUSE_MAX_S: Final = 1.0
"""The pause between attempts is a tenth of the time waited so far, from PAUSE_S up to this."""
RIVAL_S: Final = 1.0
RIVAL_FACTOR: Final = 4
"""A lock is held if a blocking acquire waits for RIVAL_S, and this many times as long as for a free lock."""
STALE_S: Final = 5.0
"""How long to keep reading a missing test value before it counts as lost. Some systems allow stale reads."""
CONTROL_FACTOR: Final = 1.5
"""If a test lease vanished during a fault, a second one is kept this many times as long without faults.

This control experiment shows whether the fault was to blame. The margin allows for servers that expire locks lazily.
"""
CONTROL_SHARE: Final = 0.9
"""In the fault-free control experiment, the test lease is read back within this fraction of its TTL."""


@dataclass
class _Stored:
    """A test value or lock that the server has acknowledged. Times are seconds since the start of the history.

    `is_touched` says that an attempt to read the lock back may have taken it. A later refusal then proves nothing.
    `misses` counts the reads that did not find the canary.
    """

    key: str
    ttl_s: float
    asked_s: float
    acknowledged_s: float
    is_touched: bool = False
    misses: int = 0
    first_miss_s: float = 0.0


class _Loss(NamedTuple):
    """A canary that was missing at this age."""

    age_s: float
    key: str


async def store_once(facet: Facet, kind: Canary, key: str) -> None:
    """Open a client, store a value or take a lock with it, and close it. Raise what the client raises."""
    async with _opened(facet):
        await limited(CALL_S, kind.store, facet, key, kind.ttl_s)


@asynccontextmanager
async def _opened(facet: Facet) -> AsyncIterator[Facet]:
    """Open a client for the block. An error while it closes must not hide the block's result."""
    try:
        await limited(CONNECT_S, facet.open)
        yield facet
    finally:
        with suppress(Exception):
            await limited(CLOSE_S, facet.close)


class Canaries:
    """Stores a test value or lock (a canary) before faults, and checks afterwards that it is still there.

    Each check uses a new client, so that no open connection or session keeps a canary lock alive.

    Args:
        facet: returns an unopened client for a node.
        faults_s: the longest planned time between two checks.
    """

    def __init__(
        self, kind: Canary, facet: Callable[[str], Facet], nodes: Sequence[str], recorder: Recorder, faults_s: float
    ) -> None:
        self._kind = kind
        self._facet = facet
        self._nodes = deque(nodes)
        self._recorder = recorder
        self._keys = (f"canary{number}" for number in itertools.count(1))
        # The first choice outlasts even the longest faults. A TTL below the one known to work would gain nothing.
        self._ttls_s = [ttl_s for ttl_s in (TTLS_S[0] + round(faults_s), *TTLS_S) if 0 < kind.ttl_s < ttl_s]
        self.last_error = ""
        self._current: _Stored | None = None
        self._losses: list[_Loss] = []

    @property
    def ttl_s(self) -> float:
        """The TTL of the test lock or lease that was stored last; 0 if there is none, or if it never expires."""
        return self._current.ttl_s if self._current else 0.0

    async def renew(self, patience_s: float, node: str = "", control_of: str = "") -> bool:
        """Store a new test value or lock (a canary), and record whether the previous one still exists.

        The nodes are tried in turn. Return False if none completes both steps within `patience_s`.

        Args:
            node: the node to ask first.
            control_of: the key of a lost canary, if this call is part of the fault-free experiment in `control`.
        """
        # One lost value is proof enough. A lost lease is not, because `control` needs further ones.
        if self._losses and not self._kind.ttl_s:
            return True
        end_s = self._now_s() + patience_s
        if node:
            self._nodes.rotate(-self._nodes.index(node))
        while self._now_s() < end_s:
            try:
                if await self._visit(self._nodes[0], control_of):
                    return True
            except Exception as error:  # a client may raise anything; the workload's clients report their mistakes
                self.last_error = str(error) or type(error).__name__
            self._nodes.rotate(-1)
            waited_s = patience_s - end_s + self._now_s()
            await asyncio.sleep(max(PAUSE_S, min(PAUSE_MAX_S, waited_s / 10)))
        return False

    async def control(self, patience_s: float, tell: Callable[[str], None]) -> None:
        """If a test lease vanished before its TTL expired, check whether another one lasts longer without faults.

        This control experiment tells a loss caused by a fault from a server that always expires locks early.
        """
        has_lost_lease = self._losses and self._kind.ttl_s
        if not has_lost_lease or self._current is None:
            return

        age_s, key = min(self._losses)  # the youngest loss needs the shortest experiment
        # The extra second keeps a margin even if the lease was lost almost at once.
        lasts_s = min(CONTROL_FACTOR * age_s + 1, CONTROL_SHARE * self._current.ttl_s)
        if lasts_s <= age_s:
            return  # the TTL is too short to outlast the lost lease

        tell(f"a {self._kind.what} was gone after {age_s:.1f} s; testing whether one lasts longer without faults")
        await asyncio.sleep(self._current.acknowledged_s + lasts_s - self._now_s())
        await self.renew(patience_s, control_of=key)

    async def _visit(self, node: str, control_of: str) -> bool:
        """Store a new test value or lock on `node`, then read the previous one. Return False if that was inconclusive.

        For locks the order matters: once the node has granted a new lock, its refusal of the old lock shows that the
        old lock is still held.
        """
        async with _opened(self._facet(node)) as facet:
            new = await self._store(facet)
            if old := self._current:
                seen = await self._read_back(node, facet, old, new)
                if seen is None:
                    return False
                self._record(node, old, seen, control_of)
        self._record(node, new, "stored")
        self._current = new
        return True

    async def _store(self, facet: Facet) -> _Stored:
        """Store a canary with the longest TTL that the server accepts, so that it outlives the fault.

        Each attempt has a new key, because a failed one may still have taken effect.
        """

        async def ask(ttl_s: float) -> _Stored:
            key = next(self._keys)
            asked_s = self._now_s()
            granted_s = await limited(CALL_S, self._kind.store, facet, key, ttl_s)
            return _Stored(key, granted_s, asked_s, self._now_s())

        for ttl_s in self._ttls_s:
            try:
                return await ask(ttl_s)
            except (NotLeader, TookTooLong):  # these say nothing about the TTL
                raise
            except Exception:  # noqa: S112 - servers refuse a long time to live in many ways
                continue
        return await ask(self._kind.ttl_s)

    async def _read_back(self, node: str, facet: Facet, old: _Stored, new: _Stored) -> Seen | None:
        """Look up a test value or lock that was stored earlier: return "found", "missing", "expired" or "unclear".

        Return None if it is absent but the read may be stale, so that the caller should retry on another node.
        """
        was_touched = old.is_touched
        old.is_touched = self._kind.is_taken
        try:
            if await self._is_there(node, facet, old.key, new.acknowledged_s - new.asked_s):
                return "unclear" if was_touched else "found"
        except Definite:
            old.is_touched = was_touched  # this attempt certainly took nothing
            raise
        now_s = self._now_s()
        earliest_expiry_s = old.ttl_s * (1 - CLOCKS_AGREE)  # the server's clock may run a little fast
        if 0 < earliest_expiry_s <= now_s - old.asked_s:
            return "expired"

        old.misses += 1
        old.first_miss_s = old.first_miss_s or now_s
        may_be_stale = old.misses < len(self._nodes) or now_s < old.first_miss_s + STALE_S
        if may_be_stale and not self._kind.is_taken:  # a second grant of a lock is never just a stale read
            return None
        self._losses.append(_Loss(now_s - old.asked_s, old.key))
        return "missing"

    async def _is_there(self, node: str, facet: Facet, key: str, free_grant_s: float) -> bool:
        """Return whether the test value or lock that was stored under `key` still exists.

        A refused lock is confirmed by a second client, to rule out a quota or a rate limit. `free_grant_s` is how long
        this node has just taken to grant a free lock.
        """
        is_there = await self._ask(facet, key, free_grant_s)
        if not (is_there and self._kind.is_taken):
            return is_there
        await asyncio.sleep(PAUSE_S)
        async with _opened(self._facet(node)) as other:
            return await self._ask(other, key, free_grant_s)

    async def _ask(self, facet: Facet, key: str, free_grant_s: float) -> bool:
        """Ask once whether a canary exists. Where an acquire blocks instead of refusing, a long wait means yes."""
        kind = self._kind
        try:
            limit_s = max(RIVAL_S, RIVAL_FACTOR * free_grant_s) if kind.blocks else CALL_S
            return await limited(limit_s, kind.is_there, facet, key, kind.ttl_s)
        except TookTooLong:
            if not kind.blocks:
                raise
            return True

    def _record(self, node: str, canary: _Stored, seen: Seen, control_of: str = "") -> None:
        """Record what a node has shown of a canary, for the checker of durability."""
        value = msgspec.to_builtins(CanaryReading(self._kind.what, seen, canary.ttl_s, control_of))
        self._recorder.record(f"{CANARY}:{node}", "ok", CANARY, node, canary.key, value)

    def _now_s(self) -> float:
        return self._recorder.now_ns() / 1e9
