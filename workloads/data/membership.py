"""The workload `membership`: members join and leave while clients write registers and ask for the members.

Clients add *spares* and remove them again, one at a time. A spare is a member at an address without a server, so its
join changes the cluster's configuration and nothing else. By default, spares do not vote. With `voting=yes` they do,
and then the cluster has no majority while a spare is a member and a fault hits a node. The nodes themselves leave and
join by the fault `membership`.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final

import msgspec

from kingslayer.api.errors import ContractError, Definite
from kingslayer.api.facets import Membership, Register
from kingslayer.api.plain_values import identifier
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers import checker_for
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.membership.checker import MemberViews
from kingslayer.generator import Generator, Script, calls, every, mix, on_keys, phases, retry, script
from kingslayer.history.history import History
from kingslayer.history.op import Call
from kingslayer.history.verdict import Verdict
from kingslayer.workloads.data import canaries
from kingslayer.workloads.data.register import RegisterClient, RegisterWorkload
from kingslayer.workloads.workload import STUCK_S, Traits, require

CHANGE_S: Final = 0.4
"""The mean time between two membership changes."""

FINAL_TRIES: Final = 25
"""The number of attempts at the final membership change. A cluster may refuse changes just after a fault."""

VOTING: Final = ("no", "yes")

_QUERIES: Final = (Call("members"), Call("members"), Call("health"), Call("leader"))
_REGISTER: Final = ("read", "write", "cas")


class _Spares:
    """Tracks which dummy members ("spares") may be in the cluster. Each is named by an unused loopback address."""

    def __init__(self) -> None:
        self._addresses = (f"127.1.{high}.{low}" for high, low in itertools.product(range(256), range(1, 255)))
        self._asked: set[str] = set()
        self._present: dict[str, None] = {}

    def new(self) -> str:
        """Allocate an unused address for a new dummy member."""
        name = next(self._addresses)
        self._asked.add(name)
        return name

    def oldest(self) -> str | None:
        """Return the oldest dummy member that may still be in the cluster, or None."""
        return next(iter(self._present), None)

    def came(self, name: str) -> None:
        """Record that a dummy member has joined the cluster, or may have."""
        self._present[name] = None

    def went(self, name: str) -> None:
        """Record that a dummy member is no longer believed to be in the cluster."""
        self._present.pop(name, None)

    def seen(self, names: set[str]) -> None:
        """Record the dummy members that appear in a member list from the server.

        A join or a leave of unknown outcome may have left one behind, which the next change then removes.
        """
        for name in sorted(self._asked & names):  # a replay must not depend on the order of a set
            self.came(name)


class MembershipClient:
    """The client of the membership workload: performs join, leave, members, health, leader and register operations."""

    def __init__(self, membership: Membership, register: Register, spares: _Spares, *, voting: bool) -> None:
        self._membership = membership
        self._register = RegisterClient(register)
        self._spares = spares
        self._voting = voting

    async def open(self) -> None:
        """Open the membership client and the register client."""
        await self._membership.open()
        await self._register.open()

    async def close(self) -> None:
        """Close the membership client and the register client."""
        try:
            await self._membership.close()
        finally:
            await self._register.close()

    async def invoke(self, call: Call) -> Any:
        """Perform one membership or register operation.

        Returns:
            join, leave: {"id"}; members: [[id, name], …]; health: the members that this node knows, with the fields of
            kingslayer.Member; leader: a name or None; others: see RegisterClient.
        """
        if call.f in _REGISTER:
            return await self._register.invoke(call)
        if call.f == "members":
            members = await self._membership.members()
            self._spares.seen({member.name for member in members})
            return [[identifier(member.id), member.name] for member in members]
        if call.f == "health":
            known = await self._membership.health()
            return msgspec.to_builtins([msgspec.structs.replace(member, id=identifier(member.id)) for member in known])
        if call.f == "leader":
            return await self._membership.leader()
        if call.f == "join":
            return await self._join(call.key)
        if call.f == "leave":
            return await self._leave(call.key)
        raise ContractError(f"the membership client does not support the operation {call.f!r}")

    async def _join(self, name: str) -> Any:
        """Add a spare. Unless that certainly fails, it counts as present, so that a later change removes it."""
        self._spares.came(name)
        try:
            # A spare's name is also its address.
            joined = await self._membership.join(name, name, self._voting)
        except Definite:
            self._spares.went(name)
            raise
        require(
            joined.name == name,
            "membership.join",
            joined,
            f"the returned member must have the name of the new member, {name}",
        )
        return {"id": identifier(joined.id)}

    async def _leave(self, name: str) -> Any:
        """Remove a spare, and return the id that it had."""
        try:
            left = await self._membership.leave(name)
        finally:
            self._spares.went(name)  # if it is still a member, the next list shows it
        return {"id": identifier(left)}


class _OfRegisters:
    """Checks the registers in a history that also has other operations."""

    name = "linearizable"

    def check(self, history: History) -> Verdict:
        """Check that the history's read, write and cas operations are linearizable."""
        return checker_for("cas-register").check(history.only(_REGISTER))


class MembershipWorkload:
    """Clients use registers, list the members, and add and remove *spares*: members that have no server.

    Each list must be linearizable, except that a node's own list, which the operation `health` returns, may be out of
    date. To make real nodes leave and join, add the fault [membership](faults.md#membership).
    """

    name = "membership"
    summary = "members join and leave while clients write registers; every member list must be accurate"
    traits = Traits(stores=("write", "cas"), untimed=("join", "leave"), canary=canaries.VALUE)
    facets: Sequence[str] = ("membership", "register")
    options: Mapping[str, Sequence[str]] = MappingProxyType({"voting": VOTING})

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._voting = options.get("voting", VOTING[0]) == "yes"
        self._registers = RegisterWorkload(options)
        self._spares = _Spares()
        self._has_begun_last_change = False

    def client(self, membership: Membership, register: Register) -> Client:
        """Return a client that performs operations through the system's membership and register clients."""
        return MembershipClient(membership, register, self._spares, voting=self._voting)

    def generator(self) -> Generator:
        """Return an infinite mix of register operations and member queries, with periodic joins and leaves."""
        queries = calls(lambda random: random.choice(_QUERIES))
        return every(CHANGE_S, calls(self._change), mix(self._registers.generator(), queries))

    def change(self) -> Generator:
        """Return a write of a fresh register, to show that the healed cluster accepts changes."""
        return self._registers.change()

    def final(self) -> Generator:
        """Read every register and the members successfully, then try to change the members once more."""
        members = on_keys(self._no_key, 1, lambda _: retry(Call("members")))
        return phases(self._registers.final(), members, script(self._last_change))

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for register linearizability, member lists, and liveness after the last heal."""
        return (_OfRegisters(), MemberViews(), Liveness(("read", "write", "members"), STUCK_S))

    def _change(self, random: Random) -> Call:
        """Return a call that removes the current dummy member, or adds one if there is none."""
        present = self._spares.oldest()
        return Call("leave", present) if present else Call("join", self._spares.new())

    def _last_change(self, random: Random) -> Script:
        """Retry one last membership change. Only the first process that gets here does so."""
        if self._has_begun_last_change:
            return
        self._has_begun_last_change = True
        for _ in range(FINAL_TRIES):
            if (yield self._change(random)) == "ok":
                return
            yield CHANGE_S

    @staticmethod
    def _no_key() -> Iterator[None]:
        """Yield a single key, None, so that `on_keys` lets just one client do an operation that has no key."""
        yield None
