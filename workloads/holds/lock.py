"""The workload `lock`: many clients take a few locks, which end by themselves after a time to live.

holding.py scripts what a client does while it has a lock.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final

from kingslayer.api.errors import ContractError
from kingslayer.api.facets import Lock
from kingslayer.api.features import FINAL_EXPIRY, FULL, Features
from kingslayer.api.plain_values import identifier
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.leases.holds import LOCKS
from kingslayer.checkers.leases.lock_leases import LockLeases
from kingslayer.checkers.locks.checker import MutualExclusion
from kingslayer.generator import Generator, Script, on_keys, once, repeat, sleep, then, until_ok
from kingslayer.history.op import DISCONNECT, Call, freeze
from kingslayer.primitives.lock import LOCK_DISCONNECT, LOCK_EXPIRY
from kingslayer.workloads.holds.holding import LATE_TTLS, Guarded, HoldingClient, HoldingWorkload, OwnGrant
from kingslayer.workloads.padding import padded
from kingslayer.workloads.scripts.times import now_s
from kingslayer.workloads.workload import STUCK_S, key_names, require

PAUSE_S: Final = 0.1
"""A client's mean pause between lock attempts. Without it, a blocking `acquire` would starve."""

HOT_KEYS: Final = ("0", "6")
"""The allowed values of the option `hot_keys`, the default first: the number of extra, briefly held locks.

Ordinary locks are held for seconds, so they change owners only a few times in a short run.
"""
HOT_TURNS: Final = 4
"""How many hot locks a client tries before each ordinary one."""

TRY_SHARE: Final = 0.7
"""The share of requests that use `try_acquire`, if the service has it. The others block, and so test waiting."""
TTL_THIRDS: Final = (1, 1, 2, 3)
"""The times to live that clients ask for, in thirds of the longest. Short ones give a run more expiries."""
_DISCONNECTED_KEY: Final = "left"
"""The lock whose holder disconnects in the final phase."""


class Identities:
    """Detects clients that share one owner id, to which a re-entrant service would rightly grant the same lock.

    That client bug shows as the same few grant ids recurring. If ids are mostly fresh, or equal the fencing tokens, the
    server chose them. A duplicate is then a real double grant, and is left to the checker.
    """

    def __init__(self) -> None:
        self._last: dict[str, OwnGrant] = {}
        self._seen: set[tuple[str, Any]] = set()
        self._repeated = 0

    def note(self, call: Call, hold: OwnGrant) -> None:
        """Record a grant, and check that its id is not shared.

        Raises:
            ContractError: another client holds the lock under the same owner id.
        """
        grant_id = freeze(identifier(hold.grant.id))
        if (call.key, grant_id) in self._seen:
            self._repeated += 1
        self._seen.add((call.key, grant_id))

        last = self._last.get(call.key)
        is_shared = last is not None and now_s() < last.until_s and freeze(identifier(last.grant.id)) == grant_id
        # Ids count as mostly fresh while there are no more repeats than distinct ids.
        is_chosen_by_server = hold.grant.id == hold.token or self._repeated <= len(self._seen)
        rule = "two clients got this id at the same time: give each instance of your lock client its own identity"
        require(is_chosen_by_server or not is_shared, f"lock.{call.f}", hold.grant, rule)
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

        # The server's timer starts later than this, so the client never overestimates its hold.
        asked_s = now_s()
        ttl_s = call.value["ttl_s"]
        self.require_free(call.key)
        take = self._facet.acquire if call.f == "acquire" else self._facet.try_acquire
        grant = await take(padded(call.key, "key"), ttl_s)
        require(
            grant.ttl_s is None or grant.ttl_s > 0,
            f"lock.{call.f}",
            grant,
            "the returned ttl_s must be more than 0, or None",
        )

        # The server may grant another time to live than was asked for.
        ttl_s = ttl_s if grant.ttl_s is None else grant.ttl_s
        hold = OwnGrant(grant, grant.token, {"token": grant.token}, ttl_s, asked_s + ttl_s)
        self._identities.note(call, hold)
        value = self.note(call.key, hold) | {"id": identifier(grant.id)}
        # `ended` means that the service itself called the lease expired when it granted the lock.
        return value | {"ended": True} if grant.ended else value

    async def ask(self, call: Call, hold: OwnGrant) -> bool:
        """Extend, query or release a lock, and return whether it was still held."""
        if call.f == "extend":
            return await self._facet.extend(hold.grant, hold.renewed_for_s(call))
        if call.f == "is_held":
            return await self._facet.is_held(hold.grant)
        if call.f == "release":
            return await self._facet.release(hold.grant)
        raise ContractError(f"the lock client does not support the operation {call.f!r}")


