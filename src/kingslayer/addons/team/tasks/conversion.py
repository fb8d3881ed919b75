"""Gives a card to each task that is stored in the old form of migrations/team_tasks.py, once for each service.

`team serve` does this before it reports that it is ready. A team on etcd has no such command, so every agent also
checks before its first read. The old records are never changed, each card is one transaction, and the key CHECKED is
set last. So the next process finishes an interrupted conversion, and several processes can convert at the same time.
"""

from __future__ import annotations

import asyncio
from typing import Final

from msgspec.structs import replace

from kingslayer.addons.team.storage.calls import LOG, FacetClients
from kingslayer.addons.team.storage.records import ProjectRecords
from kingslayer.addons.team.storage.store import REMOVED, Transaction
from kingslayer.addons.team.storage.versions import UnreadableError, decode, encode, plain
from kingslayer.addons.team.tasks.board import COUNT
from kingslayer.addons.team.tasks.card_index import CardIndex, card_key, index_of, number_key
from kingslayer.addons.team.tasks.cards import Card
from kingslayer.api.facets import Entry
from kingslayer.migrations import team_tasks
from kingslayer.migrations.team_tasks import ALL, CHECKED, PENDING

AT_ONCE: Final = 8
MANY: Final = 500
"""With more tasks than this to look at, a message explains the wait."""


async def convert(tasks: FacetClients, records: ProjectRecords, cards: CardIndex) -> None:
    """Convert the old tasks of the default project, unless that has been done. No other project has any.

    Args:
        tasks: calls of the facet "tasks".
        cards: on a store that does not wait for this conversion.

    Raises:
        UnreachableError: the service does not answer. Some tasks may have been converted.
    """
    store = cards.store
    checked = _checked(cards, *await store.get(CHECKED))
    if checked == ALL:
        return
    newest = await records.read(COUNT, int)
    if not newest:
        return  # without a key, an unused project stays out of the list of projects

    with_card = {entry.key async for entry in store.entries("number/", number_key(checked))}
    unchecked = {number for number in range(checked + 1, newest + 1) if number_key(number) not in with_card}
    pending = {int(entry.key.removeprefix(PENDING)) async for entry in store.entries(PENDING)}
    numbers = sorted(unchecked | pending)
    if len(numbers) > MANY:
        LOG.warning("Checking %d tasks for an old format. This happens once, and takes a while", len(numbers))

    for start in range(0, len(numbers), AT_ONCE):
        await asyncio.gather(*(_convert(number, tasks, records, cards) for number in numbers[start : start + AT_ONCE]))
    await store.put(CHECKED, ALL)


def _checked(cards: CardIndex, entry: Entry | None) -> int:
    """Return the number in the entry of CHECKED; 0 if there is none."""
    return max(cards.readable([entry] if entry else [], int), default=0)


async def _convert(number: int, tasks: FacetClients, records: ProjectRecords, cards: CardIndex) -> None:
    """Write the card of one task. A number without a record or a status belongs to no old task."""
    name = f"T-{number}"
    try:
        record = await records.read(name, team_tasks.Record)
        status = await tasks.read("status", record.status_id(name)) if record else None
        if record is None or status is None:
            return

        outcome = None
        if status.state == "completed":
            outcome = decode(f"the result of {name}", status.result, team_tasks.Outcome)
        card = decode(f"the task {name}", team_tasks.card_of(number, record, status, outcome), Card)
        await _write(cards, card, record.payload, outcome.result if outcome else None)
    except UnreadableError as error:
        cards.skip(error)


async def _write(cards: CardIndex, card: Card, payload: object, result: object) -> None:
    """Store a converted task, unless another process was faster."""

    pending_key = f"{PENDING}{card.number:012}"

    async def is_needed(transaction: Transaction) -> bool:
        checked, pending, stored = await transaction.read(CHECKED, pending_key, card_key(card.id))
        if stored:
            return team_tasks.is_mirror(stored.value)

        # If another process has converted the task meanwhile, its card was pruned, and must not come back.
        return pending is not None or card.number > _checked(cards, checked)

    async def write_result(transaction: Transaction) -> None:
        if await is_needed(transaction):
            transaction.writes[f"task/{card.id}/result"] = result

    async def write_card(transaction: Transaction) -> None:
        if not await is_needed(transaction):
            return
        mirror = await cards.read(transaction, card.id)
        new = replace(card, is_awaited=mirror.is_awaited) if mirror else card
        await cards.create(transaction, new, payload)

        # `create` keeps the unknown fields of a mirror, and assumes that the index already has its ticket.
        transaction.writes |= plain(index_of(new))
        transaction.writes[card_key(new.id)] = encode(new)
        transaction.writes[pending_key] = REMOVED

    if result is not None:  # together with the payload it could be too large for one request
        await cards.store.transact(write_result)
    await cards.store.transact(write_card)
