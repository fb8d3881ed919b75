"""How an agent gets a task: it frees what time has freed, chooses the best ticket, and claims that card."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from kingslayer.addons.team.leases.keeping import LeasedKey
from kingslayer.addons.team.storage.store import KeyRange, below
from kingslayer.addons.team.storage.versions import NewerRecordError, UnreadableError
from kingslayer.addons.team.tasks.board import AGENTS_MAX
from kingslayer.addons.team.tasks.card_index import CardHolders, CardIndex, NoTaskError, Ticket, time_key
from kingslayer.addons.team.tasks.cards import Card, CardClaim, has_lapsed
from kingslayer.addons.team.tasks.claims import ClaimedTask, ClaimKeys, check_s
from kingslayer.api.errors import HarnessError
from kingslayer.api.facets import Entry

WINDOW: Final = 32
"""This many tickets are read at once. Affinity chooses only among those that were read."""

Abilities = Callable[[Collection[str]], Awaitable[Collection[str]]]
"""Takes what some tasks need, and returns what this agent can do."""


class NotFreeError(HarnessError):
    """This agent cannot have this task now."""

    exit_code = 1


class QueueHead(NamedTuple):
    """The beginning of the queue.

    Attributes:
        ready: tickets that can be claimed, with their entries. The best one of each lane is among them.
        paused: tickets that can be claimed soon.
    """

    ready: list[tuple[Ticket, Entry]]
    paused: list[Ticket]


class Claimer:
    """Claims tasks for one agent.

    Args:
        me: its name.
        keys: makes the keys of claims.
    """

    def __init__(self, me: str, cards: CardIndex, keys: ClaimKeys) -> None:
        self._me = me
        self._cards = cards
        self._store = cards.store
        self._keys = keys

    async def next(self, abilities: Abilities, for_s: float | None = None) -> ClaimedTask | Ticket | None:
        """Claim the best task that fits. Without one, return the ticket of a paused task that fits, or None.

        Args:
            for_s: the claim ends after this long, and no process renews it.

        Raises:
            UnreachableError: there was no answer for some time.
        """
        tried: set[tuple[str, object]] = set()
        while True:
            queue = await self.queue(is_claiming=True)
            tickets = [*(ticket for ticket, _ in queue.ready), *queue.paused]
            can = await abilities({need for ticket in tickets for need in ticket.needs})
            fitting = {
                ticket: entry
                for ticket, entry in queue.ready
                if not ticket.refusal(self._me, can) and (entry.key, entry.revision) not in tried
            }
            if not fitting:
                return next((ticket for ticket in queue.paused if not ticket.refusal(self._me, can)), None)
            tried |= {(entry.key, entry.revision) for entry in fitting.values()}
            best_first = [(ticket, fitting[ticket]) for ticket in await self._ranked(fitting)]
            if task := await self._first(best_first, can, for_s):
                return task

    async def named(self, name: str, abilities: Abilities, for_s: float | None = None, victim: str = "") -> ClaimedTask:
        """Claim one task; with `victim`, take it from the claim with this token, and wait until its agent has stopped.

        Raises:
            NotFreeError: this agent cannot have it now.
            UsageError: there is no such task.
        """
        await self.queue(is_claiming=True)
        card = await self._cards.card(name)
        can = await abilities(card.needs)
        self._require_free(card.at(self._cards.time_s()), can, victim)
        key = None if for_s else await self._keys.new(card.lease_s)
        try:
            task = await self._take(Ticket.of(card), can, key, for_s, victim)
        except BaseException:
            if key:
                await key.remove()
            raise
        await task.wait_for_predecessors()
        return task

    async def steal(
        self, abilities: Abilities, agent: str, after_s: float, for_s: float | None = None
    ) -> ClaimedTask | None:
        """Take over a task that an agent has had for this long; see Team.steal."""
        (entries,) = await self._store.scan(below("held/", AGENTS_MAX))
        claims = [(held.claim, held.id) for held in self._cards.readable(entries, CardHolders) if held.claim]
        for claim, name in sorted(claims, key=lambda pair: pair[0].since_s):
            is_old_enough = not after_s or self._cards.time_s() - claim.since_s >= after_s
            if is_old_enough and claim.token and claim.agent != self._me and agent in ("", claim.agent):
                with suppress(NotFreeError, NoTaskError, UnreadableError):
                    # Unless the caller names the agent, a task is not stolen twice.
                    if agent or (await self._cards.card(name)).last("stolen") is None:
                        return await self.named(name, abilities, for_s, claim.token)
        return None

    async def resume(self, name: str) -> ClaimedTask:
        """Return a task that an agent of this name has claimed for a fixed time; see Team.resume."""
        card, payload, *_ = await self._cards.whole(name)
        claim = card.claim
        if claim is None or claim.agent != self._me or claim.until_s is None:
            why = f"{claim.agent} has it" if claim and card.state == "claimed" else f"it is {card.state}"
            hint = (
                "pass the same agent name to --as that you used for `claim`. "
                "`done --force` completes a task without a claim"
            )
            raise NotFreeError(f"{self._me} has not claimed the task {name}: {why}", hint)
        return ClaimedTask(card, payload, self._cards, self._keys, None)

    async def queue(self, *, is_claiming: bool = False) -> QueueHead:
        """Return the beginning of the queue, after settling expired pauses, offers and deadlines.

        Args:
            is_claiming: also free the tasks of silent agents, which takes a moment.
        """
        settled: set[tuple[str, object]] = set()
        while True:
            # "~" sorts after the "/ID" that follows the time in a key.
            due_before = time_key("due/", self._cards.time_s()) + "~"
            ready, paused, due, held, live = await self._store.scan(
                below("ready/", WINDOW), below("paused/", WINDOW), KeyRange("due/", due_before, WINDOW),
                below("held/", AGENTS_MAX), below("live/", AGENTS_MAX),
            )  # fmt: skip
            alive = {entry.key.removeprefix("live/") for entry in live}
            now_s = self._cards.time_s()
            expired = [*due, *(entry for entry in paused if entry.key < time_key("paused/", now_s) + "~")]

            # Add the tasks whose claim has lapsed, or whose previous agent has now stopped.
            gone_keys: set[str] = set()
            grace_s = 0.0
            for entry in held if is_claiming else ():
                for record in self._cards.readable([entry], CardHolders):
                    missing = record.keys - alive
                    is_silent = record.claim and has_lapsed(record.claim, record.lease_s, now_s, missing)
                    if (is_silent or missing & {*record.stopping}) and (entry.key, entry.revision) not in settled:
                        expired.append(entry)
                        gone_keys |= missing
                        may_renew = is_silent and record.claim and record.claim.key
                        grace_s = max(grace_s, 2 * check_s(record.lease_s) if may_renew else 0)

            expired = [entry for entry in expired if (entry.key, entry.revision) not in settled]
            if not expired:
                return QueueHead(await self._heads(ready), self._cards.readable(paused, Ticket))
            settled |= {(entry.key, entry.revision) for entry in expired}
            await asyncio.sleep(grace_s)  # etcd can end a lease early. Then its agent makes a new key meanwhile
            for entry in expired:
                await self._settle(entry, gone_keys)

    async def _settle(self, entry: Entry, gone: Collection[str]) -> None:
        """Store the present state of an index entry's task. If the task is completed, wake its waiters."""
        name = entry.key.rpartition("/")[2]
        try:
            card = await self._cards.change(name, lambda card: card.at(self._cards.time_s(), gone))
            if card.state == "completed" and card.is_awaited:
                await self._cards.wake(name)
        except (NoTaskError, UnreadableError) as error:
            await self._drop(entry, error)

    async def _drop(self, entry: Entry, error: NoTaskError | UnreadableError) -> None:
        """Remove the index entry of a missing or unreadable task, unless agents of a later release still need it."""
        if isinstance(error, UnreadableError):
            self._cards.skip(error)
        if not isinstance(error, NewerRecordError):
            await self._store.remove(entry)

    async def _heads(self, page: list[Entry]) -> list[tuple[Ticket, Entry]]:
        """Return the tickets of the first page, and of the beginning of each further lane."""
        entries = [*page]
        while len(page) == WINDOW:
            # A key begins with ready/LANE, and the tasks of a lane fit the same agents. Skip the rest of this lane.
            lane = "/".join(page[-1].key.split("/")[:2])
            (page,) = await self._store.scan(below("ready/", WINDOW, after=max(f"{lane}/~", page[-1].key)))
            entries += page
        return [(ticket, entry) for entry in entries for ticket in self._cards.readable([entry], Ticket)]

    async def _ranked(self, tickets: Collection[Ticket]) -> list[Ticket]:
        """Sort by priority, then by whom a task prefers, then by who had its affinity last, then by age."""
        affinities = sorted({ticket.affinity for ticket in tickets if ticket.affinity})
        entries = await self._store.get(*(f"affinity/{affinity}" for affinity in affinities))
        last_agents = {affinity: entry.value for affinity, entry in zip(affinities, entries, strict=True) if entry}

        def liking(agents: Collection[str]) -> int:
            """Return a sort key: first the tasks that want this agent, and last those that want only others."""
            if not agents:
                return 0
            if self._me in agents:
                return -1
            return 1

        def rank(ticket: Ticket) -> tuple[int, int, int, int]:
            last_agent = [last_agents[ticket.affinity]] if ticket.affinity in last_agents else []
            wanted = [ticket.only] if ticket.only else ticket.preferred
            return -ticket.priority, liking(wanted), liking(last_agent), ticket.number

        return sorted(tickets, key=rank)

    async def _first(
        self, tickets: Sequence[tuple[Ticket, Entry]], can: Collection[str], for_s: float | None
    ) -> ClaimedTask | None:
        """Claim the first of these tasks that no other agent has claimed meanwhile."""
        unused_keys: dict[float, LeasedKey] = {}
        try:
            for ticket, entry in tickets:
                if not for_s and ticket.lease_s not in unused_keys:
                    unused_keys[ticket.lease_s] = await self._keys.new(ticket.lease_s)
                try:
                    task = await self._take(ticket, can, unused_keys.get(ticket.lease_s), for_s)
                except NotFreeError:
                    continue
                except (NoTaskError, UnreadableError) as error:
                    await self._drop(entry, error)
                    continue
                unused_keys.pop(ticket.lease_s, None)
                return task
        finally:
            for key in unused_keys.values():
                await key.remove()
        return None

    async def _take(
        self, ticket: Ticket, can: Collection[str], key: LeasedKey | None, for_s: float | None, stolen_token: str = ""
    ) -> ClaimedTask:
        """Write this agent's claim into a task's card. Raise NotFreeError if the agent cannot have the task."""
        token = secrets.token_hex(8)

        def claimed(card: Card) -> Card:
            now_s = self._cards.time_s()
            card = card.at(now_s)
            self._require_free(card, can, stolen_token)
            until_s = now_s + min(for_s, card.timeout_s or for_s) if for_s else None
            return card.claimed(CardClaim(self._me, token, now_s, ClaimKeys.name_of(key), until_s))

        affinity = {f"affinity/{ticket.affinity}": self._me} if ticket.affinity else {}
        card = await self._cards.change(ticket.id, claimed, affinity)
        if card.claim is None or card.claim.token != token:  # the task was lost before an unknown outcome was resolved
            raise NotFreeError(f"another agent has taken the task {ticket.id}")
        (payload,) = await self._store.get(f"task/{ticket.id}/payload")
        return ClaimedTask(card, payload and payload.value, self._cards, self._keys, key)

    def _require_free(self, card: Card, can: Collection[str], stolen_token: str) -> None:
        """Raise NotFreeError unless this agent may claim the task, or steal the claim with `stolen_token`."""
        if card.state == "claimed" and card.claim:
            refusal = "" if stolen_token and card.claim.token == stolen_token else f"{card.claim.agent} has it"
        elif card.state == "ready" and not stolen_token:
            if card.is_free:
                refusal = ""
            elif card.not_before_s:
                refusal = "it is paused"
            else:
                refusal = "its last agent has not stopped yet"
        else:
            refusal = f"it waits for {card.waits_for}" if card.state == "waiting" else f"it is {card.state}"
        if refusal := refusal or Ticket.of(card).refusal(self._me, can):
            raise NotFreeError(
                f"{self._me} cannot claim the task {card.id}: {refusal}",
                f"`kingslayer team show {card.id}` shows the task's state",
            )