class LockWorkload(HoldingWorkload):
    """Many clients compete for a few locks. A holder releases its lock, extends it, overstays, abandons it, or freezes.

    While the holder's own clock says that it has the lock, it writes to two resources outside the system under test.
    One accepts every write, and the other checks the fencing token. No TTL can prevent a frozen client from writing
    after the next holder has written. So the verdict stays valid, with the note *unsafe*, or *unsafe but fenced* if the
    token check refused every such write. With the fault `freeze`, set `--op-timeout` higher than the TTL.
    """

    name = "lock"
    summary = "clients take locks with a time to live; one client holds each at a time, and fencing tokens grow"
    facets: Sequence[str] = ("lock",)
    options: Mapping[str, Sequence[str]] = MappingProxyType(
        {**HoldingWorkload.options, "hot_keys": HOT_KEYS, FINAL_EXPIRY: ("no", "yes")}
    )
    hold_fs = LOCKS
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
        self._take_f = self._supported("try_acquire", "acquire")[0]
        self.traits = self._traits(("try_acquire", "acquire"), "lock", self._keys)
        self._make_scripts(
            self._keys, lambda f, key, ttl_s: Call(f, key, {"ttl_s": ttl_s}), take=self._take_f, wait="acquire"
        )
        if self.scripts and self.features.ttl_unit != "none":
            self.scripts.times.short_s = self._thirds_s(1)

    def _thirds_s(self, thirds: int) -> float:
        """Return a number of thirds of the longest time to live, as far as the service lets clients choose."""
        return self.features.allowed_ttl_s(round(self._wanted_ttl_s * thirds / 3, 3))

    def _request(self, key: str | None = None) -> Call:
        """Return a request for a lock, with the longest time to live. It blocks only if there is no `try_acquire`."""
        return Call(self._take_f, key, {"ttl_s": self.ttl_s})

    def client(self, facet: Lock) -> Client:
        """Return a client that performs this workload's operations through the system's lock client.

        All clients share `guarded`, the simulated resource to which holders write. `_tracked` replaces a long-lived
        lock by a fresh one when its holder is lost, because nobody could take it again.
        """
        return self._tracked(LockClient(facet, self.guarded, self._identities, self.features))

    def change(self) -> Generator:
        """Return the proof that the healed cluster accepts changes: a lock is acquired, extended and released."""
        return self._last_hold(self._keys, self._request, PAUSE_S)

    def final(self) -> Generator:
        """Return the final operations, which acquire every lock once more.

        If long-lived locks are tied to connections, they also check that a disconnect frees a lock.
        """
        arguments = {"ttl_s": self.ttl_s}
        has_one_lock = len(self._keys) == 1
        tries = until_ok(repeat(then(once(Call(self._take_f, None, arguments)), sleep(PAUSE_S))))
        # `_final_keys` replaces a long-lived lock that may still be held by a fresh one. A service with only one lock
        # has no fresh one, so it is then left out.
        plans: dict[str, Generator] = dict.fromkeys(
            self._final_keys(self._keys + self._hot_keys, has_one=has_one_lock), tries
        )

        # If the lock could also expire, the next grant would not show that the disconnect has freed it.
        only_disconnect_frees = self._is_long_lived and "connection" in self.features.endings
        can_try_extra_lock = "try_acquire" in self.features and not has_one_lock
        if only_disconnect_frees and can_try_extra_lock:
            plans[_DISCONNECTED_KEY] = then(once(Call("acquire", None, arguments)), once(Call(DISCONNECT)), tries)
        # One client works on each lock, so that no rival gets in its way.
        return on_keys(lambda: plans, 1, plans.__getitem__)

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for mutual exclusion, lease expiry, and liveness after the last heal."""
        # An abandoned lock is rightly refused until it has expired, so it is not stuck before then.
        freed_after_s = 0.0 if self._is_long_lived else self.ttl_s + self.late_s
        bound_s = max(STUCK_S, freed_after_s)
        # These must work after the heal too, but the first fault does not wait for them.
        rare = (self.renewal, self.end)
        # This is the promise that the service breaks if one lock is stuck while others work.
        expiry = None if self._is_long_lived else LOCK_EXPIRY
        if LOCK_DISCONNECT in self._promised:
            expiry = LOCK_DISCONNECT
        # An `exclusive` request of unknown outcome may have taken the lock, which would explain the refusals.
        liveness = Liveness((self._take_f,), bound_s, exclusive=("acquire", "try_acquire"), rare=rare, expiry=expiry)

        exclusion = MutualExclusion(self.features)
        leases = LockLeases(late_s=self._specification.late_ns / 1e9, features=self.features)
        return (exclusion, leases, liveness, *self._hold_checkers([exclusion.findings, leases.findings]))

    def process(self, random: Random) -> Script:
        """Yield one client's operations forever: acquire a random lock, use it, and pause."""
        while True:
            yield from self._use_hot_locks(random)
            key = self._choose_key(random, self._keys)
            ttl_s = self._thirds_s(random.choice(TTL_THIRDS))
            f = self._take_f if random.random() < TRY_SHARE else "acquire"
            if (yield Call(f, key, {"ttl_s": ttl_s})) == "ok":
                yield from self.use(random, key, ttl_s)
            yield random.uniform(0, 2 * PAUSE_S)

    def _use_hot_locks(self, random: Random) -> Script:
        """Take a few contended locks in turn, and release each after one write."""
        if not self._hot_keys:
            return
        for _ in range(HOT_TURNS):
            key = self._choose_key(random, self._hot_keys)
            outcome = yield Call(self._take_f, key, {"ttl_s": self._thirds_s(1)})
            if outcome == "info":  # the node is in trouble, and each further try would wait for a timeout
                return
            if outcome == "ok":
                yield Call("write", key)
                yield Call(self.end, key)
