"""The workload `lease`: leases that all clients keep alive, each through its own node.

Each lease has one key, which must exist as long as the lease is valid, and no longer. A lease is granted by one client
and then renewed by all. After a while it is revoked, or nobody renews it any more. The clients go on reading its key
until it must have been removed.

In a script, a yielded call evaluates to its outcome, and a yielded number is a pause in seconds.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final

from kingslayer.api.errors import ContractError, NotSent
from kingslayer.api.facets import Lease, Leases
from kingslayer.api.plain_values import identifier
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.facet_rule import FacetRule, JudgedAnswer
from kingslayer.checkers.leases.leased_keys import LeasedKeys, lease_holds
from kingslayer.checkers.life_cycles import Cycle, State, cycles_of
from kingslayer.checkers.locks.answers import HoldAnswers
from kingslayer.checkers.locks.evidence import Holders
from kingslayer.checkers.locks.kept import KeptHolds, is_kept
from kingslayer.checkers.locks.specification import HoldSpecification
from kingslayer.generator import Generator, Script, on_keys, retry, script
from kingslayer.history.history import History
from kingslayer.history.op import Call, freeze
from kingslayer.primitives.leases import LEASE_FINAL_EXPIRY, LEASES
from kingslayer.primitives.registry import resolve
from kingslayer.promises.facts import AWAITED_S
from kingslayer.workloads.holds.kept import KeptScript
from kingslayer.workloads.holds.operations import HoldOperations
from kingslayer.workloads.holds.source import HoldScripts
from kingslayer.workloads.scripts.options import SCRIPT_OPTIONS, Mode, mode_in
from kingslayer.workloads.scripts.times import Times
from kingslayer.workloads.workload import LAST, STUCK_S, FacetClient, Traits, features_in, require, until_changed

TTL_S: Final = 2.0
LATE_S: Final = 4.0
"""The grace period for deleting a key after its lease expires. It allows for a new leader that extends leases."""

VALID: Final = 8
"""How many leases the clients renew at the same time."""
RENEWALS_MAX: Final = 20
"""A lease is renewed at most this many times."""
ENDED: Final = 40
"""How many ended leases the clients keep reading. This covers about ten seconds."""
REVOKED: Final = 0.3
"""The fraction of leases that are revoked rather than left to expire."""
TOO_LATE: Final = 0.03
"""The probability of renewing a lease that may have expired long ago."""
PAUSE_S: Final = 0.15
"""Mean time between two operations of one client."""

GRANT_CHANCE: Final = 0.5
"""The probability of asking for a new lease while there are too few."""
RENEW_CHANCE: Final = 0.3
"""The probability of a renewal otherwise. Most other turns are reads, which show when a key disappears."""


def _new_leases(history: History) -> Iterator[JudgedAnswer]:
    """Yield whether each granted lease has a unique id, to detect services that reuse one lease per client.

    A client's first grant cannot show such reuse, so it is skipped unless its id is a duplicate. Kept holds
    are skipped too: they meet a restarted server, which repeats ids if it has lost its state.
    """
    ids: set[Any] = set()
    clients: set[int | str] = set()
    for operation in history.operations(("grant",)):
        if operation.answer is None or is_kept(operation.invocation.key):
            continue
        client = operation.invocation.process
        lease = freeze(history.value(operation.answer, Lease).id)
        if client in clients or lease in ids:
            yield JudgedAnswer("leases.grant", lease not in ids, operation.answer.value)
        ids.add(lease)
        clients.add(client)


NEW_LEASES: Final = FacetRule("each lease has an id of its own", _new_leases)


class LeaseClient(FacetClient):
    """The client of the lease workload: performs grant, attach, keep_alive, revoke and read on named leases.

    Args:
        ids: the service's ids of all clients' leases, by name.
    """

    _facet: Leases

    def __init__(self, facet: Leases, ids: dict[str, Any]) -> None:
        super().__init__(facet)
        self._ids = ids

    async def invoke(self, call: Call) -> Any:
        """Perform one lease operation.

        Returns:
            grant: {"id", "ttl_s"}; keep_alive, revoke: {"held"}, whether the lease was valid; attach: the value;
            read: the value of the key.
        """
        if call.f == "read":
            return await self._facet.read(_key(call.key))
        if call.f == "grant":
            granted = await self._facet.grant(call.value["ttl_s"])
            require(granted.ttl_s > 0, "leases.grant", granted, "the returned ttl_s must be more than 0")
            self._ids[call.key] = granted.id
            return {"id": identifier(granted.id), "ttl_s": granted.ttl_s}
        lease = self._ids.get(call.key)
        if lease is None:
            raise NotSent("not sent: there is no lease of this name")
        if call.f == "attach":
            await self._facet.attach(_key(call.key), call.value, lease)
            return call.value
        if call.f == "keep_alive":
            return {"held": await self._facet.keep_alive(lease)}
        if call.f == "revoke":
            return {"held": await self._facet.revoke(lease)}
        raise ContractError(f"the lease client does not support the operation {call.f!r}")


def _key(name: str) -> str:
    """Return the key that is attached to the lease of this name."""
    return f"leased {name}"


class LeaseWorkload:
    """Clients renew, revoke and abandon a few shared leases with a TTL of 2 s, and read the key that is attached to
    each.
    """

    name = "lease"
    summary = "clients keep leases alive through any node; a key must exist as long as its lease, and no longer"
    facets: Sequence[str] = ("leases",)
    options: Mapping[str, Sequence[str]] = MappingProxyType(SCRIPT_OPTIONS)

    def __init__(self, options: Mapping[str, Any]) -> None:
        features = features_in(options)
        self._features = features
        self._ttl_s = features.allowed_ttl_s(TTL_S)
        self._has_keys = "attach" in features
        self._promised = resolve("leases", features)
        self._check_f = "read" if self._has_keys else "keep_alive"
        self.traits = Traits(stores=("attach", "keep_alive"))
        self._ids: dict[str, Any] = {}
        self._numbers = itertools.count(1)
        self._valid: dict[str, int] = {}  # name → how often it will still be renewed
        self._ended: deque[str] = deque(maxlen=ENDED)
        self.scripts = None if mode_in(options) is Mode.NO else self._scripts(options)
        self.kept = None if features.needs_connection else KeptScript(self._scripts({}), KeptHolds(lease_holds))

    def _scripts(self, options: Mapping[str, Any]) -> HoldScripts:
        """Return the scripts that try each operation in each state of a lease, or that let operations race."""
        operations = self._operations()
        can_await_expiry = self._ttl_s <= AWAITED_S
        cycles = cycles_of(operations.of_holder, expires=can_await_expiry, has_successors=False, named=operations.named)
        if self._promised.can_test(LEASE_FINAL_EXPIRY):
            # The service promises that an expiry is final, so also send requests long after one.
            cycles += [Cycle(State.LONG_EXPIRED, f) for f in operations.of_holder if f != operations.end]

        # The server may round the time to live up, and scripts then wait longer for an expiry.
        times = Times(self._features, self._ttl_s, LATE_S, delay_s=AWAITED_S, expires=can_await_expiry)
        return HoldScripts(options, cycles, times, operations)

    def _operations(self) -> HoldOperations:
        """Return the service's operations on a lease. Any client can use a lease's id, but none can take it over."""
        can_revoke = "revoke" in self._features
        read_attached_key = "read" if self._has_keys else ""
        return HoldOperations(
            take="grant",
            renew="keep_alive",
            check=read_attached_key,
            look=read_attached_key,
            end="revoke" if can_revoke else "",
            calls=self._calls_to_create,
            is_contended=False,
            names_grants=can_revoke,
            is_portable=True,
        )

    def _calls_to_create(self, f: str, name: str, ttl_s: float) -> list[Call]:
        """Return the calls that grant a lease and, if the service has keys, attach its key."""
        calls = [Call(f, name, {"ttl_s": ttl_s})]
        if self._has_keys:
            calls.append(Call("attach", name, 0))
        return calls

    def client(self, facet: Leases) -> Client:
        """Return a client that performs this workload's operations through the system's lease client."""
        return LeaseClient(facet, self._ids)

    def generator(self) -> Generator:
        """Return each client's infinite generator of operations."""
        return script(self._process)

    def change(self) -> Generator:
        """Return a grant, retried until it succeeds, to show that the healed cluster accepts changes."""
        return until_changed(LAST, lambda _: Call("grant", None, {"ttl_s": self._ttl_s}))

    def final(self) -> Generator:
        """Return the final operations: for each recent lease, one client checks it until it gets an answer."""
        return on_keys(lambda: [*self._valid, *self._ended], 1, lambda _: retry(Call(self._check_f)))

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers that keys live exactly as long as their leases, and for liveness after the last heal.

        `Holders` counts how often each promise was tested. With life cycles, `HoldAnswers` compares their answers with
        the specification, and a further checker counts which of them were played.
        """
        live = Liveness((self._check_f, "grant"), STUCK_S)
        keys = LeasedKeys(late_s=LATE_S, features=self._features)
        specification: HoldSpecification = LEASES.specification(self._promised, LATE_S, delay_s=None)
        holders = Holders(lease_holds, specification, self._features, primitive=LEASES)
        checkers: list[Checker] = [NEW_LEASES, keys, live, holders]
        if self.scripts:
            checkers.append(HoldAnswers(specification, lease_holds, [keys.findings]))
            checkers += self.scripts.checkers(lease_holds, specification.late_ns)
        return checkers

    def _process(self, random: Random) -> Script:
        """Yield one client's pauses and operations forever: grants, renewals, late renewals and reads."""
        while True:
            yield random.uniform(0, 2 * PAUSE_S)
            if len(self._valid) < VALID and random.random() < GRANT_CHANCE:
                yield from self._begin(random)
            elif self._valid and random.random() < RENEW_CHANCE:
                yield self._renew(random)
            elif self._ended and random.random() < TOO_LATE:
                yield Call("keep_alive", random.choice(self._ended))
            elif self._has_keys and (self._valid or self._ended):
                yield Call("read", random.choice([*self._valid, *self._ended]))

    def _begin(self, random: Random) -> Script:
        """Create a lease with its key, and offer it to all clients for a random number of renewals."""
        number = next(self._numbers)
        name = f"s{number}"
        if (yield Call("grant", name, {"ttl_s": self._ttl_s})) != "ok":
            return
        if not self._has_keys or (yield Call("attach", name, number)) == "ok":
            self._valid[name] = random.randint(1, RENEWALS_MAX)

    def _renew(self, random: Random) -> Call:
        """Return a keep-alive for a random active lease. A lease's last renewal is sometimes replaced by a revoke."""
        name = random.choice(list(self._valid))
        self._valid[name] -= 1
        if self._valid[name]:
            return Call("keep_alive", name)
        del self._valid[name]
        self._ended.append(name)
        is_revoked = random.random() < REVOKED and "revoke" in self._features
        return Call("revoke" if is_revoked else "keep_alive", name)
