"""The methods that `kingslayer try` holds to the proof: how to call them, and how to see what they did."""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple

from kingslayer.api.errors import Definite, NotLeader
from kingslayer.api.facets import Put, Range, Task
from kingslayer.api.features import Features, facts_of
from kingslayer.harness.cluster.trial.lost_messages import Invoke
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.promises.facts import WHOLE_PROTOCOL
from kingslayer.workloads.tasks.client import plain_task

TTL_S: Final = 10.0
"""How long a lock, a leadership or a lease lasts."""


def _word() -> str:
    return secrets.token_hex(8)


def _digits() -> str:
    """Return a number with 15 digits, which every JSON library keeps exact."""
    return str(10**14 + secrets.randbelow(9 * 10**14))


def _address() -> str:
    """Return an address of this host, where no server listens."""
    return ".".join(["127", *(str(100 + secrets.randbelow(150)) for _ in range(3))])


async def _nothing(facet: Any, text: str) -> None: ...


class ChangingMethod(NamedTuple):
    """A method with an effect.

    Each call has a text of its own, by which the proxy knows its request. Other requests may have the text, too.

    Attributes:
        method: its name.
        invoke: calls the method with the text.
        made: says whether the change was made. It is asked through another client.
        prepare: what must be done before, through another client. It shows whether the node leads the key.
        undo: what must be done after, through another client.
        text: returns a new text.
    """

    method: str
    invoke: Invoke
    made: Callable[[Any, str], Awaitable[bool]]
    prepare: Invoke = _nothing
    undo: Invoke = _nothing
    text: Callable[[], str] = _word


class ChangingMethods(NamedTuple):
    """The changes of a facet.

    Attributes:
        look: the name of a method that shows whether the server answers.
        ask: calls that method. What it changes, if anything, no check looks at.
        all: the changes.
    """

    look: str
    ask: Callable[[Any], Awaitable[Any]]
    all: tuple[ChangingMethod, ...]

    async def answers(self, facet: Any) -> None:
        """Return when the server answers, even if another node leads the key that `ask` names."""
        with suppress(NotLeader):
            await self.ask(facet)


def _key(text: str) -> str:
    """Derive a key from the end of a marker text. With the whole text, the proxy would find the marker in the key."""
    return f"try {text[-8:]}"


async def _reads(facet: Any, text: str) -> bool:
    """Return whether the marker's key holds the marker text."""
    return bool(await facet.read(_key(text)) == text)


async def _attach(leases: Any, text: str) -> None:
    await leases.attach(_key(text), text, (await leases.grant(TTL_S)).id)


async def _transacted(transactions: Any, text: str) -> bool:
    ((_, _, value),) = await transactions.transact([["r", _key(text), None]])
    return bool(value == text)


async def _committed(keyspace: Any, text: str) -> bool:
    """Return whether a range read of just the marker's key finds the marker text."""
    read = await keyspace.commit([Range(_key(text), f"{_key(text)}!")])
    return any(entry.value == text for entry in read.parts[0].entries)


async def _is_locked(lock: Any, text: str) -> bool:
    """Return whether the lock named `text` is held, by trying to take it."""
    try:
        grant = await lock.try_acquire(text, TTL_S)
    except Definite:
        await lock.release(await lock.try_acquire(_word(), TTL_S))  # raises if free locks are refused, too
        return True
    await lock.release(grant)
    return False


async def _leads(election: Any, text: str) -> bool:
    leader = await election.leader(_key(text))
    return leader is not None and bool(leader.id == text)


async def _was_put(watch: Any, text: str) -> bool:
    """Return whether the marker's key exists, by deleting it and putting it back."""
    if await watch.delete(_key(text)) is None:
        return False
    await watch.put(_key(text), text)
    return True


async def _is_task(tasks: Any, text: str) -> bool:
    return await tasks.status(_key(text)) is not None


async def _claimed(tasks: Any, text: str) -> bool:
    status = await tasks.status(_key(text))
    return status is not None and bool(status.worker == text)


async def _was_sent(log: Any, text: str) -> bool:
    """Return whether the marker's log, read from offset 1, contains the marker."""
    return any(message == int(text) for _, message in await log.poll(_key(text), 1))


async def _is_member(membership: Any, text: str) -> bool:
    return any(member.name == text for member in await membership.members())


async def _leave(membership: Any, text: str) -> None:
    with suppress(Definite):  # it is not a member
        await membership.leave(text)


