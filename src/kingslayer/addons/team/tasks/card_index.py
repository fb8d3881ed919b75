"""Where the cards are stored, and the index that each change of a card updates in the same transaction.

| key | value |
|---|---|
| `task/ID/card`, `…/payload`, `…/result` | the task |
| `number/NUMBER` | its id |
| `ready/LANE/PRIORITY/NUMBER` | its ticket, while it can be claimed. Tasks of one lane fit the same agents |
| `paused/TIME/ID` | its ticket, while it pauses or an old command has to stop |
| `held/ID` | its claim, and the claims that have to stop |
| `live/KEY` | exists as long as an agent renews a claim |
| `due/TIME/ID` | its id, if it changes at that time |
| `waits/OTHER/ID` | its id, while it waits for another task |
| `count/SHARD` | how many tasks have each state. Shards keep agents from waiting for each other |
| `affinity/TEXT` | the agent that last claimed a task with this affinity |

So a claim and the status read the beginnings of a few ranges, however many tasks there are.
"""

from __future__ import annotations

import hashlib
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from typing import Any, Final, NamedTuple, TypeVar
from zlib import crc32

import msgspec
from msgspec.structs import replace

from kingslayer.addons.team.limits import ID, LEASE_S, TIME_MAX_S
from kingslayer.addons.team.storage.calls import LOG
from kingslayer.addons.team.storage.store import REMOVED, Fence, Store, Transaction, below, no_fence
from kingslayer.addons.team.storage.versions import UnreadableError, decode, encode, plain
from kingslayer.addons.team.tasks.cards import PRIORITY_MAX, Card, CardClaim
from kingslayer.api.errors import UsageError
from kingslayer.api.facets import Entry

SHARDS: Final = 16
WRITES_KEPT: Final = 16
T = TypeVar("T")


class NoTaskError(UsageError):
    """There is no task with this id."""

    def __init__(self, name: str) -> None:
        super().__init__(f"there is no task {name!r}", "`kingslayer team tasks` lists all tasks")


class Ticket(msgspec.Struct, frozen=True, omit_defaults=True):
    """What an agent must know of a card to choose among tasks. `only` is the receiver of an offer."""

    id: str
    number: int
    priority: int = 0
    lease_s: float = LEASE_S
    needs: tuple[str, ...] = ()
    preferred: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()
    only: str = ""
    affinity: str = ""

    @staticmethod
    def of(card: Card) -> Ticket:
        """Return the ticket of a card."""
        offer = card.offer
        excluded = (*card.excluded, offer.by) if offer and not offer.to else card.excluded
        return Ticket(
            card.id, card.number, card.priority, card.lease_s,
            card.needs, card.preferred, excluded, offer.to if offer else "", card.affinity,
        )  # fmt: skip

    def refusal(self, agent: str, can: Collection[str]) -> str:
        """Return why an agent must not have the task; "" if it may."""
        if lacking := [need for need in self.needs if need not in can]:
            return f"it needs an agent that can {', '.join(lacking)}"
        if agent in self.excluded:
            return f"it excludes {agent}"
        return f"it is offered to {self.only}" if self.only not in ("", agent) else ""


class CardHolders(msgspec.Struct, frozen=True, omit_defaults=True):
    """The part of a card that says which agents may be working on the task."""

    id: str
    lease_s: float
    claim: CardClaim | None = None
    stopping: tuple[str, ...] = ()

    @property
    def keys(self) -> set[str]:
        """The keys of these agents' claims."""
        return {*self.stopping, *([self.claim.key] if self.claim and self.claim.key else [])}


class StoredCard(NamedTuple):
    """A whole task. `entry` is the card as the service has it."""

    card: Card
    payload: Any
    result: Any
    entry: Entry


def card_key(name: str) -> str:
    """Return the key of a card."""
    return f"task/{name}/card"


def number_key(number: int) -> str:
    """Return the key that says which task has a number."""
    return f"number/{number:012}"


def time_key(prefix: str, time_s: float) -> str:
    """Return the beginning of the keys of a time. They sort as the times do."""
    return f"{prefix}{min(time_s, TIME_MAX_S):018.6f}"


