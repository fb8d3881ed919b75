"""The tasks that release 0.1 stored: a record for each, and its status in the facet "tasks".

Agents of that release may still run. So reading only mirrors their tasks, as cards that nobody claims. When an agent of
this release asks for work, it takes the free tasks over: it ends each as MOVED there, and then writes its card. If it
dies in between, the next agent finds MOVED, and writes the card.

Both releases take the numbers of tasks from one record, so no id is given twice. A number that no card has may belong
to an old task. The key `checked` says up to where each number has a card, or a key `old/NUMBER` for a later look.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final, Literal

import msgspec

from kingslayer.addons.team.limits import LEASE_S
from kingslayer.addons.team.storage.calls import LOG, FacetClients
from kingslayer.addons.team.storage.records import ProjectRecords
from kingslayer.addons.team.storage.store import REMOVED, Transaction, below, only
from kingslayer.addons.team.storage.versions import UnreadableError, decode
from kingslayer.addons.team.tasks.card_index import CardIndex, number_key
from kingslayer.addons.team.tasks.cards import OPEN, Card, CardClaim, CardState, Event
from kingslayer.addons.team.tasks.sure_tasks import VerifiedTasks
from kingslayer.api import facets
from kingslayer.api.errors import OpError

COUNT: Final = "tasks"
"""The record with the number of the newest task."""
CHECKED: Final = "checked"
ADDING_S: Final = 600.0
"""A number that has no task after this long belongs to an `add` that was interrupted."""
AT_ONCE: Final = 8
MANY: Final = 500


class _Record(msgspec.Struct, frozen=True):
    payload: Any
    needs: tuple[str, ...] = ()
    priority: int = 0
    lease_s: float = LEASE_S
    events: tuple[Event, ...] = ()


class _Outcome(msgspec.Struct, frozen=True, omit_defaults=True):
    state: Literal["completed", "failed", "cancelled"]
    result: Any = None
    text: str = ""


MOVED: Final = _Outcome("cancelled", text="an agent of kingslayer 0.2 has taken it over; upgrade to see it")
UPGRADE: Final = "kingslayer 0.2"
"""The old record of a moved task needs this. So if an old agent retries it, no old agent can claim it."""


class OldTasks:
    """The tasks of release 0.1, which all belong to the default project.

    Args:
        me: the name of this agent.
        tasks: calls of the facet "tasks".
    """

    def __init__(self, me: str, tasks: FacetClients, records: ProjectRecords, cards: CardIndex) -> None:
        self._me = me
        self._tasks = tasks
        self._verified = VerifiedTasks(tasks)
        self._records = records
        self._cards = cards
        self._store = cards.store

    async def follow(self, *, take: bool) -> None:
        """Give each old task an up-to-date card. With `take`, those that are ready become tasks of this release."""
        newest = await self._records.read(COUNT, int) or 0
        mark, pending = await self._store.scan(only(CHECKED), below("old/", 1))
        checked = max(self._cards.readable(mark, int), default=0)

        # Look at the numbers that have a key old/NUMBER, and at the new numbers that have no card.
        numbers = {int(entry.key[4:]) async for entry in self._store.entries("old/")} if pending else set()
        if checked < newest:
            known = {entry.key async for entry in self._store.entries("number/", number_key(checked))}
            numbers |= {number for number in range(checked + 1, newest + 1) if number_key(number) not in known}
        ordered = sorted(numbers)
        if len(ordered) > MANY:
            LOG.warning("Reading %d tasks of kingslayer 0.1. That takes a while, until an agent has run", len(ordered))
        for start in range(0, len(ordered), AT_ONCE):
            some = ordered[start : start + AT_ONCE]
            await asyncio.gather(*(self._follow(number, ("submitted",) if take else ()) for number in some))
        if checked < newest:
            await self._store.put(CHECKED, newest)

    async def take(self, number: int) -> None:
        """Take a task over, also from an agent that works on it. That agent stops at its next renewal."""
        await self._follow(number, ("submitted", "claimed"))

    async def _follow(self, number: int, states_to_take: tuple[str, ...]) -> None:
        """Update the card of one old task, and keep the key `old/NUMBER` while the task needs another look."""
        name = f"T-{number}"
        pending_key = f"old/{number:012}"

        async def plan(transaction: Transaction) -> None:
            number_entry, pending_entry = await transaction.read(number_key(number), pending_key)
            before = await self._cards.read(transaction, name)
            is_pending = False
            if number_entry is None or (before and before.is_mirror):
                if old_task := await self._old(number, states_to_take):
                    is_pending = await self._copy(transaction, before, *old_task)
                else:
                    # An agent may still be adding the task. The entry has the time of the first look.
                    is_pending = pending_entry is None or self._cards.time_s() < pending_entry.value + ADDING_S
            if is_pending != (pending_entry is not None):
                transaction.writes[pending_key] = self._cards.time_s() if is_pending else REMOVED

        try:
            await self._store.transact(plan)
        except UnreadableError as error:
            self._cards.skip(error)

    async def _copy(self, transaction: Transaction, before: Card | None, card: Card, payload: Any, result: Any) -> bool:
        """Write a card. Return whether it is a mirror."""
        if result is not None:  # together with the payload it could be too large for one request
            await self._store.put(f"task/{card.id}/result", result)
        if before is None:
            await self._cards.create(transaction, card, payload)
        elif (card := msgspec.structs.replace(card, is_awaited=before.is_awaited)) != before:
            await self._cards.write(transaction, card.id, card)
        return card.is_mirror

    async def _old(self, number: int, states_to_take: tuple[str, ...]) -> tuple[Card, Any, Any] | None:
        """Return the card, payload and result of an old task; None if nobody has finished adding it."""
        record = await self._records.read(f"T-{number}", _Record)
        if record is None:
            return None

        # Release 0.1 submits each retry under a new id: T-7.1, T-7.2, and so on.
        attempt_id = f"T-{number}.{1 + sum(event.what == 'retried' for event in record.events)}"
        status = await self._verified.status(attempt_id)

        # Take the task over: claim it, and end it as MOVED.
        if status and status.state in states_to_take:
            with suppress(OpError):  # an old agent was faster, or the status shows the outcome
                if status.state == "claimed":
                    held = facets.Claim(attempt_id, status.worker or "", status.epoch)
                    claim = await self._tasks.once("steal", held, self._me, record.needs)
                else:
                    claim = await self._tasks.once("claim", self._me, record.needs, attempt_id)
                await self._records.update(f"T-{number}", _Record, _with_upgrade)
                await self._verified.end(claim, msgspec.to_builtins(MOVED))
            status = await self._verified.status(attempt_id)
            record = await self._records.read(f"T-{number}", _Record) or record
        if status is None:
            return None
        outcome = decode(f"the result of T-{number}", status.result, _Outcome) if status.state == "completed" else None
        return _card(number, record, status, outcome), record.payload, outcome and outcome.result


def _with_upgrade(record: _Record | None) -> _Record:
    assert record is not None, "release 0.1 removes no record"
    return msgspec.structs.replace(record, needs=tuple(dict.fromkeys((*record.needs, UPGRADE))))


def _card(number: int, record: _Record, status: facets.TaskStatus, outcome: _Outcome | None) -> Card:
    """Convert a task of release 0.1 into a card. The card is a mirror while the task is open in that release."""
    state: CardState
    if outcome:
        state = outcome.state
    elif status.state == "submitted":
        state = "ready"
    else:
        state = status.state

    events = record.events
    claimed = next((event for event in reversed(events) if event.what == "claimed"), None)
    agent = status.worker or ""
    if outcome == MOVED:
        agent = claimed.by if claimed else ""
    since_s = claimed.at_s if claimed and claimed.by == agent else 0.0
    if outcome and outcome != MOVED and (not events or events[-1].what != outcome.state):
        # Release 0.1 records the event a moment after the outcome.
        events = (*events, Event(outcome.state, agent, events[-1].at_s if events else 0.0, outcome.text))

    failures = 0
    for event in events:
        failures = 0 if event.what == "retried" else failures + (event.what == "failed")
    return Card(
        f"T-{number}", number, "ready" if outcome == MOVED else state,
        needs=tuple(need for need in record.needs if need != UPGRADE),
        priority=record.priority, lease_s=record.lease_s, epoch=status.epoch,
        claim=CardClaim(agent, "", since_s) if agent else None, failures=failures, events=events,
        is_mirror=state in OPEN,
    )  # fmt: skip
