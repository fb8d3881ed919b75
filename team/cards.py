"""What the team writes down about a task besides its status: the work itself, and what happened to it."""

from __future__ import annotations

from typing import Any, Final, Literal

import msgspec

from kingslayer.errors import UsageError

TRIES: Final = 3
"""After so many failures a task stays failed."""

LEASE_S: Final = 15.0
"""How long an agent may be silent before others can have what it held, unless somebody chose another time."""


LEASE_MAX_S: Final = 86_400.0
NAME_CHARS_MAX: Final = 60


def require_lease(lease_s: float) -> None:
    """Check a time to live.

    Raises:
        UsageError: it is none.
    """
    if not 0 < lease_s <= LEASE_MAX_S:  # this also refuses nan
        raise UsageError(f"a lease of {lease_s:g} s is impossible", f"choose a time up to {LEASE_MAX_S:,.0f} s, a day")


def require_names(*names: str) -> None:
    """Check names of elections and of capabilities.

    Raises:
        UsageError: one is empty, too long, or has signs that cannot be printed.
    """
    for name in names:
        if not name.strip() or not name.isprintable() or len(name) > NAME_CHARS_MAX:
            raise UsageError(f"{name!r} is no name", f"a name has 1 to {NAME_CHARS_MAX} characters, in one line")


class Event(msgspec.Struct, frozen=True, omit_defaults=True):
    """Something that happened to a task.

    Attributes:
        what: "retried": somebody wants it to be tried again. "given back": its worker stopped without a result.
            "silent": its worker was silent for too long, so that another one could claim it. "stolen": its worker had
            it for too long, so that another one took it over.
        by: the agent.
        at_s: the time of day on the agent's machine, in seconds since 1970. It tells people when, and two events apart.
        text: the end of the output, or another reason.
    """

    what: str
    by: str
    at_s: float
    text: str = ""


class Card(msgspec.Struct, frozen=True, omit_defaults=True):
    """A task's record.

    Attributes:
        payload: the work: a text from the command line, any JSON from Python.
        needs: what an agent must be able to do.
        priority: greater ones are done first.
        lease_s: if its agent is silent for so long, others can have the task.
        events: the oldest first.
    """

    payload: Any
    needs: tuple[str, ...] = ()
    priority: int = 0
    lease_s: float = LEASE_S
    events: tuple[Event, ...] = ()

    def after(self, event: Event) -> Card:
        """Return the card with one more event, unless it has this event already."""
        return self if event in self.events else msgspec.structs.replace(self, events=(*self.events, event))

    def claimed(self, event: Event, why: Literal["silent", "stolen"]) -> Card:
        """Return the card after an agent claimed the task. If another one still had it, `why` says why it lost it."""
        last = self.events[-1] if self.events else None
        if last is None or last.what != "claimed" or event in self.events:
            return self.after(event)
        return self.after(Event(why, last.by, event.at_s)).after(event)

    @property
    def round(self) -> int:
        """How often the task was started anew, beginning with 1."""
        return 1 + sum(event.what == "retried" for event in self.events)

    @property
    def failures(self) -> int:
        """How often it failed in this round."""
        count = 0
        for event in self.events:
            count = 0 if event.what == "retried" else count + (event.what == "failed")
        return count

    def last(self, what: str) -> Event | None:
        """Return the last event of a kind."""
        return next((event for event in reversed(self.events) if event.what == what), None)
