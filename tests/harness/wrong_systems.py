"""Systems with mistakes that users make. Each is the system memory, which is correct, with one mistake."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

from kingslayer.api.facets import Claim, Grant, Leadership, Lease
from kingslayer.api.protocols import FacetFactory, Node, NodeDigest, NodeStatus
from kingslayer.clusters.systems.memory import Memory
from kingslayer.clusters.systems.shared.locks import LockTaken


class WrongConstructor(Memory):
    """Its constructor takes no arguments."""

    def __init__(self) -> None:
        super().__init__()


class InstallWithoutReturn(Memory):
    """Its install returns nothing."""

    async def install(self) -> Sequence[Path]:  # type: ignore[empty-body]
        pass


class RestartWithTypo(Memory):
    """A mistake that shows only when a fault ends."""

    async def start(self, node: Any) -> None:
        if node.starts:
            await node.strat()
        await super().start(node)


class BootWithTypo(Memory):
    """Its boot calls a method that nodes do not have."""

    async def boot(self, nodes: Sequence[Node]) -> None:
        await nodes[0].strat(["server"])  # type: ignore[attr-defined]


class ReadyWithoutReturn(Memory):
    """Its ready returns nothing."""

    async def ready(self, node: Node) -> bool:  # type: ignore[empty-body]
        pass


class StatusAsDict(Memory):
    """Its status is a dict."""

    async def status(self, node: Node) -> NodeStatus:
        return {"role": "leader"}  # type: ignore[return-value]


class AddressAsLeader(Memory):
    """Its status names the leader by an address of no node. With that, every term would seem to have two leaders."""

    async def status(self, node: Node) -> NodeStatus:
        return NodeStatus(role="follower", term=1, leader="192.0.2.99", atomic=True)


class UnknownRole(Memory):
    """Its status has a role that kingslayer does not know."""

    async def status(self, node: Node) -> NodeStatus:
        return NodeStatus(role="primary", term=1)


class StatusWithTypo(Memory):
    """Its status always raises an exception."""

    async def status(self, node: Node) -> NodeStatus:
        return NodeStatus(role={"role": "leader"}["rolle"])


class DigestWithoutState(Memory):
    """Its digest returns nothing."""

    async def digest(self, node: Node, at: Any) -> NodeDigest:  # type: ignore[empty-body]
        pass


class ConstantState(Memory):
    """Its digest names the same state whatever the data is."""

    async def digest(self, node: Node, at: Any) -> NodeDigest:
        return NodeDigest(0, f"{node.name} {(await super().digest(node, at)).digest}")


class ForgetfulStatus(Memory):
    """Its status raises an exception from question 11 on, up to question `last`."""

    last = 1_000_000

    def __init__(self, version: str = "", options: Mapping[str, Any] | None = None) -> None:
        super().__init__(version, options)
        self._asked = 0

    async def status(self, node: Node) -> NodeStatus:
        self._asked += 1
        if 10 < self._asked < self.last:
            return NodeStatus(role={"role": "follower"}["leader"])
        return await super().status(node)


class BrieflyForgetfulStatus(ForgetfulStatus):
    """Its status raises exceptions for a while."""

    last = 30


class Wrapped(Memory):
    """A system with one facet around that of the system memory.

    Attributes:
        facet, around: the name of the facet, and its class, which is made from the correct facet and the node.
    """

    facet: str
    around: Callable[[Any, Node], Any]

    def __init__(self, version: str = "", options: Mapping[str, Any] | None = None) -> None:
        super().__init__(version, options)
        make, around = self.facets[self.facet], type(self).around
        self.facets: Mapping[str, FacetFactory] = {self.facet: lambda node, options: around(make(node, options), node)}


class Around:
    """The base of the facets: it does what the correct one does."""

    numbers = itertools.count(1)

    def __init__(self, correct: Any, node: Node) -> None:
        self.correct = correct
        self.node = node
        self.number = next(self.numbers)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.correct, name)


class WrongWrite(Around):
    """A register with a typing mistake in `write`."""

    async def write(self, key: Any, value: Any) -> None:
        await self.correct.write("key " + value, value)


class WrongWrites(Wrapped):
    """Its register has a mistake in `write`."""

    facet = "register"
    around = WrongWrite


class TextRegister(Around):
    """A register that returns the text of a value."""

    async def read(self, key: Any) -> Any:
        value = await self.correct.read(key)
        return None if value is None else str(value)


class ValuesAsText(Wrapped):
    """Its register returns the text of a value."""

    facet = "register"
    around = TextRegister


class ZeroRegister(Around):
    """A register that returns 0 for a key that was never written."""

    async def read(self, key: Any) -> Any:
        return await self.correct.read(key) or 0


class ZeroForNothing(Wrapped):
    """Its register returns 0 for a key that was never written."""

    facet = "register"
    around = ZeroRegister


class SilentLock(Around):
    """A lock that does not say whether it was extended."""

    async def extend(self, grant: Grant, ttl_s: float) -> None:
        await self.correct.extend(grant, ttl_s)


class ExtendWithoutReturn(Wrapped):
    """Its lock does not say whether it was extended."""

    facet = "lock"
    around = SilentLock


class ReentrantLock(Around):
    """A re-entrant lock without tokens, which knows its holder by the client."""

    holders: ClassVar[dict[str, tuple[Any, Grant]]] = {}

    @property
    def me(self) -> Any:
        return self.number

    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        holder, grant = self.holders.get(key, (None, None))
        if grant is None or holder != self.me or not await self.correct.extend(grant, ttl_s):
            grant = await self.correct.try_acquire(key, ttl_s)
            self.holders[key] = (self.me, grant)
        return Grant(key, self.me)

    async def acquire(self, key: str, ttl_s: float) -> Grant:
        while True:
            try:
                return await self.try_acquire(key, ttl_s)
            except LockTaken:
                await asyncio.sleep(0.01)

    async def extend(self, grant: Grant, ttl_s: float) -> bool:
        return await self._mine(grant) and await self.correct.extend(self.holders[grant.key][1], ttl_s)

    async def release(self, grant: Grant) -> bool:
        return await self._mine(grant) and await self.correct.release(self.holders[grant.key][1])

    async def is_held(self, grant: Grant) -> bool:
        return await self._mine(grant) and await self.correct.is_held(self.holders[grant.key][1])

    async def _mine(self, grant: Grant) -> bool:
        return bool(self.holders[grant.key][0] == self.me)


class ReentrantByClient(Wrapped):
    """Nothing is wrong here: each client has an identity of its own."""

    facet = "lock"
    around = ReentrantLock


class NodeLock(ReentrantLock):
    """A re-entrant lock that knows its holder by the client's node."""

    holders: ClassVar[dict[str, tuple[Any, Grant]]] = {}

    @property
    def me(self) -> Any:
        return self.node.name