OF_REGISTER: Final = ChangingMethods(
    "read",
    lambda register: register.read("warm"),
    (
        ChangingMethod(
            "write",
            lambda register, text: register.write(_key(text), text),
            _reads,
            prepare=lambda register, text: register.write(_key(text), 0),
        ),
        ChangingMethod("cas", lambda register, text: register.cas(_key(text), None, text), _reads, prepare=_reads),
    ),
)
OF_LOCK: Final = ChangingMethods(
    "try_acquire",
    lambda lock: lock.try_acquire(_word(), TTL_S),
    (
        ChangingMethod("acquire", lambda lock, text: lock.acquire(text, TTL_S), _is_locked),
        ChangingMethod("try_acquire", lambda lock, text: lock.try_acquire(text, TTL_S), _is_locked),
    ),
)
OF_ELECTION: Final = ChangingMethods(
    "leader",
    lambda election: election.leader("warm"),
    (ChangingMethod("campaign", lambda election, text: election.campaign(_key(text), text, TTL_S), _leads),),
)
OF_LEASES: Final = ChangingMethods(
    "read", lambda leases: leases.read("warm"), (ChangingMethod("attach", _attach, _reads),)
)
OF_WATCH: Final = ChangingMethods(
    "revision",
    lambda watch: watch.revision(),
    (ChangingMethod("put", lambda watch, text: watch.put(_key(text), text), _was_put),),
)
OF_TASKS: Final = ChangingMethods(
    "status",
    lambda tasks: tasks.status("warm"),
    (
        ChangingMethod("submit", lambda tasks, text: tasks.submit(Task(_key(text), payload=text)), _is_task),
        ChangingMethod(
            "claim",
            lambda tasks, text: tasks.claim(text, [], _key(text)),
            _claimed,
            prepare=lambda tasks, text: tasks.submit(Task(_key(text), timeout_s=TTL_S)),
        ),
    ),
)
OF_TRANSACTIONS: Final = ChangingMethods(
    "transact",
    lambda transactions: transactions.transact([["r", "warm", None]]),
    (
        ChangingMethod(
            "transact",
            lambda transactions, text: transactions.transact([["w", _key(text), text]]),
            _transacted,
            prepare=_transacted,
        ),
    ),
)
OF_KEYSPACE: Final = ChangingMethods(
    "commit",
    lambda keyspace: keyspace.commit([Range("warm", "warm!")]),
    (ChangingMethod("commit", lambda keyspace, text: keyspace.commit([Put(_key(text), text)]), _committed),),
)
# A look for one value would take the others.
OF_QUEUE: Final = ChangingMethods("dequeue", lambda queue: queue.dequeue(), ())
OF_LOG: Final = ChangingMethods(
    "poll",
    lambda log: log.poll("warm", 1),
    (ChangingMethod("send", lambda log, text: log.send(_key(text), int(text)), _was_sent, _was_sent, text=_digits),),
)
OF_MEMBERSHIP: Final = ChangingMethods(
    "members",
    lambda membership: membership.members(),
    (
        ChangingMethod(
            "join",
            lambda membership, text: membership.join(text, text, False),
            _is_member,
            undo=_leave,
            text=_address,
        ),
    ),
)


def changes_of(kind: str, features: Features) -> ChangingMethods:
    """Return a facet's changing methods, without those whose effect this service cannot show."""
    changes: ChangingMethods = BUILT_IN[kind].client.changes.loaded
    if kind == "tasks" and WHOLE_PROTOCOL not in facts_of(kind, features):
        submit = ChangingMethod("submit", lambda tasks, text: tasks.submit(plain_task(text, TTL_S)), _has_status)
        is_visible = "status" in features and "server_ids" not in features
        return ChangingMethods(
            "submit", lambda tasks: tasks.submit(plain_task(_word(), TTL_S)), (submit,) if is_visible else ()
        )

    # A second client can see a change only if it can ask for it, and if the hold outlasts both a cut connection and the
    # check.
    if features.has_method(kind, changes.look) and not features.needs_connection and (features.ttl_s or TTL_S) >= TTL_S:
        return changes

    # Otherwise no change is provable, and only a request that shows whether the server answers is left.
    return {
        "lock": ChangingMethods("acquire", lambda lock: lock.acquire(_word(), TTL_S), ()),
        "election": ChangingMethods("campaign", lambda election: election.campaign(_word(), _word(), TTL_S), ()),
        "leases": ChangingMethods("grant", lambda leases: leases.grant(TTL_S), ()),
    }.get(kind, changes)


async def _has_status(tasks: Any, text: str) -> bool:
    return await tasks.status(text) is not None
