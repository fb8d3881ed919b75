"""The team's tasks: adding, listing, editing, cancelling, trying again, and pruning."""

from __future__ import annotations

import re
import secrets
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.addons.team.limits import PAYLOAD_BYTES_MAX, RESULT_BYTES_MAX, as_json
from kingslayer.addons.team.storage.calls import UnreachableError
from kingslayer.addons.team.storage.records import ProjectRecords
from kingslayer.addons.team.storage.store import Fence, Transaction, below, no_fence
from kingslayer.addons.team.tasks.card_index import CardHolders, CardIndex, NoTaskError, StoredCard, card_key
from kingslayer.addons.team.tasks.cards import TRIES, Card, CardState, Event
from kingslayer.addons.team.tasks.plans import reachable
from kingslayer.api.errors import UsageError

AGENTS_MAX: Final = 100_000
"""As the limit of a range that has a key for each busy agent."""
NUMBERED: Final = "T-0"
"""The id of a new card whose id is to be made from its number."""
COUNT: Final = "tasks"
"""The record with the number of the newest task."""
EDITS: Final = "edits"
"""The key that changes with each added dependency. So two edits cannot close a cycle together."""


class TaskInfo(msgspec.Struct, frozen=True, omit_defaults=True):
    """A task, as the service confirmed it. Times are times of day, in seconds since 1970.

    Attributes:
        id: such as T-7.
        payload: the work.
        state: "waiting": for the task `waits_for`. "ready": an agent can claim it, from `not_before_s` on.
        agent: who has it, or had it last.
        since_s: when the agent claimed it.
        failures: how often it failed since it was added or retried.
        result: the result of a completed task.
        text: why it failed last: the end of the output.
        events: its history, the oldest first.
        created_s: when it was added.
        is_stopping: it was taken from an agent that has not stopped yet.
        needs, type, priority, deadline_s, timeout_s, tries, preferred, excluded, affinity, after: see Team.add.
    """

    id: str
    payload: Any
    state: CardState
    needs: tuple[str, ...] = ()
    agent: str | None = None
    since_s: float | None = None
    failures: int = 0
    result: Any = None
    text: str = ""
    events: tuple[Event, ...] = ()
    created_s: float | None = None
    type: str = ""
    priority: int = 0
    deadline_s: float | None = None
    timeout_s: float | None = None
    tries: int = TRIES
    preferred: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()
    affinity: str = ""
    after: tuple[str, ...] = ()
    waits_for: str = ""
    not_before_s: float | None = None
    is_stopping: bool = False


_FROM_CARD: Final = [name for name in TaskInfo.__struct_fields__ if hasattr(Card, name)]