class ReentrantByNode(Wrapped):
    """All clients of a node have one identity, so the service lets them share a lock."""

    facet = "lock"
    around = NodeLock


class AddressElection(Around):
    """An election that names the leader by an address."""

    async def leader(self, election: str) -> Leadership | None:
        found = await self.correct.leader(election)
        return None if found is None else Leadership("192.0.2.1", found.term)


class LeaderByAddress(Wrapped):
    """Its election names the leader otherwise than the candidate was named."""

    facet = "election"
    around = AddressElection


class VersionWatch(Around):
    """A watch whose `put` returns how often the key was changed."""

    versions: ClassVar[Counter[str]] = Counter()

    async def put(self, key: str, value: Any) -> int:
        await self.correct.put(key, value)
        self.versions[key] += 1
        return self.versions[key]


class VersionsAsRevisions(Wrapped):
    """Its revisions count the changes of each key, and not those of all keys."""

    facet = "watch"
    around = VersionWatch

    def __init__(self, version: str = "", options: Mapping[str, Any] | None = None) -> None:
        super().__init__(version, options)
        VersionWatch.versions.clear()


class SessionLeases(Around):
    """Leases that are known by the client's session."""

    leases: ClassVar[dict[int, Any]] = {}

    async def grant(self, ttl_s: float) -> Lease:
        granted = await self.correct.grant(ttl_s)
        self.leases[self.number] = granted.id
        return Lease(self.number, granted.ttl_s)

    async def keep_alive(self, lease: Any) -> bool:
        return bool(await self.correct.keep_alive(self.leases[lease]))

    async def revoke(self, lease: Any) -> bool:
        return bool(await self.correct.revoke(self.leases[lease]))

    async def attach(self, key: str, value: Any, lease: Any) -> None:
        await self.correct.attach(key, value, self.leases[lease])


class OneLeaseForEachClient(Wrapped):
    """All leases of a client have the same id."""

    facet = "leases"
    around = SessionLeases


class NodeTasks(Around):
    """Tasks whose claims name the node instead of the worker."""

    async def claim(self, worker: str, capabilities: Sequence[str], task: str | None = None) -> Claim:
        claim = await self.correct.claim(worker, capabilities, task)
        return Claim(claim.task, "n1", claim.epoch)


class ClaimsOfNode(Wrapped):
    """Its claims name the node."""

    facet = "tasks"
    around = NodeTasks
