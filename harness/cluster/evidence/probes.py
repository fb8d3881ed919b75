"""The requests with which a run asks one node whether it serves: a short life cycle, where the workload has one.

Reporting ready is not enough. If a node answered clients earlier and none in the final phase, it gets a read, or else a
change to a fresh key. "Not the leader" counts as an answer. This check runs only if most nodes answer the probe, or
answered such requests before the first fault. A node whose first answer came after the first fault may be a standby, so
its silence makes the verdict unknown.

Each node that served before the first fault also gets a life cycle on a fresh key: take, renew and release a hold;
submit, claim, renew and complete a task; or read and write a register. If one step ends in an error for the whole time
limit, the node has never recovered. That step must have worked on this node earlier, or be about a hold that the node
has just granted. It must work on another node now, and on most nodes now or before the first fault. So neither
followers nor read-only replicas are accused. A refusal that reports the server's state, such as an empty queue, counts
as an answer. Probes are not in the history.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from kingslayer.api.errors import Definite, NotLeader, OpError, describe, is_programming_error
from kingslayer.api.facet_values import Task
from kingslayer.api.facets import Facet
from kingslayer.api.protocols import Client
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.run.routes import Routes
from kingslayer.harness.run.signals.hooks import TookTooLong, limited
from kingslayer.history.op import Call
from kingslayer.options.config import RunConfig
from kingslayer.primitives import roles
from kingslayer.workloads.holds.kept import spare_hold
from kingslayer.workloads.workload import Workload, one_change, traits_of

ANSWER_S: Final = 10.0
"""The timeout of each request. It is long, because a slow node must not be reported as one that never answers."""
AGAIN_S: Final = 0.2
"""The pause after a failed probe."""
FAILED_READS_MAX: Final = 3
"""Each probe of a node repeats this many of the reads that each node keeps failing."""
SEARCH_S: Final = 5.0
"""How long a node is asked for the keys that it has failed during the run. Most of those have only met a fault."""


@dataclass
class ProbeAttempt:
    """One probe of one node.

    Attributes:
        done: the operations that succeeded.
        last: the operation that was tried last.
        why_failed: empty if the node answered each request.
        refusal: its answer, if it said that a fresh lock or election is taken.
        old_reads: those that succeeded of the reads that some node keeps failing.
        failed_read: the one of these reads that has failed again.
    """

    done: list[str] = field(default_factory=list)
    last: str = ""
    why_failed: str = ""
    refusal: str = ""
    old_reads: list[Call] = field(default_factory=list)
    failed_read: Call | None = None

    def has_done_last_of(self, other: ProbeAttempt) -> bool:
        """Return whether the node did what another attempt has tried last. A read of an old key needs the same key."""
        if other.failed_read:
            return other.failed_read in self.old_reads
        return other.last in self.done

    @property
    def has_grant(self) -> bool:
        """Whether the node has granted a lock, a leadership, a lease or a task."""
        return any(f in roles.TAKES for f in self.done)

    async def do(self, f: str, method: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        """Send one request, and return its result."""
        self.last = f
        result = await limited(ANSWER_S, method, *arguments)
        self.done.append(f)
        return result


@dataclass
class _LifeCycles:
    """Takes a fresh key from its beginning to its end, with the operations and times that have `worked` in the run."""

    facet: Facet
    key: str
    worked: Mapping[str, Call]
    attempt: ProbeAttempt

    async def lock(self, first: Call) -> None:
        ttl_s = first.value["ttl_s"]
        grant = await self._do(first.f, self.key, ttl_s)
        await self._do("extend", grant, ttl_s)
        await self._do("release", grant)

    async def election(self, first: Call) -> None:
        candidate = self.key
        leadership = await self._do("campaign", self.key, candidate, first.value["ttl_s"])
        await self._do("renew", self.key, leadership)
        await self._do("resign", self.key, leadership)

    async def lease(self, first: Call) -> None:
        lease = await self._do("grant", first.value["ttl_s"])
        await self._do("keep_alive", lease.id)
        await self._do("revoke", lease.id)

    async def task(self, first: Call) -> None:
        usual = msgspec.convert(first.value, Task)
        task = Task(self.key, payload=self.key, retries_max=usual.retries_max, timeout_s=usual.timeout_s)
        await self._do("submit", task)
        worker = self.key
        claim = await self._do("claim", worker, [], None)  # an open claim, without capabilities
        await self._do("heartbeat", claim)
        await self._do("complete", claim, 0)

    async def register(self, first: Call) -> None:
        await self._do("write", self.key, first.value)

    async def _do(self, f: str, *arguments: Any) -> Any:
        """Send a request, and return its result. Skip an operation that has never succeeded in this run."""
        if f not in self.worked:
            return None
        return await self.attempt.do(f, getattr(self.facet, f), *arguments)


_LIFE_CYCLES: Final = (
    ("lock", "try_acquire", _LifeCycles.lock),
    ("lock", "acquire", _LifeCycles.lock),
    ("election", "campaign", _LifeCycles.election),
    ("lease", "grant", _LifeCycles.lease),
    ("task-claim", "submit", _LifeCycles.task),
    ("register", "write", _LifeCycles.register),
)
"""The workload, the first operation, and the life cycle that begins with it."""


class RecoveryProbe:
    """Repeats a read that has worked and those that a node keeps failing, and then plays the workload's life cycle.

    If it has neither, it stores a canary or takes a hold, or else makes the workload's final change once more.

    Attributes:
        like: the workload's operations that are of the same kind as its first request.
        failed_reads: by node, the reads that it has failed again in `find_failed_reads`.
    """

    def __init__(
        self, cluster: Cluster, config: RunConfig, routes: Routes, client: Callable[[str], Client], workload: Workload
    ) -> None:
        self._cluster = cluster
        self._config = config
        self._routes = routes
        self._client = client
        self._workload = workload
        self._keys = (f"probe{number}" for number in itertools.count())
        self._life_cycles = [
            (play, routes.worked[f]) for name, f, play in _LIFE_CYCLES if name == workload.name and f in routes.worked
        ]
        self.has_life_cycle = bool(self._life_cycles)
        self.like = [routes.read.f] if routes.read else traits_of(workload).stores
        self.failed_reads: dict[str, list[Call]] = {}

    async def find_failed_reads(self) -> None:
        """Ask each node once more for the keys on which it has failed, the latest first."""
        if self._routes.read:
            await asyncio.gather(*map(self._find_failed_reads, sorted(self._routes.unserved)))

    async def _find_failed_reads(self, node: str) -> None:
        loop = asyncio.get_running_loop()
        end_s = loop.time() + SEARCH_S
        reads = [*self._routes.unserved[node].values()]

        def has_more() -> bool:
            return bool(reads) and loop.time() < end_s and len(self.failed_reads.get(node, ())) < FAILED_READS_MAX

        while has_more():
            try:
                async with opened(self._client(node)) as client:
                    while has_more():
                        await limited(recovery.ASK_S, client.invoke, reads[-1])
                        reads.pop()
            except NotLeader:
                reads.pop()
            except Exception:  # a client may raise anything, and may be broken afterwards
                self.failed_reads.setdefault(node, []).append(reads.pop())

    async def send(self, node: str) -> ProbeAttempt:
        """Probe a node with a new client and a fresh key, so that no request is sent twice."""
        attempt = ProbeAttempt()
        try:
            await self._play(node, attempt)
        except Exception as error:  # a client may raise anything
            # A refusal is an answer, too, if it names the node's role or reports the state that it saw.
            has_seen_state = isinstance(error, Definite) and error.observed is not msgspec.UNSET
            if has_seen_state and attempt.last in roles.EXCLUSIVE_TAKES:
                attempt.refusal = f"it refuses even keys that nobody has used ({error})"
            if isinstance(error, NotLeader) or has_seen_state:
                return attempt
            attempt.why_failed = _describe_failure(error, attempt.last)
            if is_programming_error(error):
                # The verdict then blames the user's client, and not the node.
                self._cluster.mistakes.add(attempt.why_failed)
            await asyncio.sleep(AGAIN_S)
        return attempt

    async def _play(self, node: str, attempt: ProbeAttempt) -> None:
        """Send the probe's requests: the read and the life cycle where they exist, or else one change."""
        read = self._routes.read
        if read:
            await self._invoke(node, read, attempt)
            await self._read_old_keys(node, attempt)

        if self._life_cycles:
            life_cycle, first_call = self._life_cycles[0]
            attempt.last = first_call.f
            async with opened(self._facet(self._workload.facets[0], node)) as facet:
                await life_cycle(_LifeCycles(facet, next(self._keys), self._routes.worked, attempt), first_call)
        elif not read:
            await self._change(node, attempt)

    async def _read_old_keys(self, node: str, attempt: ProbeAttempt) -> None:
        """Repeat the reads that some node has failed. The final phase was content once another node had answered.

        The node's own failures come last, so that it first shows which of the others' keys can be read.
        """
        own = self.failed_reads.get(node, [])
        of_all = itertools.chain.from_iterable(self.failed_reads.values())
        for read in (*(call for call in of_all if call not in own), *own):
            attempt.failed_read = read
            await self._invoke(node, read, attempt)
            attempt.failed_read = None
            attempt.old_reads.append(read)

    async def _change(self, node: str, attempt: ProbeAttempt) -> None:
        """Store a canary if the workload has one; else take a hold, or repeat the workload's final change."""
        if canary := traits_of(self._workload).canary:
            attempt.last = "store"
            async with opened(self._facet(canary.facet, node)) as facet:
                await attempt.do("store", canary.store, facet, next(self._keys))
        elif change := spare_hold(self._workload, next(self._keys)) or one_change(self._workload):
            await self._invoke(node, change, attempt)

    async def _invoke(self, node: str, call: Call, attempt: ProbeAttempt) -> None:
        attempt.last = call.f
        async with opened(self._client(node)) as client:
            await attempt.do(call.f, client.invoke, call)

    def _facet(self, name: str, node: str) -> Facet:
        return self._cluster.facet(self._config.facet(name), node, self._config.options)


@contextlib.asynccontextmanager
async def opened(client: Client | Facet) -> AsyncIterator[Any]:
    """Open a client for the block. A failure to close it says nothing about the node."""
    try:
        await limited(ANSWER_S, client.open)
        yield client
    finally:
        with contextlib.suppress(Exception):
            await limited(recovery.ASK_S, client.close)


def _describe_failure(error: Exception, f: str) -> str:
    """Return how a probe has failed, in words for the verdict."""
    if isinstance(error, TookTooLong):
        return f"`{f}` got no answer in time"
    error_text = error.error if isinstance(error, OpError) else describe(error)
    return f"`{f}` ended with {error_text}"
