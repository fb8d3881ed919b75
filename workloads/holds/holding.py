"""The common base of the workloads `lock` and `election`, whose clients hold a lease on a protected resource.

A lock or a leadership protects a resource outside the system. While a client believes that it holds it, the client
writes to that resource. Like a careful program, it counts the time to live on its own clock, from just before it sent
its request or its last renewal.

A client may check its clock, freeze for longer than the time to live, and then write without another check. No lock can
prevent that; only a resource that checks fencing tokens can.

A hold is *long-lived* if it never expires, or too late for a run to wait.

A client raises `NotSent` for an operation that it skips.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from random import Random
from types import MappingProxyType
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import NotSent
from kingslayer.api.facets import Facet
from kingslayer.api.features import FULL, LONGER_RENEWALS, NAMED_GRANTS, PORTABLE_GRANTS, Features
from kingslayer.api.holders import of_holder
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.stats import EXPIRED
from kingslayer.checkers.findings import Finding
from kingslayer.checkers.leases.holds import holds
from kingslayer.checkers.leases.lifetimes import LeaseHold
from kingslayer.checkers.life_cycles import Cycle, State, cycles_of
from kingslayer.checkers.locks.answers import HoldAnswers
from kingslayer.checkers.locks.evidence import Holders
from kingslayer.checkers.locks.kept import KeptHolds
from kingslayer.checkers.locks.specification import HoldSpecification
from kingslayer.checkers.races import RACE, TWIN_OF
from kingslayer.generator import Context, Generator, Script, Source, Wait, on_keys, script
from kingslayer.history.history import History
from kingslayer.history.op import AGAIN, DISCONNECT, FORMER, INDISTINCT, Call, without_holder
from kingslayer.primitives import roles
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.lock import LOCK_FINAL_EXPIRY
from kingslayer.primitives.registry import resolve
from kingslayer.promises.facts import AWAITED_S, RETURN_S
from kingslayer.workloads.holds.kept import KeptScript
from kingslayer.workloads.holds.lasting_keys import LastingKeys, OrphanTracker
from kingslayer.workloads.holds.operations import HoldOperations
from kingslayer.workloads.holds.source import HoldScripts
from kingslayer.workloads.padding import Bulk
from kingslayer.workloads.scripts.options import SCRIPT_OPTIONS, Mode, mode_in
from kingslayer.workloads.scripts.times import Times, now_s
from kingslayer.workloads.workload import (
    KEYS,
    LAST,
    LONG_TTL_S,
    FacetClient,
    Traits,
    features_in,
    is_same,
    seconds_option,
)

LATE_TTLS: Final = 2.0
"""The grace period for freeing an expired lock, in multiples of the longest TTL. A new leader may extend locks."""

LATE_MIN_S: Final = 2.0
"""The minimum grace period for expiry, because a service may sweep expired locks only about once a second."""

BULK_TTL_S: Final = 30.0
"""The holds of a growth must last until the end of its episode, when rivals ask for them."""
BULK_HOLDS: Final = 500
"""The maximum number of holds in one growth."""

FEW_CLIENTS: Final = 3
"""This many clients or fewer may never meet on six keys in a short run, so they use fewer keys than they are."""


class Guarded:
    """Simulates the resources that locks protect.

    Each key has two: one unfenced, and one that checks fencing tokens.

    All clients share this object, so writes are totally ordered, whatever the network does.

    Attributes:
        first_grants: the first grant of each key of a race, about which a twin may send a request.
    """

    def __init__(self) -> None:
        self.first_grants: dict[str, OwnGrant] = {}
        self._sequence = 0
        self._greatest: dict[Any, int] = {}

    def write(self, key: Any, token: int | None) -> dict[str, Any]:
        """Atomically write to a key's unfenced resource and to its fenced one.

        Args:
            key: the lock or the election.
            token: the writer's fencing token, if it has one.

        Returns:
            "sequence": this write's 1-based index among all writes of the run; "fenced": whether the resource that
            checks tokens accepted it, None without a token.
        """
        self._sequence += 1
        if token is None:
            return {"sequence": self._sequence, "fenced": None}
        accepted = token >= self._greatest.get(key, token)
        if accepted:
            self._greatest[key] = token
        return {"sequence": self._sequence, "fenced": accepted}


@dataclass(slots=True)
class OwnGrant:
    """A client's record of a lock or a leadership that it was granted.

    Attributes:
        grant: the Grant or Leadership that the system's client returned.
        token: the fencing token or the term.
        identity: what the history records to identify it.
        until_s: when the hold expires, by the client's own clock.
        frozen: the client froze after its last expiry check, so its next write is unchecked.
    """

    grant: Any
    token: int | None
    identity: dict[str, Any]
    ttl_s: float
    until_s: float
    frozen: bool = False

    def renewed_for_s(self, renewal: Call) -> float:
        """Return the time to live that a renewal asks for."""
        ttl_s: float = (renewal.value or {}).get("ttl_s", self.ttl_s)
        return ttl_s


@dataclass(slots=True)
class _Grants:
    """One holder's grants by key: the current ones, and those that it has released or replaced."""

    current: dict[str, OwnGrant] = field(default_factory=dict)
    former: dict[str, OwnGrant] = field(default_factory=dict)