def index_of(card: Card | None) -> dict[str, Any]:
    """Return the keys that the index has for a card, with their values."""
    if card is None:
        return {}
    index: dict[str, Any] = {number_key(card.number): card.id}
    if card.state == "claimed" or card.stopping:
        claim = card.claim if card.state == "claimed" else None
        index[f"held/{card.id}"] = CardHolders(card.id, card.lease_s, claim, card.stopping)
    ticket = Ticket.of(card)
    if card.is_free:
        agent_constraints = msgspec.json.encode([sorted(ticket.needs), ticket.preferred, ticket.excluded, ticket.only])
        lane = hashlib.blake2b(agent_constraints, digest_size=8).hexdigest()

        # The keys of a lane sort by falling priority, and then by age.
        index[f"ready/{lane}/{PRIORITY_MAX - card.priority:07}/{card.number:012}"] = ticket
    elif card.state == "ready":
        index[f"{time_key('paused/', card.not_before_s or TIME_MAX_S)}/{card.id}"] = ticket
    elif card.state == "waiting":
        index[f"waits/{card.waits_for}/{card.id}"] = card.id

    times = [
        card.deadline_s if card.state in ("waiting", "ready") else None,
        card.offer.until_s if card.offer else None,
        0.0 if card.state == "completed" and card.is_awaited else None,  # its waiters must be woken at once
    ]
    if due := [time_s for time_s in times if time_s is not None]:
        index[f"{time_key('due/', min(due))}/{card.id}"] = card.id
    return index


