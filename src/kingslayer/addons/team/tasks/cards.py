"""A task's card: its constraints, its state and its history. The rules for its changes are here, without any I/O.

    waiting ──► ready ◄──► claimed ──► completed | failed        Any unfinished task can be cancelled.

All times are times of day, in seconds since 1970. They decide when a task is offered, never whose result counts.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from kingslayer.addons.team.limits import LEASE_S, require_id, require_lease, require_names, require_time
from kingslayer.api.errors import UsageError

TRIES: Final = 3
TRIES_MAX: Final = 1_000_000
PAUSE_S: Final = 1.0
PAUSE_MAX_S: Final = 300.0
"""Pauses are doubled up to this."""
POSTPONEMENTS_MAX: Final = 100
"""Further ones count as failures. With the usual pauses, this many take about eight hours."""
OFFER_S: Final = 60.0
"""How long an offer keeps a task for its receiver."""
PRIORITY_MAX: Final = 1_000_000
TEXT_CHARS_MAX: Final = 4000
HISTORY_BYTES_MAX: Final = 30_000

CardState = Literal["waiting", "ready", "claimed", "completed", "failed", "cancelled"]
STATES: Final[tuple[CardState, ...]] = ("waiting", "ready", "claimed", "completed", "failed", "cancelled")
OPEN: Final = STATES[:3]


class LostError(Exception):
    """Somebody else has the task now, or it has ended. The message says who, or how."""


class Event(msgspec.Struct, frozen=True, omit_defaults=True):
    """Something that happened to a task.

    Attributes:
        what: "claimed", "completed", "failed", "cancelled", "retried" or "edited". "given back", "postponed",
            "offered": its agent stopped without a result. "silent": its agent was silent for too long. "stolen":
            another agent took it over. "set aside": a silent agent had its last try. "expired": its deadline passed.
            Later releases add more.
        by: the agent.
        at_s: when.
        text: the end of the output, or another reason.
    """

    what: str
    by: str
    at_s: float
    text: str = ""


class CardClaim(msgspec.Struct, frozen=True, omit_defaults=True):
    """An agent's right to do a task.

    Attributes:
        agent: its name.
        token: random, so that no other claim has it, not even after a restore.
        since_s: when it began.
        key: names a key that exists as long as the agent renews the claim.
        until_s: instead, for a claim that no process renews: when it ends.
        has_lapsed: the agent was silent, and nothing else has happened since. It can still have the task back.
    """

    agent: str
    token: str
    since_s: float
    key: str = ""
    until_s: float | None = None
    has_lapsed: bool = False


class Offer(msgspec.Struct, frozen=True):
    """Until `until_s`, only the agent `to` gets the task; without one, any agent but `by`."""

    by: str
    to: str
    until_s: float


class Card(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the team knows of a task, besides its payload and its result. Team.add explains the constraints.

    Attributes:
        number: its place in the order of all tasks.
        waits_for: while it is waiting, the first of `after` that is not completed.
        is_awaited: other tasks may wait for it.
        epoch: grows with each claim.
        claim: the last one.
        stopping: the keys of claims that were taken from their agents. Nobody begins while one of these keys exists.
        not_before_s: the end of its pause.
        failures, silences, postponements: since it was added or retried. The first two use up tries.
        writes: tokens of the last changes. They tell an agent whether a change of unknown outcome has happened.
    """

    id: str
    number: int
    state: CardState
    created_s: float | None = None
    type: str = ""
    needs: tuple[str, ...] = ()
    priority: int = 0
    lease_s: float = LEASE_S
    deadline_s: float | None = None
    timeout_s: float | None = None
    tries: int = TRIES
    pause_s: float = PAUSE_S
    preferred: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()
    affinity: str = ""
    after: tuple[str, ...] = ()
    waits_for: str = ""
    is_awaited: bool = False
    epoch: int = 0
    claim: CardClaim | None = None
    stopping: tuple[str, ...] = ()
    not_before_s: float | None = None
    offer: Offer | None = None
    failures: int = 0
    silences: int = 0
    postponements: int = 0
    events: tuple[Event, ...] = ()
    writes: tuple[str, ...] = ()

    def check(self) -> None:
        """Check the constraints.

        Raises:
            UsageError: one is impossible.
        """
        require_lease(self.lease_s)
        for names in (self.needs, self.preferred, self.excluded, self.after, filter(None, (self.type, self.affinity))):
            require_names(*names)
        for name in (self.id, *self.after):
            require_id("id of a task", name)
        for what, time_s in ("a deadline", self.deadline_s), ("a timeout", self.timeout_s), ("a pause", self.pause_s):
            require_time(what, time_s)
        if abs(self.priority) > PRIORITY_MAX:
            raise UsageError(
                f"a priority of {self.priority} is not valid",
                f"choose a priority from -{PRIORITY_MAX:,} to {PRIORITY_MAX:,}",
            )
        if not 1 <= self.tries <= TRIES_MAX:
            raise UsageError(
                f"a task cannot have {self.tries} tries", f"choose a number of tries from 1 to {TRIES_MAX:,}"
            )
        if self.id in self.after:
            raise UsageError(
                f"the task {self.id} cannot wait for itself",
                "remove the task from its own dependencies, or it would never start",
            )

    def differences(self, other: Card) -> list[str]:
        """Return the options of `add` in which another card differs. A deadline counts from the time of adding."""
        own = self._constraints()
        others = other._constraints()
        differing = [option for option in own if own[option] != others[option]]
        if self.deadline_s is None or other.deadline_s is None:
            return differing if self.deadline_s == other.deadline_s else [*differing, "--deadline"]
        shift_s = (self.deadline_s - (self.created_s or 0)) - (other.deadline_s - (other.created_s or 0))
        # Two deadlines match if they are within a second, either from the time of adding or as times of day.
        if abs(shift_s) > 1 and abs(self.deadline_s - other.deadline_s) > 1:
            differing.append("--deadline")
        return differing

    def _constraints(self) -> dict[str, object]:
        return {
            "--after": {*self.after}, "--needs": {*self.needs}, "--priority": self.priority, "--type": self.type,
            "--timeout": self.timeout_s, "--tries": self.tries, "--pause": self.pause_s, "--lease": self.lease_s,
            "--prefer": {*self.preferred}, "--exclude": {*self.excluded}, "--affinity": self.affinity,
        }  # fmt: skip

    @property
    def is_free(self) -> bool:
        """Whether an agent can claim it now."""
        return self.state == "ready" and not self.stopping and self.not_before_s is None

    @property
    def text(self) -> str:
        """Why it failed last, or who cancelled it."""
        if self.state == "cancelled" and (cancelled := self.last("cancelled")):
            return f"by {cancelled.by}"
        failed = self.last("failed", "set aside", "expired")
        return failed.text if failed else ""

    def last(self, *what: str) -> Event | None:
        """Return the last event of these kinds."""
        return next((event for event in reversed(self.events) if event.what in what), None)

    def at(self, now_s: float, gone: Collection[str] = ()) -> Card:
        """Return the card after its claim, pause, offer and deadline have expired, as far as they have by `now_s`.

        `gone` has the keys of claims that no longer exist.
        """
        card = replace(self, stopping=tuple(key for key in self.stopping if key not in gone))
        claim = card.claim
        if card.state == "claimed" and claim and has_lapsed(claim, card.lease_s, now_s, gone):
            card = card.after_silence(claim, now_s)
        if card.not_before_s is not None and card.not_before_s <= now_s:
            card = replace(card, not_before_s=None)
        if card.offer and card.offer.until_s <= now_s:
            card = replace(card, offer=None)
        if card.state in ("waiting", "ready") and card.deadline_s is not None and card.deadline_s <= now_s:
            card = card.after_event("failed", Event("expired", "", card.deadline_s, "its deadline has passed"))
        return card

    def claimed(self, claim: CardClaim) -> Card:
        """Return the card after a claim. If another agent has the task, that one must stop."""
        card = self
        if self.state == "claimed" and self.claim:
            card = self._taken_away().after_event("ready", Event("stolen", self.claim.agent, claim.since_s))
        card = card.after_event("claimed", Event("claimed", claim.agent, claim.since_s))
        return replace(card, claim=claim, epoch=self.epoch + 1)

    def held(self, token: str, now_s: float) -> Card:
        """Return the card as held by the claim with this token. A lapsed claim is revived if nothing has happened.

        Raises:
            LostError: it is not that agent's any more.
        """
        claim = self.claim
        if claim and claim.token == token and claim.has_lapsed:
            card = self.after_event("claimed", Event("claimed", claim.agent, now_s))
            return replace(card, claim=replace(claim, has_lapsed=False), silences=self.silences - 1)
        if self.state == "claimed" and claim:
            if claim.token == token:
                return self
            raise LostError(f"{claim.agent} has the task now")
        raise LostError("the task is back in the queue" if self.state in OPEN else f"the task is {self.state}")

    def ended(self, event: Event, pause_s: float | None = None, to: str = "") -> Card:
        """Return the card after its agent has ended the claim, in the way that the event says.

        Args:
            event: "completed", "failed", "postponed", "offered" or "given back".
            pause_s: the length of a postponement; by default it is doubled each time.
            to: the receiver of an offer.
        """
        if event.what == "postponed" and self.postponements >= POSTPONEMENTS_MAX:
            event = replace(event, what="failed", text=f"{event.text}\nit was postponed {POSTPONEMENTS_MAX} times")
        if event.what == "completed":
            return self.after_event("completed", event)
        card = self.after_event("ready", event)
        if event.what == "failed":
            card = replace(card, failures=self.failures + 1)
            if card.failures + card.silences >= card.tries:
                return replace(card, state="failed")
            return replace(card, not_before_s=event.at_s + self._pause_s(self.failures))
        if event.what == "postponed":
            pause_s = self._pause_s(self.postponements + 1) if pause_s is None else pause_s
            return replace(card, postponements=self.postponements + 1, not_before_s=event.at_s + pause_s)
        return replace(card, offer=Offer(event.by, to, event.at_s + OFFER_S)) if event.what == "offered" else card

    def overdue(self, event: Event) -> Card:
        """Return the card after a try has passed its time limit. It has failed, and its agent must stop."""
        return self._taken_away().ended(event)

    def cancelled(self, by: str, now_s: float) -> Card:
        """Return the card after somebody cancelled the task.

        Raises:
            UsageError: it has ended.
        """
        if self.state not in OPEN:
            raise UsageError(
                f"the task {self.id} is already {self.state}",
                "`kingslayer team tasks` lists all tasks with their states",
            )
        return self._taken_away().after_event("cancelled", Event("cancelled", by, now_s))

    def completed_by_hand(self, by: str, now_s: float) -> Card:
        """Return the card after somebody without a claim completed the task. An agent that has it must stop.

        Raises:
            UsageError: it is completed already.
        """
        if self.state == "completed":
            raise UsageError(
                f"the task {self.id} is already completed", f"`kingslayer team show {self.id}` shows its result"
            )
        return self._taken_away().after_event("completed", Event("completed", by, now_s, "by hand"))

    def edited(self, event: Event, priority: int | None, after: Sequence[str], drop_after: Sequence[str]) -> Card:
        """Return the card with another priority, and with dependencies added and dropped.

        Raises:
            UsageError: it is claimed or completed, or the change is impossible.
        """
        if self.state in ("claimed", "completed"):
            hint = "cancel the task first, then edit it and retry it" if self.state == "claimed" else "add a new task"
            raise UsageError(f"the task {self.id} is {self.state}, so it cannot be edited", hint)
        if unknown := [name for name in drop_after if name not in self.after]:
            raise UsageError(
                f"the task {self.id} does not wait for {unknown[0]}, so that dependency cannot be dropped",
                f"`kingslayer team show {self.id}` shows its dependencies",
            )

        # An open task becomes "waiting", so that CardIndex.change checks its dependencies again.
        card = replace(
            self.after_event("waiting" if self.state in OPEN else self.state, event),
            priority=self.priority if priority is None else priority,
            after=tuple(name for name in dict.fromkeys((*self.after, *after)) if name not in drop_after),
            not_before_s=self.not_before_s,
            offer=self.offer,
        )
        card.check()
        return card

    def retried(self, by: str, now_s: float) -> Card:
        """Return the card with all tries again, and without a deadline that has passed.

        Raises:
            UsageError: it is waiting, ready or completed.
        """
        if self.state not in ("claimed", "failed", "cancelled"):
            hint = "only a failed, cancelled or claimed task can be retried"
            raise UsageError(f"the task {self.id} is {self.state}, so it cannot be retried", hint)
        card = self._taken_away().after_event("waiting" if self.after else "ready", Event("retried", by, now_s))
        deadline_s = self.deadline_s if self.deadline_s and self.deadline_s > now_s else None
        return replace(card, failures=0, silences=0, postponements=0, deadline_s=deadline_s)

    def after_silence(self, claim: CardClaim, now_s: float) -> Card:
        """Return the card after its claim has lapsed. That uses up a try."""
        card = self.after_event("ready", Event("silent", claim.agent, now_s))
        if self.failures + self.silences + 1 >= self.tries:
            why = "its agent fell silent in the last try. Does this task kill its agents?"
            card = card.after_event("failed", Event("set aside", claim.agent, now_s, why))
        return replace(card, claim=replace(claim, has_lapsed=True), silences=self.silences + 1)

    def _taken_away(self) -> Card:
        """Return the card with its claim's key in `stopping`, so that nobody begins before that agent has stopped."""
        if self.state == "claimed" and self.claim and self.claim.key:
            return replace(self, stopping=(*self.stopping, self.claim.key))
        return self

    def after_event(self, state: CardState, event: Event) -> Card:
        """Return the card in a state, with one more event. A long history loses its oldest events."""
        events = (*self.events, replace(event, text=event.text[-TEXT_CHARS_MAX:]))
        while len(events) > 1 and len(msgspec.json.encode(events)) > HISTORY_BYTES_MAX:
            events = events[1:]
        claim = self.claim and replace(self.claim, has_lapsed=False)
        return replace(self, state=state, events=events, claim=claim, not_before_s=None, offer=None, waits_for="")

    def _pause_s(self, doublings: int) -> float:
        """Return the task's pause, doubled this many times. Doubling does not take it beyond PAUSE_MAX_S."""
        return float(min(self.pause_s * 2 ** min(doublings, 30), max(self.pause_s, PAUSE_MAX_S)))


def has_lapsed(claim: CardClaim, lease_s: float, now_s: float, gone: Collection[str]) -> bool:
    """Return whether a claim has expired. A claim with a key lasts at least one lease, even if the key is gone."""
    if claim.until_s is not None:
        return claim.until_s <= now_s
    return claim.key in gone and not claim.since_s <= now_s < claim.since_s + lease_s


__all__ = ["LEASE_S", "OPEN", "STATES", "TRIES", "Card", "CardClaim", "CardState", "Event", "LostError", "has_lapsed"]
