"""Converts a team's tasks of release 0.1 into cards. The team add-on reads and writes them.

Release 0.1 kept a record for each task in the facet "register", and its status in the facet "tasks". Releases 0.2 to
0.10 converted these tasks one by one. While an agent of 0.1 still managed a task, its card was only a *mirror*.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, Literal

import msgspec

from kingslayer.api.facets import TaskStatus

CHECKED: Final = "checked"
"""The key of a number. Each task up to that number was converted, or has a key below PENDING."""
PENDING: Final = "old/"
"""The prefix of a key for each mirror, and for each task that was still being added. Its number follows."""
ALL: Final = 10**12
"""The value of CHECKED after the conversion. It is above every number, so agents of 0.2 to 0.10 stop converting."""

_MIRROR: Final = "is_mirror"
_MOVED_TEXT: Final = "an agent of kingslayer 0.2 has taken it over; upgrade to see it"
_MOVED_NEED: Final = "kingslayer 0.2"
"""Before an agent of 0.2 to 0.10 wrote a card, it added this need, and cancelled the old task with _MOVED_TEXT."""


class _Event(msgspec.Struct, frozen=True):
    what: str
    by: str
    at_s: float
    text: str = ""


class Record(msgspec.Struct, frozen=True):
    """What the facet "register" has under the id of a task."""

    payload: Any
    needs: tuple[str, ...] = ()
    priority: int = 0
    lease_s: float = 15.0
    events: tuple[_Event, ...] = ()

    def status_id(self, task: str) -> str:
        """Return the task's id in the facet "tasks". Each retry has a new one: T-7.1, T-7.2, and so on."""
        retries = sum(event.what == "retried" for event in self.events)
        return f"{task}.{1 + retries}"


class Outcome(msgspec.Struct, frozen=True):
    """The result in the facet "tasks", which calls a task completed however it ended."""

    state: Literal["completed", "failed", "cancelled"]
    result: Any = None
    text: str = ""


def is_mirror(card: Any) -> bool:
    """Return whether a stored card is a mirror. It may be out of date, and the index has no ticket for it."""
    return isinstance(card, dict) and bool(card.get(_MIRROR))


def without_mirror(card: Mapping[str, Any]) -> dict[str, Any]:
    """Return a card of a backup as an ordinary card."""
    return {field: value for field, value in card.items() if field != _MIRROR}


def card_of(number: int, record: Record, status: TaskStatus, outcome: Outcome | None) -> dict[str, Any]:
    """Return the card of a task as JSON. A claimed task becomes ready, because its agent has been stopped."""
    events = record.events
    claimed = next((event for event in reversed(events) if event.what == "claimed"), None)
    agent = status.worker or ""

    state: str = "failed" if status.state == "failed" else "ready"
    if outcome and outcome.text == _MOVED_TEXT:
        agent = claimed.by if claimed else ""  # the status names the agent that moved the task
    elif outcome:
        state = outcome.state
        if not events or events[-1].what != state:  # the event was recorded a moment after the outcome
            events = (*events, _Event(state, agent, events[-1].at_s if events else 0.0, outcome.text))

    failures = 0
    for event in events:
        failures = 0 if event.what == "retried" else failures + (event.what == "failed")

    since_s = claimed.at_s if claimed and claimed.by == agent else 0.0
    return {
        "id": f"T-{number}",
        "number": number,
        "state": state,
        "needs": [need for need in record.needs if need != _MOVED_NEED],
        "priority": record.priority,
        "lease_s": record.lease_s,
        "epoch": status.epoch,
        "claim": {"agent": agent, "token": "", "since_s": since_s} if agent else None,
        "failures": failures,
        "events": msgspec.to_builtins(events),
    }
