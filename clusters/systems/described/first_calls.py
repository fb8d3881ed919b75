"""The first calls on a new cluster, which keep a wrong description from looking like a stuck or faulty server.

Each boot of a described system makes them, for `run` and `try` alike. A boot checks only that the server answers and
receives the arguments: a wrong answer may be a bug of the server, which the checkers must judge. For locks, elections
and leases, `try` makes the same calls with a Caller that also checks the results. Its further calls, in
harness/trial/facets.py, do not belong here, because they leave state behind that a run would see.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol

from kingslayer.api.errors import ClientError, ContractError, NotLeader, OpError
from kingslayer.api.facet_values import TRIAL_PREFIX
from kingslayer.api.facets import Claim, Grant, Leadership, Lease, Range, Task
from kingslayer.api.features import FULL, Features
from kingslayer.api.protocols import FacetFactory, Node
from kingslayer.clusters.systems.described.exchanges import listening, shown
from kingslayer.clusters.systems.described.facet import AnsweredNo, DescribedFacet
from kingslayer.clusters.systems.described.program import OPEN_S

PATIENCE_S: Final = 15.0
"""How long the cluster may take to answer, after each node is ready."""
CALL_S: Final = 3.0
PAUSE_S: Final = 0.1
TTL_S: Final = 3.0
READS_MAX: Final = 50
WRITTEN, SWAPPED, NEVER_WRITTEN = 71, 72, 73
"""Unusual values, so that a request with a hard-coded value does not pass by accident."""


class Caller(Protocol):
    """Calls the methods of one open client by name."""

    features: Features

    async def __call__(self, method: str, *arguments: Any) -> Any:
        """Call a method, and return its result."""

    async def expect(self, method: str, *arguments: Any, returns: Any, after: str) -> None:
        """Call a method if the service has it. `returns` is the correct result, and `after` explains why."""


async def _register(call: Call, key: str, *, has_cas: bool = True) -> None:
    await call("read", key)
    await call("write", key, WRITTEN)
    value = WRITTEN
    if has_cas:
        with suppress(AnsweredNo):
            await call("cas", key, WRITTEN, SWAPPED)
            value = SWAPPED
    await _read_back(call, key, value)
    if (other := await call("read", f"{key}-unused")) is not None:
        raise _WrongKey(f"the read returned {shown(other)} for a key that was never written")
    if has_cas:
        with suppress(OpError):  # a description need not list the refusal
            await call("cas", key, NEVER_WRITTEN, value)
            raise _NoComparison(f"the cas expected {NEVER_WRITTEN} and succeeded, although the value was {value}")
    if "delete" in call.features:
        await _delete(call, key)


async def _delete(call: Call, key: str) -> None:
    await call("delete", key)
    for _ in range(READS_MAX):  # reads may be stale for a while
        if (value := await call("read", key)) is None:
            return
        await asyncio.sleep(PAUSE_S)
    raise _NotDeleted(f"the read still returns {shown(value)} after the key was deleted")


async def _read_back(call: Call, key: str, written: int) -> None:
    for _ in range(READS_MAX):  # reads may be stale for a while
        if (value := await call("read", key)) is not None:
            if type(value) is not int or value not in (WRITTEN, SWAPPED):
                error = _WrongValue if type(value) is int else _Misread
                raise error(f"the read returned {shown(value)} after the number {written} was written")
            return
        await asyncio.sleep(PAUSE_S)
    raise _NeverRead("the read does not find a key that was just written")


async def use_lock(call: Caller, key: str, ttl_s: float = 0, *, waits: bool = False) -> Grant:
    """Acquire a lock, extend it and release it. Return the grant. With `waits`, use the blocking `acquire`."""
    ttl_s = ttl_s or call.features.ttl_s or TTL_S
    take = "try_acquire" if "try_acquire" in call.features and not waits else "acquire"
    grant: Grant = await call(take, key, ttl_s)
    await call.expect("is_held", grant, returns=True, after="for a new grant")
    await call.expect("extend", grant, ttl_s, returns=True, after="for a new grant")
    await call.expect("release", grant, returns=True, after="for a valid grant")
    return grant


async def use_election(call: Caller, key: str, ttl_s: float = 0) -> Leadership:
    """Win a new election as the candidate "one", renew the leadership and resign. Return the leadership."""
    if "leader" in call.features:
        await call("leader", key)
    won: Leadership = await call("campaign", key, "one", ttl_s or call.features.ttl_s or TTL_S)
    await call.expect("leader", key, returns=won, after="while it led")
    await call.expect("renew", key, won, returns=True, after="while it led")
    await call.expect("resign", key, won, returns=True, after="while it led")
    return won


async def use_lease(call: Caller, key: str, ttl_s: float = 0) -> Lease:
    """Get a lease, renew it and revoke it. Return the lease."""
    await call.expect("read", key, returns=None, after="for a key that was never attached")
    lease: Lease = await call("grant", ttl_s or call.features.ttl_s or TTL_S)
    await call.expect("keep_alive", lease.id, returns=True, after="for a valid lease")
    await call.expect("revoke", lease.id, returns=True, after="for a valid lease")
    return lease


async def _tasks(call: Call, key: str) -> None:
    if call.features.is_full("tasks"):
        await call("status", key)
        return
    first = await _one_task(call, f"{key}-a")
    if first == await _one_task(call, f"{key}-b"):
        raise _UnknownTask(f"the server gave two tasks the id {first}, and a claim names only that id")


async def _one_task(call: Call, name: str) -> str:
    """Submit, claim and complete a task, and return the claimed id. Leftover tasks are completed, too."""
    chosen = await call("submit", Task(name, payload=name, retries_max=3, timeout_s=call.features.ttl_s or TTL_S))
    if "server_ids" in call.features and type(chosen) not in (str, int):
        raise _NoId(f"it returned {shown(chosen)} as the id of the task")
    known_as = chosen if "server_ids" in call.features else name
    if "status" in call.features and await call("status", known_as) is None:
        raise _NoId("it does not find a task that was just submitted")
    for _ in range(READS_MAX):
        try:
            claim: Claim = await call("claim", "first", [], None)
        except AnsweredNo:
            await asyncio.sleep(PAUSE_S)
            continue
        if not claim.task.startswith(TRIAL_PREFIX) and "server_ids" not in call.features:
            raise _UnknownTask(f"it returned the task {shown(claim.task)} after {shown(name)} was submitted")
        await call("status", known_as)
        await call("heartbeat", claim)
        await call("complete", claim, 1)
        await call("status", known_as)
        if claim.task in (name, str(known_as)):
            return claim.task
    raise _UnknownTask("it never returned the task that was just submitted")


async def _log(call: Call, key: str) -> None:
    if (offset := await call("send", key, 1)) < 1:
        raise _FromZero(f"send returned the offset {offset}, but offsets must begin at 1")
    await call("poll", key, 1)


FIRST_CALLS: Final[Mapping[str, Callable[[Call, str], Awaitable[Any]]]] = {
    "lock": use_lock,
    "election": use_election,
    "leases": use_lease,
    "watch": lambda call, key: call("revision"),
    "tasks": _tasks,
    "transactions": lambda call, key: call("transact", [["r", key, None]]),
    "keyspace": lambda call, key: call("commit", [Range(key, f"{key}!")]),
    "membership": lambda call, key: call("members"),
    "queue": lambda call, key: call("dequeue"),  # a value would stay in the run's one queue
    "log": _log,
}


async def require_answers(
    name: str, make: FacetFactory, nodes: Sequence[Node], source: str, *, has_cas: bool = True
) -> None:
    """Wait until one of the nodes answers the first calls of a facet. It may be that only the leader serves.

    Raises:
        ContractError: no node answers within PATIENCE_S.
    """
    loop = asyncio.get_running_loop()
    end_s = loop.time() + PATIENCE_S
    first_calls = partial(_register, has_cas=has_cas) if name == "register" else FIRST_CALLS[name]
    why = None
    for number, node in enumerate(itertools.cycle(nodes)):
        client = Call(name, make(node, {}))
        try:
            await client("open")
            await first_calls(client, f"{TRIAL_PREFIX}{name}-{number}")
            return
        except (OpError, OSError) as error:
            if why is None or not isinstance(error, NotLeader):  # the leader's answer explains more
                cause = str(error).removeprefix(f"{source} {client.method}: ")
                what = f"{source}: {name}.{client.method} does not work on the new cluster: {node.name}: {cause}"
                why = ContractError("\n".join([what, *(f"  {line}" for line in client.heard)]), _hint(error))
            if loop.time() >= end_s or (client.method == "open" and isinstance(error, _NoAnswer)):
                raise why from None
        finally:
            await client.facet.close()
        await asyncio.sleep(PAUSE_S)


def _hint(error: Exception) -> str:
    if isinstance(error, _Explained):
        return error.hint
    if isinstance(error, ClientError) and error.error.endswith("at state"):
        return (
            'translate the names in the request `status`, as in states = { queued = "submitted", done = "completed" }'
        )
    if isinstance(error, ClientError):
        return "correct the location in `result`, or list this response under `no` or `fail`"
    return "correct the client; if this is a normal negative response, such as for a missing key, list it under `no`"


class _Explained(OSError):
    hint: str


class _Misread(_Explained):
    hint = 'give the location of the value, as in result = "/value"; for a value in a string, write "/value:text"'


class _WrongValue(_Explained):
    hint = "check that write sends {value}, that cas sends {new}, and that `result` is the location of the value"


class _WrongKey(_Explained):
    hint = "check that each request sends {key}, and list the response for a missing key under `no`"


class _NoComparison(_Explained):
    hint = "check that cas sends {old} and {new} where the server expects them, and list its refusal under `no`"


class _FromZero(_Explained):
    hint = "add first_offset = 0 to the `send` request; a client program must add 1 to each offset itself"


class _NoAnswer(_Explained):
    hint = "check the port; a client program must answer each line with one line, and flush its stdout"


class _NeverRead(_Explained):
    hint = "check that read and write name the same key; a request to a wrong URL can also look like a missing key"


class _NotDeleted(_Explained):
    hint = "check that delete sends {key}, and list the response to a read of a deleted key under `no`"


class _UnknownTask(_Explained):
    hint = 'submit {task.id} as the payload, and read it back in `claim`: result = { task = "/payload", id = "/id" }'


class _NoId(_Explained):
    hint = 'if the server chooses the ids of tasks, give their location in `submit`, as in result = "/id"'


class Call:
    """The Caller of a boot. It puts a time limit on each call, and skips the methods that the service lacks.

    Attributes:
        method, heard: the name of the last call, and its request and answer.
    """

    def __init__(self, name: str, facet: Any) -> None:
        self._name, self.facet = name, facet
        self.features = facet.features if isinstance(facet, DescribedFacet) else FULL
        self.method = ""
        self.heard: Sequence[str] = ()

    async def expect(self, method: str, *arguments: Any, returns: Any, after: str) -> None:
        """Call a method, and accept any result."""
        await self(method, *arguments)

    async def __call__(self, method: str, *arguments: Any) -> Any:
        """Return the result of one call."""
        if not self.features.has_method(self._name, method):
            return None
        self.method, limit_s = method, OPEN_S if method == "open" else CALL_S
        try:
            async with asyncio.timeout(limit_s) as limit:
                with listening() as heard:
                    try:
                        return await getattr(self.facet, method)(*arguments)
                    finally:
                        self.heard = heard[-2:]
        except TimeoutError:
            if limit.expired():
                raise _NoAnswer(f"no answer within {limit_s:g} s") from None
            raise
