"""The workload `lock`: many clients take a few locks, which end by themselves after a time to live."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final

from kingslayer.api.errors import ContractError
from kingslayer.api.facets import Lock
from kingslayer.api.features import FULL, Features
from kingslayer.api.plain_values import identifier
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.leases.holds import LOCKS
from kingslayer.checkers.leases.lock_leases import LockLeases
from kingslayer.checkers.locks.checker import MutualExclusion
from kingslayer.generator import Generator, Script, on_keys, once, repeat, sleep, then, until_ok
from kingslayer.history.op import DISCONNECT, Call, freeze
from kingslayer.promises.holds import LOCK_DISCONNECT, LOCK_EXPIRY
from kingslayer.workloads import canaries
from kingslayer.workloads.holding import LATE_TTLS, Guarded, HoldingClient, HoldingWorkload, OwnGrant, now_s
from kingslayer.workloads.workload import STUCK_S, key_names, require

PAUSE_S: Final = 0.1
"""A client's mean pause between lock attempts. Without it, a blocking `acquire` would starve."""

HOT_KEYS: Final = ("0", "6")
"""The allowed values of the option `hot_keys`, the default first: the number of extra, briefly held locks.

Ordinary locks are held for seconds, so they change owners only a few times in a short run.
"""
HOT_TURNS: Final = 4


class Identities:
    """Detects clients that share one owner id, to which a re-entrant service would rightly grant the same lock.

    That client bug shows as the same few grant ids recurring. If ids are mostly fresh, or equal the fencing tokens, the
    server chose them. A duplicate is then a real double grant, and is left to the checker.
    """

    def __init__(self) -> None:
        self._last: dict[str, OwnGrant] = {}
        self._seen: set[tuple[str, Any]] = set()
        self._repeated = 0

    def granted_s(self, key: str) -> float:
        """Return the time to live of a lock's last grant."""
        return self._last[key].ttl_s

    def note(self, call: Call, hold: OwnGrant) -> None:
        """Record a grant, and check that its id is not shared.

        Raises:
            ContractError: another client holds the lock under the same owner id.
        """
        name = (call.key, freeze(identifier(hold.given.id)))
        self._repeated += name in self._seen
        self._seen.add(name)
        last = self._last.get(call.key)
        shared = last is not None and now_s() < last.until_s and freeze(identifier(last.given.id)) == name[1]
        rule = "two clients got this id at the same time: give each instance of your lock client its own identity"
        chosen = hold.given.id == hold.token or self._repeated <= len(self._seen)
        require(chosen or not shared, f"lock.{call.f}", hold.given, rule)
        self._last[call.key] = hold


class LockClient(HoldingClient):
    """The client of the lock workload: performs acquire, try_acquire, extend, is_held, release, freeze and write."""

    _facet: Lock

    def __init__(self, facet: Lock, guarded: Guarded, identities: Identities, features: Features = FULL) -> None:
        super().__init__(facet, guarded, features)
        self._identities = identities

    async def invoke(self, call: Call) -> Any:
        """Perform one call, and return its value for the history, which includes the fencing token."""
        if call.f not in ("acquire", "try_acquire"):
            return await super().invoke(call)
        asked_s = now_s()
        ttl_s = call.value["ttl_s"]
        self.require_free(call.key)
        take = self._facet.acquire if call.f == "acquire" else self._facet.try_acquire
        grant = await take(call.key, ttl_s)
        require(
            grant.ttl_s is None or grant.ttl_s > 0,
            f"lock.{call.f}",
            grant,
            "the returned ttl_s must be more than 0, or None",
        )
        ttl_s = ttl_s if grant.ttl_s is None else grant.ttl_s
        hold = OwnGrant(grant, grant.token, {"token": grant.token}, ttl_s, asked_s + ttl_s)
        self._identities.note(call, hold)
        value = self.note(call.key, hold) | {"id": identifier(grant.id)}
        return value | {"ended": True} if grant.ended else value

    async def ask(self, call: Call, hold: OwnGrant) -> bool:
        """Extend, query or release a lock, and return whether it was still held."""
        if call.f == "extend":
            return await self._facet.extend(hold.given, hold.ttl_s)
        if call.f == "is_held":
            return await self._facet.is_held(hold.given)
        if call.f == "release":
            return await self._facet.release(hold.given)
        raise ContractError(f"the lock client does not support the operation {call.f!r}")


