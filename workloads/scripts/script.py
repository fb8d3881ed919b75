"""A script as data, and its notation. A script says what clients do, and never what they expect.

a: try_acquire ttl=long
fault
a: release | b: try_acquire
wait until expired
any: try_acquire until granted
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import StrEnum
from typing import Final, Literal, NamedTuple

import msgspec

from kingslayer.checkers.life_cycles import PREFIX, Cycle

ANY: Final = "any"
"""The actor of a probe: some client without a role in the script. It gives back at once whatever it is granted."""


class Ttl(StrEnum):
    """The times to live that a script can ask for. `Times` turns them into seconds."""

    BRIEF = "brief"  # below a second, if the service counts milliseconds
    SHORT = "short"  # ends within an outage
    USUAL = "usual"
    MEDIUM = "medium"  # just outlasts the next outage, so a script can wait for its end
    LONG = "long"  # outlasts the script


class Manner(StrEnum):
    """When and how often a request is sent."""

    ONCE = ""
    LATER = "later"  # once the other requests of its step are under way
    MEANWHILE = "meanwhile"  # again and again, for as long as the rest of its step lasts
    UNTIL_GRANTED = "until granted"
    PATIENTLY = "patiently"  # once, with a timeout that allows for an expiry


class Moment(StrEnum):
    """What a script can wait for. Times of a hold count from its last grant or renewal."""

    AGED = "aged"  # a renewal now moves the expiry noticeably
    EXPIRING = "expiring"
    EXPIRED = "expired"
    RETURNED = "returned"  # abandoned holds of this age were seen to go to a successor
    OVERDUE = "overdue"  # the grace period is over, too
    SETTLED = "settled"  # the timers of earlier holds must have fired
    FAULT_BEGINS = "the fault begins"
    FAULT_ENDS = "the fault ends"  # and the cluster serves again
    OTHERS_END = "the others end"  # the other scripts of its round
    RUN_ENDS = "the run ends"


class Request(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request of one actor.

    Attributes:
        grant: "former" for the grant before the actor's latest one, or the actor whose grant it uses as a twin.
        retries, priority, deadline: the fields of a submitted task.
        id: "reused" submits a new task under the id of the script's finished one.
    """

    actor: str
    f: str
    manner: Manner = Manner.ONCE
    ttl: Ttl | None = None
    grant: str = ""
    retries: int | None = None
    priority: int | None = None
    deadline: Literal["near", "far"] | None = None
    id: Literal["reused"] | None = None


class Wait(NamedTuple):
    """A wait until a moment, which is shifted by some times to live."""

    moment: Moment
    offset_ttls: float = 0.0


class Step(NamedTuple):
    """Requests that begin at the same moment, and a wait beside them."""

    requests: tuple[Request, ...] = ()
    wait: Wait | None = None

    def awaits(self, *moments: Moment) -> bool:
        """Return whether the step waits for one of these moments."""
        return self.wait is not None and self.wait.moment in moments


class Script(NamedTuple):
    """The steps that clients play on a fresh key or task.

    Attributes:
        cycles: the life cycles that it is meant to reach.
        prefix: begins the name of its key, and so tells the checkers what kind of script it is.
        keys: with more than one, it is a crowd: its actors play each step on all keys before the next step.
    """

    steps: tuple[Step, ...]
    cycles: tuple[Cycle, ...] = ()
    prefix: str = PREFIX
    keys: int = 1

    @property
    def requests(self) -> list[Request]:
        """The requests of all steps."""
        return [request for step in self.steps for request in step.requests]

    def awaits(self, *moments: Moment) -> bool:
        """Return whether any step waits for one of these moments."""
        return any(step.awaits(*moments) for step in self.steps)


_REQUEST: Final = re.compile(r"(?P<actor>\w+): (?P<f>\w+)(?P<arguments>(?: \w+=\w+)*) ?(?P<manner>.*)")
_WAIT: Final = re.compile(r"wait until (?P<moment>[a-z ]+?)(?: (?P<offset>[+-][\d.]+))?")


def script(*lines: str, cycles: tuple[Cycle, ...] = (), prefix: str = PREFIX, keys: int = 1) -> Script:
    """Return the script with these lines. Empty ones stand for requests that a service lacks, and are left out."""
    return Script(tuple(step for line in lines if line for step in _steps_of(line)), cycles, prefix, keys)


def together(*parts: str) -> str:
    """Return the line of a step with these requests and waits, apart from empty ones."""
    return " | ".join(filter(None, parts))


def _steps_of(line: str) -> Iterator[Step]:
    """Yield the step of a line. The line `fault` has two: it waits for the fault's beginning and for its end."""
    if line == "fault":
        yield Step(wait=Wait(Moment.FAULT_BEGINS))
        yield Step(wait=Wait(Moment.FAULT_ENDS))
        return

    requests = []
    wait = None
    for part in line.split(" | "):
        if match := _WAIT.fullmatch(part):
            wait = Wait(Moment(match["moment"]), float(match["offset"] or 0))
        else:
            requests.append(_request_of(part))
    yield Step(tuple(requests), wait)


def _request_of(text: str) -> Request:
    match = _REQUEST.fullmatch(text)
    assert match, f"{text!r} is neither a request nor a wait"
    fields = match.groupdict()
    arguments = dict(argument.split("=") for argument in fields.pop("arguments").split())
    return msgspec.convert(fields | arguments, Request, strict=False)