class HoldingClient(FacetClient, ABC):
    """The base class of lock and election clients: renews, releases, freezes, and writes to the protected resource."""

    def __init__(self, facet: Facet, guarded: Guarded, features: Features = FULL) -> None:
        super().__init__(facet)
        self._guarded = guarded
        self._features = features
        self._grants = _Grants()

    @property
    def holds(self) -> dict[str, OwnGrant]:
        """The current grants of the holder for which the present call is made."""
        return of_holder(self._grants).current

    @property
    def _former(self) -> dict[str, OwnGrant]:
        return of_holder(self._grants).former

    def note(self, key: str, hold: OwnGrant) -> dict[str, Any]:
        """Remember a newly granted lock or leadership, and return the value to record in the history.

        The grant that it replaces is kept, because a life cycle may still send a request about that one.
        """
        if key in self.holds:
            self._former[key] = self.holds[key]
        self.holds[key] = hold
        if str(key).startswith(RACE):  # in a race, a twin may borrow this grant
            self._guarded.first_grants.setdefault(key, hold)
        if not self._features.expires:
            hold.until_s = math.inf
        return hold.identity | {"ttl_s": hold.ttl_s if self._features.expires else None}

    def require_free(self, key: str) -> None:
        """Refuse to acquire a key that this client still holds, because a re-entrant service would grant it again.

        Raises:
            Definite: the client believes that it holds the key.
        """
        hold = self.holds.get(key)
        if hold is not None and now_s() < hold.until_s:
            raise NotSent("this client holds it already")

    @abstractmethod
    async def ask(self, call: Call, hold: OwnGrant) -> bool:
        """Renew, release or query a lock or leadership, and return whether the service still considered it held."""

    async def invoke(self, call: Call) -> Any:
        """Perform an operation on a lock or leadership that this client was granted, and return its history value."""
        if call.f == DISCONNECT:
            self.holds.clear()
            return await self.reconnect()
        if call.value and TWIN_OF in call.value:
            return await self._ask_as_twin(call)

        call = replace(call, value=without_holder(call.value))
        hold = self._hold_of(call)
        # This is only the last look at the clock. The silence itself is a pause in the script.
        if call.f == "freeze":
            _require_unexpired(hold)
            hold.frozen = True
            return hold.identity
        if call.f == "write":
            return hold.identity | await self._write(call.key, hold)
        return hold.identity | {"held": await self._ask_and_update(call, hold)}

    async def _ask_as_twin(self, call: Call) -> dict[str, Any]:
        """Send a request about another client's grant, so that it can race with that client's own request."""
        borrowed = self._guarded.first_grants[call.key]
        if call.f in roles.HOLD_ENDS:
            # The owner shares this record, and must stop relying on a grant that its twin releases.
            borrowed.until_s = 0.0
        return borrowed.identity | {"held": await self.ask(call, borrowed)}

    def _hold_of(self, call: Call) -> OwnGrant:
        """Return the grant that a call is about: the current one, a released one (AGAIN), or a replaced one (FORMER).

        Raises:
            NotSent: there is none, or the service could not tell the replaced grant from the current one.
        """
        grants = self._former if call.value in (AGAIN, FORMER) else self.holds
        hold = grants.get(call.key)
        if hold is None:
            raise NotSent("this client does not hold it")
        if call.value == FORMER and is_same(hold.grant, self.holds[call.key].grant):
            raise NotSent(INDISTINCT)
        return hold

    async def _ask_and_update(self, call: Call, hold: OwnGrant) -> bool:
        """Do `ask`, and update until when this client believes that it has the hold."""
        asked_s = now_s()
        if call.f in roles.HOLD_ENDS:  # a release may take effect even if its answer is lost
            hold.until_s = 0.0
        is_held = await self.ask(call, hold)

        # A call with a value is marked AGAIN or FORMER, so it is about an older grant.
        has_ended_current = call.f in roles.HOLD_ENDS and call.value is None
        if has_ended_current:
            self._former[call.key] = self.holds.pop(call.key)
        elif not is_held:
            hold.until_s = 0.0
        elif call.f in roles.HOLD_RENEWALS and self._features.expires:
            hold.until_s = asked_s + hold.renewed_for_s(call)
        return is_held

    async def _write(self, key: str, hold: OwnGrant) -> dict[str, Any]:
        """Write to the protected resource, unless the lease has expired by the client's clock.

        The first write after a freeze skips that check, like a program that was paused between check and write.
        """
        if not hold.frozen:
            _require_unexpired(hold)
        hold.frozen = False
        # The fault `freeze` can stop the client here, between its check and its write.
        await self.alive()
        return self._guarded.write(key, hold.token)


