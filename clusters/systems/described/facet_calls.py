"""The first calls of each facet: a short sequence that exercises a client on a healthy cluster.

The boot of a described system and `kingslayer try` both make these calls, each with its own FacetCaller. A boot
rejects only mistakes in the description: any other wrong result may be a bug of the server, which the checkers must
judge. `try` checks every result, and then makes further calls.

A run follows the boot, so these calls change only keys of their own. They only read state that all clients share: the
revision, the members and the queue.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, Protocol

from kingslayer.api.errors import NotLeader, OpError
from kingslayer.api.facet_values import TRIAL_PREFIX
from kingslayer.api.facets import Claim, Grant, Leadership, Lease, Range, Task
from kingslayer.api.features import Features, facts_of
from kingslayer.clusters.systems.described import symptoms
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.facet import AnsweredNo
from kingslayer.promises.facts import WHOLE_PROTOCOL

TTL_S: Final = 3.0
POLLS_MAX: Final = 50
POLL_S: Final = 0.1
"""How many times, and at which interval, a call is repeated while it waits for a change to become visible."""
WRITTEN = 71
SWAPPED = 72
NEVER_WRITTEN = 73
"""Unusual values, so that a request with a hard-coded value does not pass by accident."""


class FacetCaller(Protocol):
    """Calls the methods of one open client by name, and decides what a wrong result means.

    Attributes:
        reads_max: how many reads a register may take to show a change.
    """

    features: Features
    reads_max: int

    async def __call__(self, method: str, *arguments: Any, although: str = "") -> Any:
        """Return the result of a method; None if the service lacks it. `although` says why the call must succeed."""

    async def expect(self, method: str, *arguments: Any, returns: Any, after: str) -> Any:
        """Call a method if the service has it, pass its result to `compare`, and return the result."""

    async def refuse(self, method: str, *arguments: Any, because: str, symptom: symptoms.DescriptionMistake) -> None:
        """Make a call that the server must refuse. If it succeeds, report a mistake, which `symptom` describes."""

    def compare(self, method: str, returned: Any, expected: Any, after: str) -> None:
        """Report a result together with the correct one. `after` describes the situation, for the message."""

    def reject(self, symptom: symptoms.DescriptionMistake) -> None:
        """Report that the last result points to a wrong description."""


async def use_register(call: FacetCaller, key: str, *, has_cas: bool = True, creates: bool = True) -> None:
    """Call each method of a register. `creates` is False if the description says that a cas cannot create a key."""
    await use_writes(call, key)
    if has_cas:
        await use_cas(call, key)
    if has_cas and creates:
        try:
            await use_create(call, f"{key}-unused")
        except NotLeader:
            pass  # an election says nothing about the description
        except OpError as error:  # the rest of the register can still be tested
            logging.getLogger(__name__).warning(
                "warning: a cas could not create a key on the new cluster (%s), so the run may not test that; "
                "`kingslayer try` shows the call. For HTTP, add or correct the request `create`, or set create = false",
                error,
            )


async def use_writes(call: FacetCaller, key: str) -> None:
    """Write a new key and read it back. If the register can delete, delete the key again."""
    never_written = "for a key that was never written"
    await call("read", key)  # this read fails if the description does not know the response for a missing key
    await call("write", key, WRITTEN)
    await _read_back(call, key, WRITTEN)
    unwritten_value = await call.expect("read", f"{key}-unused", returns=None, after=never_written)
    if unwritten_value is not None:
        call.reject(symptoms.WrongKey(f"the read returned {excerpt(unwritten_value)} {never_written}"))

    if "delete" in call.features:
        await call("delete", key)
        value = await _poll(lambda: call("read", key), lambda value: value is None, call.reads_max)
        call.compare("read", value, None, "after the key was deleted")
        if value is not None:
            call.reject(symptoms.NotDeleted(f"the read still returns {excerpt(value)} after the key was deleted"))


async def use_cas(call: FacetCaller, key: str) -> None:
    """Write a key, and then compare and set it twice: expecting the right value, and expecting a wrong one."""
    value = WRITTEN
    await call("write", key, value)
    await call("read", key)  # a cas by version expects the version of the last read
    # A refusal need not be a mistake of the description: the read may have returned a stale version.
    with suppress(AnsweredNo):
        await call("cas", key, WRITTEN, SWAPPED, although=f"it expected {WRITTEN}, and the value was {WRITTEN}")
        value = SWAPPED
    await _read_back(call, key, value)
    mistake = symptoms.NoComparison(f"the cas expected {NEVER_WRITTEN} and succeeded, although the value was {value}")
    await call.refuse(
        "cas", key, NEVER_WRITTEN, value, because=f"the value was {value} and not {NEVER_WRITTEN}", symptom=mistake
    )


async def use_create(call: FacetCaller, key: str) -> None:
    """Create a new key with a cas that expects no value. A second such cas must be refused."""
    await call("cas", key, None, WRITTEN, although="it expected no value, and the key was never written")
    try:
        await _read_back(call, key, WRITTEN)
    except (symptoms.NeverRead, symptoms.Misread, symptoms.WrongValue) as error:
        raise symptoms.WrongCreate(f"{error} by a cas that expected no value") from None
    mistake = symptoms.WrongCreate(f"the cas expected no value and succeeded, although the value was {WRITTEN}")
    because = f"it expected no value, and the value was {WRITTEN}"
    await call.refuse("cas", key, None, SWAPPED, because=because, symptom=mistake)


async def _read_back(call: FacetCaller, key: str, written: int) -> None:
    """Wait until a written key is visible, and report the mistake in the description that a wrong value points to."""
    value = await _poll(lambda: call("read", key), lambda value: value is not None, call.reads_max)
    after = f"after the number {written} was written"
    call.compare("read", value, written, after)
    if value is None:
        call.reject(symptoms.NeverRead("the read does not find a key that was just written"))
    elif type(value) is not int:
        call.reject(symptoms.Misread(f"the read returned {excerpt(value)} {after}"))
    elif value not in (WRITTEN, SWAPPED):  # a stale value would be the server's bug, not the description's
        call.reject(symptoms.WrongValue(f"the read returned {value} {after}"))


async def _poll(read: Callable[[], Awaitable[Any]], is_fresh: Callable[[Any], bool], times: int) -> Any:
    """Read until the result is fresh, at most `times` times, and return the last result."""
    for _ in range(times - 1):
        result = await read()
        if is_fresh(result):
            return result
        await asyncio.sleep(POLL_S)
    return await read()


async def use_lock(call: FacetCaller, key: str, ttl_s: float = 0, *, waits: bool = False) -> Grant:
    """Acquire a lock, extend it and release it. Return the grant. With `waits`, use the blocking `acquire`.

    The TTL is `ttl_s` if that is given, else the server's fixed one, else TTL_S.
    """
    ttl_s = ttl_s or call.features.ttl_s or TTL_S
    take = "try_acquire" if "try_acquire" in call.features and not waits else "acquire"
    grant: Grant = await call(take, key, ttl_s)
    await call.expect("is_held", grant, returns=True, after="for a new grant")
    await call.expect("extend", grant, ttl_s, returns=True, after="for a new grant")
    await call.expect("release", grant, returns=True, after="for a valid grant")
    return grant


async def use_election(call: FacetCaller, key: str, ttl_s: float = 0) -> Leadership:
    """Win a new election as the candidate "one", renew the leadership and resign. Return the leadership."""
    if "leader" in call.features:
        await call("leader", key)
    leadership: Leadership = await call("campaign", key, "one", ttl_s or call.features.ttl_s or TTL_S)
    await call.expect("leader", key, returns=leadership, after="while it led")
    await call.expect("renew", key, leadership, returns=True, after="while it led")
    await call.expect("resign", key, leadership, returns=True, after="while it led")
    return leadership


async def use_lease(call: FacetCaller, key: str, ttl_s: float = 0) -> Lease:
    """Get a lease, renew it and revoke it. Return the lease."""
    await call.expect("read", key, returns=None, after="for a key that was never attached")
    lease: Lease = await call("grant", ttl_s or call.features.ttl_s or TTL_S)
    await call.expect("keep_alive", lease.id, returns=True, after="for a valid lease")
    await call.expect("revoke", lease.id, returns=True, after="for a valid lease")
    return lease


async def use_tasks(call: FacetCaller, key: str, ttl_s: float = 0) -> None:
    """Submit, claim and complete two tasks. A service with the full task API is only asked for a status.

    The second task shows whether the server reuses an id, so that claims could not be matched with their tasks. The
    result with which a task is completed, 1, is arbitrary.
    """
    if WHOLE_PROTOCOL in facts_of("tasks", call.features):
        await call("status", key)
        return

    ids = set()
    for name in (f"{key}-a", f"{key}-b"):
        task_id, claim = await submit_and_claim(call, name, ttl_s)
        await call("status", task_id)
        await call("heartbeat", claim)
        await call("complete", claim, 1)
        status = await call("status", task_id)
        if status is not None:  # a service may forget completed tasks
            call.compare("status", str(status.state), "completed", "as the state of a completed task")
        if claim.task in ids:
            what = f"the server gave two tasks the id {claim.task}, and a claim names only that id"
            call.reject(symptoms.UnknownTask(what))
        ids.add(claim.task)


def polls_of(features: Features) -> int:
    """Return how many times to poll for a new task. Its first delivery may take as long as a redelivery."""
    return POLLS_MAX + int((features.redelivery_s or 0) / POLL_S)


async def submit_and_claim(call: FacetCaller, name: str, ttl_s: float = 0) -> tuple[Any, Claim]:
    """Submit a task, and return its id and a claim of it. Tasks that earlier calls have left are completed first.

    With the feature `server_ids`, the server chooses the id. The claims are those of a worker "w1" without
    capabilities, which takes any task.

    Raises:
        UnknownTask: no claim returns the task.
    """
    task = Task(name, payload=name, retries_max=3, timeout_s=ttl_s or call.features.ttl_s or TTL_S)
    server_id = await call("submit", task)
    if "server_ids" in call.features and type(server_id) not in (str, int):
        call.reject(symptoms.NoId(f"it returned {excerpt(server_id)} as the id of the task"))

    task_id = server_id if "server_ids" in call.features else name
    if "status" in call.features:
        status = await call("status", task_id)
        call.compare("status", status and str(status.state), "submitted", "as the state of a new task")
        if status is None:
            call.reject(symptoms.NoId("it does not find a task that was just submitted"))

    for _ in range(polls_of(call.features)):
        try:
            claim: Claim = await call("claim", "w1", [], None, although=f"no claim had returned the task {name}")
        except AnsweredNo:
            await asyncio.sleep(POLL_S)
            continue
        if claim.task in (name, str(task_id)):
            return task_id, claim
        # Only the first calls have submitted tasks so far, so any other name was read from the wrong field.
        if not claim.task.startswith(TRIAL_PREFIX) and "server_ids" not in call.features:
            what = f"it returned the task {excerpt(claim.task)} after {excerpt(name)} was submitted"
            call.reject(symptoms.UnknownTask(what))
        # This task is left over from earlier calls. Complete it, with an arbitrary result.
        await call("complete", claim, 1)
    raise symptoms.UnknownTask("it never returned the task that was just submitted")


async def use_log(call: FacetCaller, key: str) -> list[int]:
    """Send two messages to a new log, and poll from the offset of each. Return the two offsets."""
    messages = (WRITTEN, SWAPPED)
    offsets = []
    for message in messages:
        offset = await call("send", key, message)
        offsets.append(offset)
        if offset < 1:
            call.reject(symptoms.FromZero(f"send returned the offset {offset}, but offsets must begin at 1"))

    for offset, message in zip(offsets, messages, strict=True):
        # Wait for a non-empty result. Its first entry should be the message at that offset.
        entries = await _poll(partial(call, "poll", key, offset), bool, POLLS_MAX)
        call.compare("poll", [*map(list, entries[:1])], [[offset, message]], f"first, from the offset {offset} on")
        if entries:
            _, first_message = entries[0]
            if first_message not in messages:
                call.reject(
                    symptoms.WrongMessage(
                        f"poll returned the message {excerpt(first_message)} after {message} was sent"
                    )
                )
    return offsets


async def use_watch(call: FacetCaller, key: str) -> Any:
    """Return the current revision."""
    return await call("revision")


async def use_transactions(call: FacetCaller, key: str) -> Any:
    """Read one key in a transaction."""
    return await call("transact", [["r", key, None]])


async def use_keyspace(call: FacetCaller, key: str) -> Any:
    """Read the range of one key."""
    range_end = f"{key}!"
    return await call("commit", [Range(key, range_end)])


async def use_membership(call: FacetCaller, key: str) -> Any:
    """Return the members."""
    return await call("members")


async def use_queue(call: FacetCaller, key: str) -> Any:
    """Ask the empty queue for a message."""
    return await call("dequeue")