class TaskBoard:
    """All tasks of one project.

    Args:
        me: the name of this agent.
        fence: for the changes that a leader who was replaced must not make.
    """

    def __init__(self, me: str, cards: CardIndex, records: ProjectRecords, fence: Fence = no_fence) -> None:
        self._me = me
        self._cards = cards
        self._store = cards.store
        self._records = records
        self._fence = fence

    async def add(self, card: Card, payload: Any) -> str:
        """Add a task and return its id; see Team.add. The card gets its number here."""
        payload = as_json("a task", payload, PAYLOAD_BYTES_MAX)
        card = replace(card, created_s=self._cards.time_s())
        card.check()
        if card.id != NUMBERED and re.fullmatch("T-[0-9]+", card.id):
            raise UsageError(
                f"task ids such as {card.id} are reserved for the ids that kingslayer generates",
                "choose another id, or leave it out to get a generated one",
            )
        await self._fence(Transaction(self._store))  # before a number is used up
        if card.id != NUMBERED and await self._is_added(card, payload):
            return card.id
        for name in card.after:  # each exists before the new task does, so tasks cannot have a dependency cycle
            await self._cards.card(name)
        number = await self._records.update(COUNT, int, lambda count: (count or 0) + 1)
        name = f"T-{number}" if card.id == NUMBERED else card.id
        new = replace(card, id=name, number=number, writes=(secrets.token_hex(4),))

        async def plan(transaction: Transaction) -> bool:
            if await self._cards.read(transaction, name):
                return False
            await self._fence(transaction)
            await self._cards.create(transaction, new, payload)
            return True

        if not await self._store.transact(plan):
            await self._is_added(new, payload)  # raises if a different task has taken the id
        return name

    async def one(self, name: str) -> TaskInfo:
        """Return a task.

        Raises:
            UsageError: there is none with this id.
        """
        return (await self._infos([await self._cards.whole(name)]))[0]

    async def all(self) -> list[TaskInfo]:
        """Return every task, the oldest first."""
        return await self._infos([task async for task in self._cards.all()])

    async def busy(self) -> tuple[Counter[str], list[TaskInfo]]:
        """Return how many tasks have each state, and the claimed tasks without their payloads."""
        shards, held = await self._store.scan(below("count/"), below("held/", AGENTS_MAX))
        counts = sum(map(Counter, self._cards.readable(shards, dict[str, int])), Counter[str]())
        names = [record.id for record in self._cards.readable(held, CardHolders) if record.claim]
        entries = [entry for entry in await self._store.get(*map(card_key, names)) if entry]
        tasks = await self._infos(
            [StoredCard(card, None, None, entry) for entry in entries for card in self._cards.readable([entry], Card)]
        )

        # Some stored claims may have lapsed, so count these tasks by their present state.
        counts.subtract({"claimed": len(tasks)})
        counts.update(task.state for task in tasks)
        return +counts, [task for task in tasks if task.state == "claimed"]

    async def edit(
        self, name: str, payload: Any, priority: int | None, after: Sequence[str], drop_after: Sequence[str]
    ) -> None:
        """Change a task that nobody works on; see Team.edit."""
        changes = []
        if payload is not None:
            changes.append("text")
        if priority is not None:
            changes.append(f"priority {priority}")
        changes += [*(f"after {other}" for other in after), *(f"not after {other}" for other in drop_after)]
        if not changes:
            raise UsageError(
                f"nothing to change in the task {name}: no edit was given",
                "give a new text, a priority or a dependency",
            )
        if both := {*after} & {*drop_after}:
            raise UsageError(f"{min(both)} is both added and dropped as a dependency", "either add it or drop it")
        payload_write = (
            {} if payload is None else {f"task/{name}/payload": as_json("a task", payload, PAYLOAD_BYTES_MAX)}
        )
        for other in after:
            await self._cards.card(other)

        async def fence(transaction: Transaction) -> None:
            await self._fence(transaction)
            if after:
                # Two edits that add dependencies conflict on this key, so they cannot close a cycle together.
                await transaction.read(EDITS)
                transaction.writes[EDITS] = secrets.token_hex(8)
                await self._require_no_cycle(name, after)

        def edited(card: Card, now_s: float) -> Card:
            return card.edited(Event("edited", self._me, now_s, ", ".join(changes)), priority, after, drop_after)

        await self._change(name, edited, payload_write, fence)

    async def complete(self, name: str, result: Any) -> None:
        """Complete a task without a claim; see Team.complete."""
        result_write = {} if result is None else {f"task/{name}/result": as_json("a result", result, RESULT_BYTES_MAX)}
        await self._change(name, lambda card, now_s: card.completed_by_hand(self._me, now_s), result_write)
        with suppress(UnreachableError, NoTaskError):  # then the next claim does it
            await self._cards.wake(name)

    async def cancel(self, name: str) -> None:
        """End a task without a result; see Team.cancel."""
        await self._change(name, lambda card, now_s: card.cancelled(self._me, now_s))

    async def retry(self, name: str) -> None:
        """Let agents try a task again; see Team.retry."""
        await self._change(name, lambda card, now_s: card.retried(self._me, now_s))

    async def prune(self, older_than_s: float, states: Collection[str]) -> list[str]:
        """Remove the tasks that ended this long ago in one of these states, and return their ids; see Team.prune."""
        tasks = [task async for task in self._cards.all()]
        now_s = self._cards.time_s()
        gone_keys = await self._gone([task.card for task in tasks])
        cards = [task.card.at(now_s, gone_keys) for task in tasks]

        # A task stays while an agent still has to stop, or while its waiters have not been woken.
        removable = {
            card.id
            for card in cards
            if card.state in states and not card.stopping and not (card.is_awaited and card.state == "completed")
            if not card.events or card.events[-1].at_s <= now_s - older_than_s or not older_than_s
        }

        # Keep the tasks on which a remaining, uncompleted task depends.
        dependencies = {card.id: card.after for card in cards if card.state != "completed"}
        removable -= reachable(dependencies, dependencies.keys() - removable).keys()
        removed = []
        for task in sorted(tasks, key=lambda task: task.card.number):
            if task.card.id in removable and await self._remove(task):
                removed.append(task.card.id)

        used_affinities = {f"affinity/{card.affinity}" for card in cards if card.id not in removable}
        async for entry in self._store.entries("affinity/"):
            if entry.key not in used_affinities:
                await self._store.remove(entry)
        return removed

    async def _remove(self, task: StoredCard) -> bool:
        """Remove a task unless it has changed. Return whether it is gone."""

        async def plan(transaction: Transaction) -> bool:
            await self._fence(transaction)
            await self._cards.read(transaction, task.card.id)
            (entry,) = await transaction.read(task.entry.key)
            if entry == task.entry:
                await self._cards.remove(transaction, task.card.id)
            return entry in (None, task.entry)

        return await self._store.transact(plan)

    async def _require_no_cycle(self, name: str, after: Sequence[str]) -> None:
        """Check that none of the tasks in `after` waits for the task `name`, directly or not."""
        origins = {other: other for other in after}  # for each task reached, the new dependency that leads to it
        level = [*after]
        while level and name not in origins:
            entries = await self._store.get(*map(card_key, level))
            level = []
            for card in self._cards.readable([*filter(None, entries)], Card):
                new = [other for other in card.after if other not in origins and card.state != "completed"]
                origins |= dict.fromkeys(new, origins[card.id])
                level += new
        if name in origins:
            hint = "tasks in a dependency cycle would never start. Leave out one dependency of the cycle"
            raise UsageError(
                f"the task {name} cannot wait for {origins[name]}: through that dependency, it would wait for itself",
                hint,
            )

    async def _change(
        self,
        name: str,
        change: Callable[[Card, float], Card],
        other_writes: Mapping[str, Any] = {},
        fence: Fence | None = None,
    ) -> None:
        """Bring a card up to the present time, and apply `change(card, now_s)` in a fenced transaction."""
        gone = await self._gone([await self._cards.card(name)])

        def changed(card: Card) -> Card:
            now_s = self._cards.time_s()
            return change(card.at(now_s, gone), now_s)

        await self._cards.change(name, changed, other_writes, fence or self._fence)

    async def _is_added(self, card: Card, payload: Any) -> bool:
        """Return whether this very task exists. Raises UsageError if another one has its id."""
        try:
            found = await self._cards.whole(card.id)
        except NoTaskError:
            return False
        is_same = msgspec.json.encode(found.payload, order="sorted") == msgspec.json.encode(payload, order="sorted")
        differences = found.card.differences(card)
        if not is_same:
            differences.insert(0, "the text")
        if differences:
            what = f"another task has the id {card.id}, and differs from the new task in {', '.join(differences)}"
            raise UsageError(
                what, f"choose another id, or change the existing task with `kingslayer team edit {card.id}`"
            )
        return True

    async def _gone(self, cards: Collection[Card]) -> set[str]:
        """Return the keys of these cards' claims that do not exist any more."""
        keys = {key for card in cards for key in card.stopping}
        keys |= {card.claim.key for card in cards if card.state == "claimed" and card.claim and card.claim.key}
        (live,) = await self._store.scan(below("live/", AGENTS_MAX)) if keys else ([],)
        return keys - {entry.key.removeprefix("live/") for entry in live}

    async def _infos(self, tasks: list[StoredCard]) -> list[TaskInfo]:
        gone = await self._gone([task.card for task in tasks])
        now_s = self._cards.time_s()
        ordered = sorted(tasks, key=lambda task: task.card.number)
        return [_info(task.card.at(now_s, gone), task.payload, task.result) for task in ordered]


def _info(card: Card, payload: Any, result: Any) -> TaskInfo:
    return TaskInfo(
        payload=payload,
        result=result,
        agent=card.claim.agent if card.claim else None,
        since_s=(card.claim.since_s or None) if card.claim else None,
        is_stopping=bool(card.stopping),
        **{name: getattr(card, name) for name in _FROM_CARD},
    )
