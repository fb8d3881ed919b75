"""What `kingslayer try` calls for each facet: the first calls of a boot, and then all remaining methods."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from msgspec import UNSET

from kingslayer.api.errors import Definite
from kingslayer.api.facets import FROM_NOW, Claim, Compare, Delete, Entry, Facet, Put, Range, Task
from kingslayer.api.features import facts_of
from kingslayer.api.plain_values import plain
from kingslayer.clusters.systems.described.facet_calls import (
    POLL_S,
    SWAPPED,
    polls_of,
    submit_and_claim,
    use_cas,
    use_create,
    use_election,
    use_lease,
    use_lock,
    use_log,
    use_tasks,
    use_writes,
)
from kingslayer.clusters.systems.described.symptoms import DescriptionMistake
from kingslayer.harness.cluster.trial.calls import CALL_S, AnswerMissing, TrialCalls
from kingslayer.harness.cluster.trial.refusals import (
    claim_from_empty_queue,
    provoke,
    provoke_or_skip,
    provoke_wait,
    report_late,
)
from kingslayer.primitives import tasks as promises
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.election import ELECTION_EXCLUSION, ELECTION_STAYS_ENDED
from kingslayer.primitives.lock import LOCK_EXCLUSION, LOCK_STAYS_ENDED
from kingslayer.promises.facts import WHOLE_PROTOCOL
from kingslayer.workloads.tasks.client import plain_task

TTL_S: Final = 10.0
LOOKS_MAX: Final = 10
LOOK_S: Final = 0.25
"""How many times, and at which interval, a queue is polled for a value that may arrive late."""
SPARE: Final = "127.1.0.1"
"""Name and address of a member that joins and leaves. Its server never starts."""

Make = Callable[[], Facet]


class _CheckingCaller:
    """The Caller with which `try` makes the first calls. It records each wrong result as a mistake."""

    reads_max = 1

    def __init__(self, calls: TrialCalls, client: Facet) -> None:
        self._calls = calls
        self._client = client
        self.features = calls.features

    async def __call__(self, method: str, *arguments: Any, although: str = "") -> Any:
        if not self._calls.has(method):
            return None
        # Retry a refused claim, because the service may take a while to dispatch a new task.
        retries = polls_of(self.features) if method == "claim" else 0
        for _ in range(retries):
            with self._calls.noting(method, needed=True), suppress(Definite):
                return await asyncio.wait_for(getattr(self._client, method)(*arguments), CALL_S)
            await asyncio.sleep(POLL_S)
        return await self._calls.call(method, self._client, *arguments, although=although)

    async def expect(self, method: str, *arguments: Any, returns: Any, after: str) -> Any:
        return await self._calls.expect(method, self._client, *arguments, returns=returns, after=after)

    async def refuse(self, method: str, *arguments: Any, because: str, symptom: DescriptionMistake) -> None:
        await self._calls.refuse(method, self._client, *arguments, because=because)

    def compare(self, method: str, returned: Any, expected: Any, after: str) -> None:
        self._calls.equal(method, returned, expected, after)

    def reject(self, symptom: DescriptionMistake) -> None:
        """Do nothing: if the system has a description, its boot has already looked for these symptoms."""


async def _first_calls(calls: TrialCalls, client: Facet) -> Any:
    """Make the calls with which a boot tests this facet, and return their result."""
    return await BUILT_IN[calls.kind].client.first_calls.loaded(_CheckingCaller(calls, client), calls.key)


async def try_register(calls: TrialCalls, make: Make) -> None:
    """Write, read, compare and set. A mistake in one of these does not keep the others from being tried."""
    client = await calls.open(make)
    with suppress(AnswerMissing):
        await use_writes(_CheckingCaller(calls, client), calls.key)
    if not calls.info.has_cas:
        calls.skipped.append("cas: there is none, so the workloads set and append are left out")
    else:
        with suppress(AnswerMissing):
            await _try_cas(calls, client)
    if not (calls.mistakes.get("write") or calls.mistakes["read"]):
        with suppress(AnswerMissing):
            await calls.call("write", client, "try 1", [1, 2])
            await calls.expect("read", client, "try 1", returns=[1, 2], after="after [1, 2] was written")
    await calls.call("close", client)


async def _try_cas(calls: TrialCalls, client: Any) -> None:
    """Try a cas on an existing key, one that expects an outdated value or version, and one that creates a key."""
    if not calls.mistakes.get("write"):
        await use_cas(_CheckingCaller(calls, client), calls.key)
        if calls.mistakes["cas"]:
            return
        await calls.call("read", client, calls.key)
        await calls.call("write", client, calls.key, 5)
        await calls.refuse(
            "cas", client, calls.key, SWAPPED, 6, because=f"the value {SWAPPED} had been overwritten by 5"
        )
        if not calls.mistakes["cas"]:
            await calls.expect("read", client, calls.key, returns=5, after="after a cas was refused")
    if calls.info.cas_creates:
        await use_create(_CheckingCaller(calls, client), "try 2")


async def try_lock(calls: TrialCalls, make: Make) -> None:
    """Take a lock with one client, and then with another client of the same node."""
    client = await calls.open(make)
    other_client = await calls.open(make)
    grant = await use_lock(_CheckingCaller(calls, client), calls.key, TTL_S, waits=True)
    await calls.expect("is_held", client, grant, returns=False, after="after the lock was given back")

    method = "try_acquire" if calls.has("try_acquire") else "acquire"
    other_grant = await calls.call(method, other_client, calls.key, TTL_S)
    calls.require(method, other_grant.id != grant.id, f"gave two clients the same id {grant.id!r}")
    if grant.token is not None:
        grew = other_grant.token is not None and other_grant.token > grant.token
        calls.require(method, grew, f"returned the token {other_grant.token} after {grant.token}: tokens must grow")
    because = "another client held the lock"
    if calls.has("try_acquire"):
        await calls.refuse("try_acquire", client, calls.key, TTL_S, because=because)
    is_promised = calls.is_promised(LOCK_STAYS_ENDED)
    await provoke_or_skip(calls, "extend", client, grant, TTL_S, because=because, is_promised=is_promised)
    await calls.call("release", other_client, other_grant)

    if "owner_check" in calls.features and not await provoke(calls, "release", client, grant, because="it was free"):
        # A service may confirm the release of a free lock. This grant is left to expire.
        await calls.call(method, other_client, calls.key, TTL_S)
        await provoke_or_skip(calls, "release", client, grant, because=because)
    if calls.is_promised(LOCK_EXCLUSION):
        key = f"{calls.key} 2"
        await calls.call(method, other_client, key, TTL_S)
        await provoke_wait(calls, "acquire", await calls.open(make), key, TTL_S, because=because)
    await calls.call("close", client)
    await calls.call("close", other_client)


async def try_election(calls: TrialCalls, make: Make) -> None:
    """Let one candidate win and resign, and then another one."""
    client = await calls.open(make)
    won = await use_election(_CheckingCaller(calls, client), calls.key, TTL_S)
    calls.equal("campaign", won.id, "one", 'as the id of the candidate "one"')
    if calls.has("resign"):
        await calls.expect("leader", client, calls.key, returns=None, after="after the leader had resigned")
        first_term = won.term
        won = await calls.call("campaign", client, calls.key, "two", TTL_S)
        grew = won.term > first_term or "terms" not in calls.features
        calls.require("campaign", grew, f"returned term {won.term} after {first_term}: terms must grow")
    if calls.has("watch"):
        with calls.noting("watch"):
            async with asyncio.timeout(CALL_S):
                event = await anext(aiter(client.watch(calls.key)))
            calls.equal("watch", event.leadership, won, "first, while it led")
    if calls.has("resign"):
        await calls.call("resign", client, calls.key, won)
    await _try_refusals_of_election(calls, client, await calls.open(make))
    await calls.call("close", client)


async def _try_refusals_of_election(calls: TrialCalls, client: Any, rival: Any) -> None:
    """Let a former leader renew and resign, and let a candidate campaign while another one leads."""
    because = "another candidate led"
    if calls.has("resign"):
        key = f"{calls.key} 2"
        former = await calls.call("campaign", client, key, "one", TTL_S)
        await calls.call("resign", client, key, former)
        await calls.call("campaign", rival, key, "two", TTL_S)
        is_promised = calls.is_promised(ELECTION_STAYS_ENDED)
        await provoke_or_skip(calls, "renew", client, key, former, because=because, is_promised=is_promised)
        if "owner_check" in calls.features:
            await provoke_or_skip(calls, "resign", client, key, former, because=because)
    elif calls.has("renew"):
        calls.skipped.append("renew: saw no refusal, because only an expiry ends a leadership")

    if calls.is_promised(ELECTION_EXCLUSION):
        key = f"{calls.key} 3"
        await calls.call("campaign", client, key, "one", TTL_S)
        await provoke_wait(calls, "campaign", rival, key, "two", TTL_S, because=because)


async def try_leases(calls: TrialCalls, make: Make) -> None:
    """Attach a key to a lease, and end the lease."""
    client = await calls.open(make)
    lease = await calls.call("grant", client, TTL_S)
    other = await use_lease(_CheckingCaller(calls, client), calls.key, TTL_S)
    calls.require("grant", lease.id != other.id, f"gave two leases the same id {lease.id!r}")
    if calls.has("attach"):
        await calls.call("attach", client, "try", 1, lease.id)
    await calls.expect("read", client, "try", returns=1, after="after 1 was attached to a lease")
    if calls.has("revoke"):
        await calls.call("revoke", client, lease.id)
        await calls.expect("read", client, "try", returns=None, after="after the lease of the key had ended")
        await calls.expect("keep_alive", client, lease.id, returns=False, after="for a lease that had ended")
        await provoke_or_skip(calls, "attach", client, "try", 2, lease.id, because="the lease had ended")
        await provoke_or_skip(calls, "revoke", client, lease.id, because="the lease had ended")
    else:
        calls.skipped.append("keep_alive: saw no refusal, because only an expiry ends a lease")
    await calls.call("close", client)


async def try_watch(calls: TrialCalls, make: Make) -> None:
    """Change two keys, and watch them from the first change on."""
    client = await calls.open(make)
    await _first_calls(calls, client)
    first = await calls.call("put", client, "try/a", 1)
    second = await calls.call("put", client, "try/b", 2)
    calls.require("put", second > first, f"returned revision {second} after {first}: it must grow with every change")
    newest = await calls.call("revision", client)
    calls.require("revision", newest >= second, f"returned {newest}, and the last change had revision {second}")

    with calls.noting("watch"), suppress(StoresNothing):
        async with asyncio.timeout(CALL_S):
            try:
                change = await anext(aiter(client.watch("try/", first)))
            except Definite as reason:
                raise (StoresNothing if reason.observed == FROM_NOW else reason) from None
        calls.equal("watch", (change.key, change.revision), ("try/a", first), "first, when it began there")
        calls.require("watch", change.value in (1, UNSET), f"returned the value {change.value!r} and not 1")
    calls.equal("cancel", len(await calls.call("cancel", client)), 0, "as the number of changes after the end")

    deleted = await calls.call("delete", client, "try/a")
    calls.require("delete", (deleted or 0) > second, f"returned revision {deleted} after {second}: it must grow")
    calls.equal("delete", await calls.call("delete", client, "try/a"), None, "for a key that did not exist")
    with calls.noting("compact"), suppress(Definite):
        await client.compact(second)
    await calls.call("close", client)


class StoresNothing(Exception):
    """The service stores no changes, so a watch can only begin now."""


async def try_tasks(calls: TrialCalls, make: Make) -> None:
    """Complete a task, and let another one fail. Then claim from the empty queue, and report too late."""
    client = await calls.open(make)
    await use_tasks(_CheckingCaller(calls, client), "try", TTL_S)
    if WHOLE_PROTOCOL in facts_of("tasks", calls.features):
        completed = await _try_whole_protocol(calls, client)
    else:
        completed = await _try_plain_tasks(calls, client)

    if "server_ids" not in calls.features:
        await provoke_or_skip(calls, "status", client, "try-unknown", because="the task was never submitted")
    await claim_from_empty_queue(calls, client)
    await report_late(calls, client, await calls.open(make), completed)
    await calls.call("close", client)


async def _try_whole_protocol(calls: TrialCalls, client: Any) -> Claim:
    """Hand a task from worker to worker, and complete it; let another one fail. Return the completed claim."""
    await calls.call("submit", client, Task("try 1", timeout_s=TTL_S, retries_max=3))
    await provoke(calls, "submit", client, Task("try 1"), because="the id was in use")  # a service may ignore it
    calls.equal("status", await _state(calls, client), "submitted", "as the state of a new task")

    claim = await calls.call("claim", client, "w1", [], "try 1")
    calls.equal("claim", (claim.task, claim.worker), ("try 1", "w1"), "as the task and its worker")
    calls.equal("status", await _state(calls, client), "claimed", "as the state of a claimed task")
    if calls.has("heartbeat"):
        await calls.call("heartbeat", client, claim)

    offered = await calls.call("offer", client, claim, "w2")
    stolen = await calls.call("steal", client, offered, "w3", [])
    for method, before, after in (("offer", claim, offered), ("steal", offered, stolen)):
        calls.require(method, after.epoch > before.epoch, f"returned epoch {after.epoch} after {before.epoch}")
    await provoke_or_skip(calls, "offer", client, claim, "w2", because="another worker had the task")

    await calls.call("complete", client, stolen, 7)
    await provoke_or_skip(calls, "steal", client, stolen, "w2", [], because="the task was completed")
    calls.equal("status", await _state(calls, client), "completed", "as the state of a completed task")
    await calls.call("submit", client, Task("try 2", timeout_s=TTL_S))
    await calls.call("fail", client, await calls.call("claim", client, "w1", [], "try 2"), "it failed")
    completed: Claim = stolen
    return completed


async def _try_plain_tasks(calls: TrialCalls, client: Any) -> Claim:
    """Complete one task and fail another, with only the methods that this service has. Return the completed claim."""
    claims = {}
    for end in filter(calls.has, ("complete", "fail")):
        _, claim = await submit_and_claim(_CheckingCaller(calls, client), f"try-{end}", TTL_S)
        if end == "complete" and calls.is_promised(promises.UNIQUE_IDS):  # a service may refuse it, or ignore it
            await provoke(calls, "submit", client, plain_task(f"try-{end}", TTL_S), because="the id was in use")
        if calls.has("offer"):
            claim = await calls.call("offer", client, claim, "w2")
        if calls.has("steal"):
            claim = await calls.call("steal", client, claim, "w3", [])
        await calls.call(end, client, claim, 7 if end == "complete" else "it failed")
        claims[end] = claim
    return claims["complete"]


async def _state(calls: TrialCalls, tasks: Any) -> str | None:
    status = await calls.call("status", tasks, "try 1")
    return None if status is None else str(status.state)


async def try_membership(calls: TrialCalls, make: Make) -> None:
    """List the members, and let one join that does not vote."""
    client = await calls.open(make)
    names = sorted(member.name for member in await _first_calls(calls, client))
    calls.equal("members", names, sorted(calls.nodes), "as the names of the members")
    calls.equal("health", sorted(member.name for member in await calls.call("health", client)), names, "as the names")
    leader = await calls.call("leader", client)
    calls.require("leader", leader in calls.nodes, f"returned {leader!r}, which is the name of no node")
    with calls.noting("join"), suppress(Definite):  # a new cluster may refuse changes for some time
        joined = await client.join(SPARE, SPARE, False)
        calls.equal("join", joined.name, SPARE, "as the name of the new member")
        calls.equal(
            "leave", await calls.call("leave", client, SPARE), plain(joined.id), "as the id that the member had"
        )
    await calls.call("close", client)


async def try_transactions(calls: TrialCalls, make: Make) -> None:
    """Write two keys, and read them in the same transaction and in another one."""
    client = await calls.open(make)
    await _first_calls(calls, client)
    key = f"{calls.key} a"
    other = f"{calls.key} b"
    parts = [["r", key, None], ["w", key, 1], ["append", other, 2], ["r", other, None]]
    result = await calls.call("transact", client, parts)
    calls.equal("transact", [*map(list, result)], [["r", key, None], *parts[1:3], ["r", other, [2]]], "for new keys")
    result = await calls.call("transact", client, [["r", key, None], ["r", other, None]])
    calls.equal("transact", [*map(list, result)], [["r", key, 1], ["r", other, [2]]], "after 1 and [2] were written")
    await calls.call("close", client)


async def try_keyspace(calls: TrialCalls, make: Make) -> None:
    """Put a key, compare its revision, read it, and delete it."""
    client = await calls.open(make)
    await _first_calls(calls, client)
    key = calls.key
    range_end = f"{calls.key}!"
    put = await calls.call("commit", client, [Compare(key, 0), Put(key, [1])])
    entry = Entry(key, [1], put.revision)

    compare_and_read = [Compare(key, put.revision), Range(key, range_end)]
    read = await calls.call("commit", client, compare_and_read)
    calls.equal("commit", list(read.parts[1].entries), [entry], "for a range after [1] was put")
    calls.require("commit", read.revision >= put.revision, f"returned revision {read.revision} after {put.revision}")
    await calls.refuse("commit", client, [Compare(key, 0), Put(key, 2)], because="the key existed")

    deleted = await calls.call("commit", client, [Delete(key, range_end)])
    calls.equal("commit", list(deleted.parts[0].entries), [entry], "as what was deleted")
    calls.require("commit", deleted.revision > put.revision, "returned no greater revision after a deletion")
    reread = await calls.call("commit", client, [Range(key, range_end)])
    calls.equal("commit", len(reread.parts[0].entries), 0, "then")
    await calls.call("close", client)


async def try_queue(calls: TrialCalls, make: Make) -> None:
    """Put a value in, take it out, and acknowledge it."""
    client = await calls.open(make)
    await _first_calls(calls, client)
    await calls.call("enqueue", client, 7)
    for _ in range(LOOKS_MAX):
        if (value := await calls.call("dequeue", client)) is not None:
            break
        await asyncio.sleep(LOOK_S)
    calls.equal("dequeue", value, 7, "after 7 was enqueued")
    if value is not None and calls.has("acknowledge"):
        await calls.call("acknowledge", client)
        for _ in range(LOOKS_MAX):  # a value that was not acknowledged comes again within two seconds
            if await calls.call("dequeue", client) is not None:
                calls.note_mistake("acknowledge", "did not remove the value: 7 was delivered again")
                break
            await asyncio.sleep(LOOK_S)
    await calls.call("close", client)


async def try_log(calls: TrialCalls, make: Make) -> None:
    """Send two messages, and poll from the offset of each."""
    client = await calls.open(make)
    first, second = await use_log(_CheckingCaller(calls, client), "try")
    calls.require("send", 0 < first < second, f"returned the offsets {first} and {second}: they must grow from 1 on")
    await provoke_or_skip(calls, "poll", client, "try", second + 1, because="no message had that offset")
    await calls.call("close", client)
