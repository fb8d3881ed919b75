"""Finds out whether two nodes share their state. Unrelated single servers would look like a broken cluster.

Each *probe* changes something through the first node, looks for it through the other node, and returns True if the
nodes are unrelated.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

from kingslayer.api.errors import OpError
from kingslayer.api.facet_values import TRIAL_PREFIX
from kingslayer.api.facets import Task
from kingslayer.api.features import Features
from kingslayer.clusters.systems.described.facet import AnsweredNo
from kingslayer.clusters.systems.described.facet_calls import POLL_S, POLLS_MAX, TTL_S, WRITTEN
from kingslayer.clusters.systems.described.first_calls import BootCaller
from kingslayer.clusters.systems.described.servers import Launch
from kingslayer.primitives.catalog import BUILT_IN

KEY: Final = f"{TRIAL_PREFIX}shared"
CONFIG_CHARS_MAX: Final = 100_000


async def _never_finds(look: Callable[[], Awaitable[Any]]) -> bool:
    """Return whether `look` finds nothing for several seconds, which allows for a lagging replica."""
    for _ in range(POLLS_MAX):
        if await look():
            return False
        await asyncio.sleep(POLL_S)
    return True


async def _probe_register(first: BootCaller, other: BootCaller) -> bool:
    """Return whether the other node never sees a key that was written on the first."""
    await first("write", KEY, WRITTEN)
    return await _never_finds(lambda: other("read", KEY))


async def _probe_log(first: BootCaller, other: BootCaller) -> bool:
    """Return whether the other node never sees a message that was sent to the first."""
    offset = await first("send", KEY, WRITTEN)
    return await _never_finds(lambda: other("poll", KEY, offset))


async def _both_hold(
    first: BootCaller, other: BootCaller, take: Callable[[BootCaller, str, float], Awaitable[Any]]
) -> bool:
    """Return whether both clients get the same lock or leadership.

    `take` gets a client, a candidate's name and a TTL.

    Only the first half of the time to live counts. Later, a correct cluster might have let the first grant expire.
    """
    clock = asyncio.get_running_loop().time
    ttl_s = first.features.ttl_s or TTL_S
    start_s = clock()
    await take(first, "one", ttl_s)
    try:
        # In a correct cluster this call may block, so TTL_S limits the wait even if the server's TTL is long.
        async with asyncio.timeout_at(start_s + min(ttl_s, TTL_S) / 2):
            await take(other, "two", ttl_s)
    except (AnsweredNo, TimeoutError):
        return False
    return clock() - start_s < ttl_s / 2


async def _probe_lock(first: BootCaller, other: BootCaller) -> bool:
    """Return whether both nodes grant the same lock at once. The grants are released afterwards."""
    method = "try_acquire" if "try_acquire" in first.features else "acquire"
    held = []

    async def take(call: BootCaller, _: str, ttl_s: float) -> None:
        held.append((call, await call(method, KEY, ttl_s)))

    are_unrelated = await _both_hold(first, other, take)
    for call, grant in held:
        await call("release", grant)
    return are_unrelated


async def _probe_election(first: BootCaller, other: BootCaller) -> bool:
    """Return whether two rivals both win the same election, one on each node."""
    return await _both_hold(first, other, lambda call, name, ttl_s: call("campaign", KEY, name, ttl_s))


async def _probe_leases(first: BootCaller, other: BootCaller) -> bool:
    """Return whether the other node refuses a lease that the first still accepts, which rules out its expiry."""
    lease = await first("grant", first.features.ttl_s or TTL_S)
    return await other("keep_alive", lease.id) is False and await first("keep_alive", lease.id) is True


async def _probe_tasks(first: BootCaller, other: BootCaller) -> bool:
    """Return whether only the first node hands out a task that was submitted to it."""

    async def completes_a_task(call: BootCaller) -> bool:
        try:
            # Claim any task, as a worker without capabilities. It is completed so that the run does not meet it.
            claim = await call("claim", "w1", [], None)
        except AnsweredNo:
            return False
        await call("complete", claim, 1)
        return True

    await first("submit", Task(KEY, payload=KEY, retries_max=3, timeout_s=first.features.ttl_s or TTL_S))
    return await _never_finds(lambda: completes_a_task(other)) and await completes_a_task(first)


class SharingProbe(NamedTuple):
    """A function that returns whether two nodes are unrelated, and what it then saw."""

    finds_unrelated: Callable[[BootCaller, BootCaller], Awaitable[bool]]
    evidence: str


OF_REGISTER: Final = SharingProbe(_probe_register, "{other} never reads a key that was written on {one}")
OF_LOCK: Final = SharingProbe(_probe_lock, "{one} and {other} grant the same lock at once")
OF_ELECTION: Final = SharingProbe(_probe_election, "a candidate wins on {one}, and its rival wins on {other}")
OF_LEASES: Final = SharingProbe(_probe_leases, "{other} does not know a lease that {one} has granted")
OF_LOG: Final = SharingProbe(_probe_log, "{other} never returns a message that was sent to {one}")
OF_TASKS: Final = SharingProbe(_probe_tasks, "{other} never hands out a task that was submitted to {one}")


def facet_to_probe(facets: Collection[str], preferred: Iterable[str] = ()) -> str | None:
    """Return one of `facets` that has a probe for shared state, if any. The `preferred` facets come first."""
    with_probe = [name for name, primitive in BUILT_IN.items() if primitive.client.sharing_probe and name in facets]
    return next((name for name in (*preferred, *with_probe) if name in with_probe), None)


async def why_unrelated(kind: str, clients: Mapping[str, Any], features: Features) -> str | None:
    """Return what shows that two nodes share no state; "" if they do, and None if a call fails.

    Args:
        kind: from `facet_to_probe`.
        clients: an unopened client of each of the two nodes, by the node's name.
    """
    probe_code = BUILT_IN[kind].client.sharing_probe
    assert probe_code is not None
    probe: SharingProbe = probe_code.loaded
    callers = [BootCaller(kind, client) for client in clients.values()]
    try:
        for caller in callers:
            caller.features = features
            await caller("open")
        if not await probe.finds_unrelated(*callers):
            return ""
        first_node, other_node = clients
        return probe.evidence.format(one=first_node, other=other_node)
    except (OpError, OSError):  # for example, only the leader serves
        return None
    finally:
        for caller in callers:
            await caller.facet.close()


def knows_of(launch: Launch, settings: Iterable[str], addresses: Collection[str]) -> bool:
    """Return whether a server's command, environment, files or further settings mention one of `addresses`.

    `addresses` are those of the other nodes. Their host names count too. A server that is told about another node is
    meant to form a cluster with it.
    """
    names = [*addresses]
    texts = [*launch.argv, *launch.env.values(), *settings]
    if root := launch.root:
        names += [name for name, address in root.hosts.items() if address in addresses]
        texts += [text for text, *_ in root.texts.values()]
        texts += map(_start_of, root.mounts.values())
    pattern = "|".join(map(re.escape, names))
    return any(re.search(rf"(?<![\w.-])({pattern})(?![\w-])", text) for text in texts)


def _start_of(source: str) -> str:
    """Return the start of a mounted file. A folder is not read: it may be the project, which names every service."""
    with suppress(OSError), open(source, errors="replace") as file:
        return file.read(CONFIG_CHARS_MAX)
    return ""