def _require_unexpired(hold: OwnGrant) -> None:
    """Refuse to act on a hold that has expired by the client's own clock, as a careful program does."""
    if now_s() >= hold.until_s:
        raise NotSent(EXPIRED)


@dataclass
class _WithClients(Generator, Source):
    """Tells a workload how many clients the run has, which its scripts cannot see."""

    inner: Generator
    note_clients: Callable[[int], None]
    _source: Source | None = None

    def start(self, random: Random) -> Source:
        return _WithClients(self.inner, self.note_clients, self.inner.start(random))

    def next(self, context: Context) -> Call | Wait | None:
        assert self._source is not None
        self.note_clients(context.clients)
        return self._source.next(context)


class HoldingWorkload(ABC):
    """The base class of the lock and election workloads. It scripts how a holder behaves.

    Attributes:
        hold_fs: the operations from which holds are read.
        usual_ttl_s: the time to live without the option `ttl_s`.
        renewal, end: the names of the operations that renew and release a hold.
        questions: the names of other operations that ask whether the lock or leadership is still held.
        late_s: how much longer than the time to live a client sometimes freezes.
    """

    options: Mapping[str, Sequence[str]] = MappingProxyType({"ttl_s": (), "keys": KEYS, **SCRIPT_OPTIONS})
    facets: Sequence[str]
    traits: Traits
    hold_fs: Sequence[str]
    usual_ttl_s: float
    renewal: str
    end: str
    questions: Sequence[str] = ()
    late_s = 0.0

    def __init__(self, options: Mapping[str, Any]) -> None:
        features = features_in(options)
        self.features = features
        # `features.ttl_s` is set if the server dictates the TTL, and then no option can change it.
        self._wanted_ttl_s = seconds_option(options, "ttl_s", self.usual_ttl_s)
        self.ttl_s = features.allowed_ttl_s(self._wanted_ttl_s)
        self._promised = resolve(self.facets[0], features)
        grace_s = max(LATE_TTLS * self.ttl_s, LATE_MIN_S)
        self._primitive = BUILT_IN[self.facets[0]]
        self._specification: HoldSpecification = self._primitive.specification(
            self._promised, grace_s, features.lock_delay_s
        )
        # The number of clients is known only once the generator runs.
        self._clients: float = math.inf
        self.guarded = Guarded()
        self._is_long_lived = not features.expires or (features.ttl_s or 0) > LONG_TTL_S
        self._lasting = LastingKeys()
        self._options = options
        # How long a service may withhold an expired hold. If it declares no lock delay, it may still have one.
        self._delay_s = (features.lock_delay_s or RETURN_S) if features.expires else 0.0
        self.scripts: HoldScripts | None = None
        self.kept: KeptScript | None = None

    def _make_scripts(
        self, keys: Sequence[str], request: Callable[[str, str, float], Call], *, take: str, wait: str, look: str = ""
    ) -> None:
        """Set `scripts`, `kept` and the trait `bulk`. Each needs fresh keys, so `keys=1` rules them out.

        Args:
            request: returns the request for a key, from the operation, the key and the time to live.
            take, wait, look: see HoldOperations.
        """
        mode = mode_in(self._options)
        if len(keys) == 1:
            return

        def first_supported(*fs: str) -> str:
            return next(iter(self._supported(*fs)), "")

        ttl_s = self.features.allowed_ttl_s(max(BULK_TTL_S, self.ttl_s))

        def take_large(key: str) -> Call:
            return request(take, key, ttl_s)

        # A rival sends the same request as the holder.
        self.traits = self.traits._replace(bulk=Bulk(("key",), take_large, BULK_HOLDS, ask=take_large, ttl_s=ttl_s))

        facts = self._promised.facts
        operations = HoldOperations(
            take=take,
            wait=wait,
            renew=first_supported(self.renewal),
            check=first_supported(*self.questions),
            look=first_supported(look),
            end=first_supported(self.end),
            calls=lambda f, key, ttl_s: [request(f, key, ttl_s)],
            names_grants=NAMED_GRANTS in facts and bool(first_supported(self.end)),
            unnamed=self.features.not_for.get(NAMED_GRANTS, ()),
            is_portable=PORTABLE_GRANTS in facts,
            renews_longer=LONGER_RENEWALS in facts,
        )

        expires = self.features.expires and self.ttl_s <= AWAITED_S
        cycles = cycles_of(operations.of_holder, expires=expires, has_successors=True, named=operations.named)
        if expires and LOCK_FINAL_EXPIRY in self._promised:
            # The service promises that an expiry is final, so also send requests long after one.
            cycles += [Cycle(State.LONG_EXPIRED, f) for f in operations.of_holder if f != operations.end]

        times = Times(self.features, self.ttl_s, self._specification.late_ns / 1e9, self._delay_s, expires=expires)
        if cycles and mode is not Mode.NO:
            self.scripts = HoldScripts(self._options, cycles, times, operations)
        if not self.features.needs_connection:  # such a hold need not survive a restart
            source = HoldScripts({}, cycles, copy(times), operations)
            self.kept = KeptScript(source, KeptHolds(self._holds))

    def _holds(self, history: History) -> Iterator[LeaseHold]:
        return chain.from_iterable(holds(history, self.hold_fs, self.features).values())

    def _hold_checkers(self, rules: Sequence[Callable[[History], Iterable[Finding]]]) -> list[Checker]:
        """Return the checkers that count how often each promise was tested, and those that judge the life cycles.

        `rules` are the workload's own checks: a key that they accuse is not reported a second time.
        """
        read_holds = self._holds
        specification = self._specification
        # Only `cycles=all` plays every script for sure, so only then must a released key be seen to change hands.
        is_required = self.scripts is not None and self.scripts.mode is Mode.ALL and not self.scripts.given
        checkers: list[Checker] = [
            Holders(
                read_holds,
                specification,
                self.features,
                needs_handover=is_required,
                primitive=self._primitive,
            )
        ]
        if self.scripts:
            checkers.append(HoldAnswers(specification, read_holds, rules))
            checkers += self.scripts.checkers(read_holds, specification.late_ns)
        return checkers

    def _choose_key(self, random: Random, keys: Sequence[str]) -> str:
        """Return a random key. With few clients, use fewer keys than clients, so that they contend."""
        if self._clients <= FEW_CLIENTS:
            keys = keys[: max(1, int(self._clients) - 1)]
        return self._lasting.choose(random, keys)

    def _note_clients(self, clients: int) -> None:
        self._clients = clients

    def _tracked(self, client: Client) -> Client:
        """Wrap a client of long-lived holds, so that a key is replaced when nobody can release it any more."""
        return OrphanTracker(client, self._lasting) if self._is_long_lived else client

    def _supported(self, *operations: str) -> list[str]:
        """Filter out the operations that the service does not support."""
        return [f for f in operations if self.features.has_method(self.facets[0], f)]

    def _final_keys(self, keys: Sequence[str], *, has_one: bool) -> Sequence[str]:
        """Return the keys that must be acquirable in the final phase.

        A long-lived key that may still be held is replaced by a fresh one. If the service has only one lock
        (`has_one`), there is no fresh one, and the result is then empty.
        """
        free = self._lasting.free(keys)
        if has_one and free != keys:
            return []

        # If a life cycle has waited for a key in vain, the final phase decides whether it is stuck. One is enough.
        blocked = self.scripts.blocked[:1] if self.scripts else []
        return [*free, *blocked]

    def _last_hold(self, keys: Sequence[str], take: Callable[[], Call], pause_s: float) -> Generator:
        """Return the final change: one client takes, renews and ends a hold, until all of that has succeeded.

        It shows that the healed cluster accepts changes.
        """

        def hold(_: Random) -> Script:
            while True:
                if (yield take()) == "ok":
                    outcomes = []
                    for f in self._supported(self.renewal, self.end):
                        outcomes.append((yield Call(f)))
                    if set(outcomes) <= {"ok"}:
                        return
                yield pause_s

        # Use a fresh key, which nobody can be holding, unless the service has only one.
        last_keys = partial(self._final_keys, keys, has_one=True) if len(keys) == 1 else lambda: [LAST]
        clients_per_key = 1
        return on_keys(last_keys, clients_per_key, lambda _: script(hold))

    def _traits(self, take_fs: Sequence[str], noun: str, keys: Sequence[str]) -> Traits:
        """Return the workload's traits. With one key there is no kept hold, because the service may have no other."""
        # `stores` leave state that a fault can destroy. `untimed` operations wait or never reach a server, so their
        # latency means nothing. `delay_s` gives the final phase time for a lock delay.
        traits = Traits(
            stores=(*take_fs, self.renewal),
            untimed=(*roles.WAITING_TAKES, "freeze", "write"),
            delay_s=0.0 if self._is_long_lived else self._delay_s,
        )
        if self.features.needs_connection or len(keys) > 1:
            return traits
        why = f"with keys=1, no {noun} is left alone during a restart, so a loss may go unseen"
        return traits._replace(why_no_canary=why)

    def generator(self) -> Generator:
        """Return each client's infinite generator of operations."""
        return _WithClients(script(self.process), self._note_clients)

    @abstractmethod
    def process(self, random: Random) -> Script:
        """Yield one client's operations and pauses, forever."""

    def use(self, random: Random, key: str, ttl_s: float) -> Script:
        """Yield the operations of a client that holds `key`, following one randomly chosen behaviour.

        The client releases early, renews, outstays the TTL, freezes, or abandons the lease.
        """
        renewing = self._renewing if self._supported(self.renewal) else self._briefly
        # Repeats are weights. Brief holds are the most frequent, so that keys change hands often.
        behaviours = (self._briefly,) * 4 + (renewing, self._too_long, self._abandoning) + (self._freezing,) * 2
        if self._is_long_lived:
            # Nobody can wait for such a hold to expire. So no client abandons one, and `ttl_s` only scales the pauses.
            behaviours = (self._briefly,) * 7 + (renewing, self._too_long)
            ttl_s = 1.0
        yield from random.choice(behaviours)(random, key, ttl_s)

    def _briefly(self, random: Random, key: str, ttl_s: float) -> Script:
        """Write a few times, and release before the TTL expires.

        The pauses add up to at most half of the TTL, which leaves the other half for the requests.
        """
        for _ in range(random.randint(1, 4)):
            yield Call("write", key)
            yield random.uniform(0, ttl_s / 8)
            yield Call(random.choice(self._supported(*self.questions, self.renewal, "write")), key)
        yield from self._release(key)

    def _renewing(self, random: Random, key: str, ttl_s: float) -> Script:
        """Yield renewals and writes that keep a lease beyond its original TTL, and then release it.

        Each pause is well below the TTL, so every renewal should be in time.
        """
        for _ in range(random.randint(3, 8)):
            yield random.uniform(0.2, 0.6) * ttl_s
            if (yield Call(self.renewal, key)) != "ok" or (yield Call("write", key)) != "ok":
                break
        yield from self._release(key)

    def _too_long(self, random: Random, key: str, ttl_s: float) -> Script:
        """Stay idle until about the lease's expiry, and then query, renew and release it in random order.

        The pause ends before the expiry in some holds and after it in most, so the service must get both answers right.
        """
        yield Call("write", key)
        yield random.uniform(0.7, 2) * ttl_s
        operations = self._supported(*self.questions, self.renewal, self.end)
        for f in random.sample(operations, len(operations)):
            yield Call(f, key)

    def _freezing(self, random: Random, key: str, ttl_s: float) -> Script:
        """Freeze for longer than the time to live, then write."""
        yield Call("write", key)
        yield random.uniform(0, ttl_s / 2)
        if (yield Call("freeze", key)) == "ok":
            # A few freezes also outlast the grace period, so that even a slow reaper has freed the lock.
            longest_s = self.late_s + 2 * ttl_s if random.random() < 0.2 else 2 * ttl_s
            yield random.uniform(1.05 * ttl_s, longest_s)
            yield Call("write", key)
        # Give the service a chance to say, wrongly, that the expired hold is still valid.
        if operations := self._supported(*self.questions, self.renewal):
            yield Call(random.choice(operations), key)
        yield from self._release(key)

    def _abandoning(self, random: Random, key: str, ttl_s: float) -> Script:
        """Write once, and then abandon the lease without releasing it."""
        yield Call("write", key)

    def _release(self, key: str) -> Script:
        if self._supported(self.end):
            yield Call(self.end, key)