class CardIndex:
    """The cards of one project.

    Args:
        store: its keys.
        time_s: returns the time of day.
    """

    def __init__(self, store: Store, time_s: Callable[[], float]) -> None:
        self.store = store
        self.time_s = time_s
        self._warned: set[str] = set()

    def skip(self, error: UnreadableError) -> None:
        """Say once that something cannot be read. The other tasks go on."""
        if error.message not in self._warned:
            self._warned.add(error.message)
            LOG.warning("%s. It is skipped", error.message)

    def readable(self, entries: Collection[Entry], kind: type[T]) -> list[T]:
        """Return the values of those entries that can be read."""
        found = []
        for entry in entries:
            try:
                found.append(decode(f"the key {entry.key!r}", entry.value, kind))
            except UnreadableError as error:
                self.skip(error)
        return found

    async def card(self, name: str) -> Card:
        """Return a card.

        Raises:
            UsageError: there is none, or it cannot be read.
        """
        (entry,) = await self.store.get(card_key(name)) if ID.fullmatch(name) else (None,)
        return _card(name, entry)

    async def whole(self, name: str) -> StoredCard:
        """Return a task; see `card`."""
        (entries,) = await self.store.scan(below(f"task/{name}/")) if ID.fullmatch(name) else ([],)
        return _whole(name, {entry.key.rpartition("/")[2]: entry for entry in entries})

    async def all(self) -> AsyncIterator[StoredCard]:
        """Yield every task that can be read, in the order of the ids."""
        tasks: dict[str, dict[str, Entry]] = {}
        async for entry in self.store.entries("task/"):
            name, _, part = entry.key.removeprefix("task/").rpartition("/")
            tasks.setdefault(name, {})[part] = entry
        for name, parts in tasks.items():
            try:
                if "card" in parts:
                    yield _whole(name, parts)
            except UnreadableError as error:
                self.skip(error)

    async def change(
        self, name: str, change: Callable[[Card], Card], more: Mapping[str, Any] = {}, fence: Fence = no_fence
    ) -> Card:
        """Replace a card by what `change` makes of it, exactly once. Return the card.

        Args:
            name: the task's id.
            change: to change nothing, it returns an equal card. What it raises comes through.
            more: other keys to set in the same step.
            fence: see Fence.

        Raises:
            UsageError: there is no such task, or it cannot be read.
            UnreachableError: the service does not answer. The change may have happened.
        """
        token = secrets.token_hex(4)

        async def plan(transaction: Transaction) -> Card:
            old = await self.read(transaction, name)
            if old is None:
                raise NoTaskError(name)
            if token in old.writes:  # an earlier attempt was committed
                return old
            await fence(transaction)
            new = await self._waiting_or_ready(transaction, change(old))
            if new == old:
                return old
            transaction.writes |= more
            return await self.write(transaction, name, replace(new, writes=(*old.writes, token)[-WRITES_KEPT:]))

        return await self.store.transact(plan)

    async def read(self, transaction: Transaction, name: str) -> Card | None:
        """Return a card within a transaction; None if there is none."""
        # The transaction caches the counts, so `_index` needs no second request.
        entry, _ = await transaction.read(card_key(name), count_key(name)) if ID.fullmatch(name) else (None, None)
        return _card(name, entry) if entry else None

    async def create(self, transaction: Transaction, card: Card, payload: Any, stored: Any = None) -> None:
        """Add a task that does not exist. `stored` is JSON of the card whose unknown members it keeps."""
        new = await self.write(transaction, card.id, await self._waiting_or_ready(transaction, card))
        transaction.writes[f"task/{card.id}/payload"] = payload
        if stored is not None:
            transaction.writes[card_key(card.id)] = encode(new, decode(card.id, stored, Card), stored)

    async def write(self, transaction: Transaction, name: str, new: Card) -> Card:
        """Set a card, and bring the index up to date."""
        entry = await self._index(transaction, name, new)
        transaction.writes[card_key(name)] = encode(new, _card(name, entry) if entry else None, entry and entry.value)
        return new

    async def remove(self, transaction: Transaction, name: str) -> None:
        """Remove a task."""
        await self._index(transaction, name, None)
        transaction.writes |= {f"task/{name}/{part}": REMOVED for part in ("card", "payload", "result")}

    async def wake(self, name: str) -> None:
        """Let the tasks that waited for a completed one go on. If this is interrupted, the next claim does the rest."""
        async for entry in self.store.entries(f"waits/{name}/"):
            try:
                waiter = entry.key.rpartition("/")[2]
                await self.change(waiter, lambda card: card)  # every change checks the dependencies again
            except UnreadableError as error:
                self.skip(error)
            except NoTaskError:
                await self.store.remove(entry)
        await self.change(name, lambda card: replace(card, is_awaited=False))

    async def _index(self, transaction: Transaction, name: str, new: Card | None) -> Entry | None:
        """Update the index and the counts for a changed card, or for None a removed one. Return the old entry."""
        entry, counted = await transaction.read(card_key(name), count_key(name))
        old = _card(name, entry) if entry else None
        before = index_of(old)
        after = index_of(new)
        transaction.writes |= {key: REMOVED for key in before if key not in after}
        transaction.writes |= {key: plain(value) for key, value in after.items() if before.get(key) != value}
        if (old and old.state) != (new and new.state):
            counts = Counter(*self.readable([counted] if counted else [], dict[str, int]))
            counts.subtract([old.state] if old else [])
            counts.update([new.state] if new else [])
            transaction.writes[count_key(name)] = dict(+counts)
        return entry

    async def _waiting_or_ready(self, transaction: Transaction, card: Card) -> Card:
        """Let a waiting task wait for the first task that is not completed; without one, it is ready."""
        if card.state != "waiting":
            return card
        for name, seen in zip(card.after, await self.store.get(*map(card_key, card.after)), strict=True):
            if seen is None or _card(name, seen).state == "completed":  # a removal and a completion are final
                continue
            # Read it again in the transaction, which then fails if the dependency is completed meanwhile.
            (entry,) = await transaction.read(card_key(name))
            if entry and (other := _card(name, entry)).state != "completed":
                transaction.writes[entry.key] = encode(replace(other, is_awaited=True), other, entry.value)
                return replace(card, waits_for=name)
        return replace(card, state="ready", waits_for="")


def count_key(name: str) -> str:
    """Return the key of the shard that counts a task's state."""
    return f"count/{crc32(name.encode()) % SHARDS}"


def _card(name: str, entry: Entry | None) -> Card:
    if entry is None:
        raise NoTaskError(name)
    card = decode(f"the task {name}", entry.value, Card)
    if card.id != name or not 0 < card.lease_s < TIME_MAX_S:
        raise UnreadableError(
            f"the task {name} is malformed: its stored id or lease time is invalid",
            "check whether a program other than kingslayer wrote it",
        )
    return card


def _whole(name: str, parts: Mapping[str, Entry]) -> StoredCard:
    card = _card(name, parts.get("card"))
    payload, result = (parts[part].value if part in parts else None for part in ("payload", "result"))
    return StoredCard(card, payload, result if card.state == "completed" else None, parts["card"])