class LockWorkload(HoldingWorkload):
    """The lock workload: each client repeatedly acquires a random lock, and writes to the resource that it protects.

    Args:
        options: ttl_s, the longest time to live in seconds. Clients also request 1/3 and 2/3 of it.
            hot_keys, the number of extra locks that a client holds for just one write.
    """

    name = "lock"
    summary = "clients take locks with a time to live; one client holds each at a time, and fencing tokens grow"
    facets: Sequence[str] = ("lock",)
    options: Mapping[str, Sequence[str]] = MappingProxyType({**HoldingWorkload.options, "hot_keys": HOT_KEYS})
    usual_ttl_s = 3.0
    renewal = "extend"
    end = "release"
    questions = ("is_held",)

    def __init__(self, options: Mapping[str, Any]) -> None:
        super().__init__(options)
        self.late_s = LATE_TTLS * self.ttl_s
        self._keys = key_names(options, "l")
        self._hot_keys = key_names(options, "hot", "hot_keys", HOT_KEYS)
        self._identities = Identities()
        self._take = self._supported("try_acquire", "acquire")[0]
        canary = canaries.LOCK if "try_acquire" in self.features else canaries.AWAITED_LOCK
        self.traits = self._traits(("try_acquire", "acquire"), canary, self._keys)
        self._set_stage(
            self._keys,
            self._taking,
            blocks="try_acquire" not in self.features,
            brief_ttl_s=self.features.ttl_s or round(self.ttl_s / 3, 3),
            granted_s=self._identities.granted_s,
        )

    def _taking(self, key: str | None = None) -> Call:
        return Call(self._take, key, {"ttl_s": self.ttl_s})

    def client(self, facet: Lock) -> Client:
        """Return a client that performs this workload's operations through the system's lock client."""
        return self._tracked(LockClient(facet, self.guarded, self._identities, self.features))

    def change(self) -> Generator:
        """Return the final change: a lock is acquired, extended and released."""
        return self._last_hold(self._keys, self._taking, PAUSE_S)

    def final(self) -> Generator:
        """Return the final operations, which acquire every lock once more.

        If long-lived locks are tied to connections, they also check that a disconnect frees a lock.
        """
        asked = {"ttl_s": self.ttl_s}
        has_one = len(self._keys) == 1
        tries = until_ok(repeat(then(once(Call(self._take, None, asked)), sleep(PAUSE_S))))
        plans: dict[str, Generator] = dict.fromkeys(
            self._final_keys(self._keys + self._hot_keys, has_one=has_one), tries
        )
        if (
            self._is_long_lived
            and "connection" in self.features.endings
            and "try_acquire" in self.features
            and not has_one
        ):
            plans["left"] = then(once(Call("acquire", None, asked)), once(Call(DISCONNECT)), tries)
        return on_keys(lambda: plans, 1, plans.__getitem__)

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for mutual exclusion, lease expiry, and liveness after the last heal."""
        freed_s = 0.0 if self._is_long_lived else self.ttl_s + self.late_s
        bound_s = max(STUCK_S, freed_s)
        rare = (self.renewal, self.end)
        expiry = None if self._is_long_lived else LOCK_EXPIRY
        if LOCK_DISCONNECT in self._promised:
            expiry = LOCK_DISCONNECT
        free = Liveness((self._take,), bound_s, exclusive=("acquire", "try_acquire"), rare=rare, expiry=expiry)
        exclusion = MutualExclusion(self.features)
        leases = LockLeases(late_s=self._specification.late_ns / 1e9, features=self.features)
        return (exclusion, leases, free, *self._hold_checkers(LOCKS, [exclusion.findings, leases.findings]))

    def process(self, random: Random) -> Script:
        """Yield one client's operations forever: acquire a random lock, use it, and pause."""
        while True:
            yield from self._use_hot_locks(random)
            key = self._choose_key(random, self._keys)
            ttl_s = self.features.ttl_s or round(self.ttl_s * random.choice((1, 1, 2, 3)) / 3, 3)
            f = self._take if random.random() < 0.7 else "acquire"
            if (yield Call(f, key, {"ttl_s": ttl_s})) == "ok":
                yield from self.use(random, key, ttl_s)
            yield random.uniform(0, 2 * PAUSE_S)

    def _use_hot_locks(self, random: Random) -> Script:
        """Take a few contended locks in turn, and release each after one write."""
        for _ in range(HOT_TURNS if self._hot_keys else 0):
            key = self._choose_key(random, self._hot_keys)
            outcome = yield Call(self._take, key, {"ttl_s": self.features.ttl_s or round(self.ttl_s / 3, 3)})
            if outcome == "info":  # the node is in trouble
                return
            if outcome == "ok":
                yield Call("write", key)
                yield Call(self.end, key)
