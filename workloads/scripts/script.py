"""A script as data, and its notation. A script says what clients do, and never what they expect.

a: try_acquire ttl=long
fault
a: release | b: try_acquire
wait until expired
any: try_acquire until granted
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Sequence
from enum import StrEnum
from typing import Final, Literal, NamedTuple, get_args

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.api.facet_values import PRIORITIES
from kingslayer.checkers.life_cycles import PREFIX, Cycle
from kingslayer.history.scripts import FAULT_BEGINS, FAULT_ENDS, Lines, ScriptMistake, is_fault

ANY: Final = "any"
"""The actor of a probe: some client without a role in the script. It gives back at once whatever it is granted."""
Side = Literal["old", "new"]


class Ttl(StrEnum):
    """The times to live that a script can ask for. `Times` turns them into seconds."""

    BRIEF = "brief"  # below a second, if the service counts milliseconds
    SHORT = "short"  # ends within an outage
    USUAL = "usual"
    MEDIUM = "medium"  # just outlasts the next outage, so a script can wait for its end
    LONG = "long"  # outlasts the script


LASTING: Final = (Ttl.MEDIUM, Ttl.LONG)
"""These outlast a fault."""


class Manner(StrEnum):
    """When and how often a request is sent."""

    ONCE = ""
    LATER = "later"  # once the other requests of its step are under way
    MEANWHILE = "meanwhile"  # again and again, for as long as the rest of its step lasts
    UNTIL_GRANTED = "until granted"
    UNTIL_REFUSED = "until refused"  # each time for another owner
    PATIENTLY = "patiently"  # once, with a timeout that allows for an expiry


class Milestone(StrEnum):
    """What a script can wait for. Times of a hold count from its last grant or renewal."""

    AGED = "aged"  # a renewal now moves the expiry noticeably
    EXPIRING = "expiring"
    EXPIRED = "expired"
    RETURNED = "returned"  # abandoned holds of this age were seen to go to a successor
    OVERDUE = "overdue"  # the grace period is over, too
    SETTLED = "settled"  # the timers of earlier holds must have fired
    FAULT_BEGINS = "the fault begins"
    SUCCESSOR_SERVES = "a successor serves"  # or the fault ends
    FAULT_ENDS = "the fault ends"  # and the cluster serves again
    OTHERS_END = "the others end"  # the other scripts of its round
    RUN_ENDS = "the run ends"


SUCCESSOR_SERVES: Final = f"wait until {Milestone.SUCCESSOR_SERVES}"
OF_EXPIRY: Final = (Milestone.EXPIRING, Milestone.EXPIRED, Milestone.RETURNED, Milestone.OVERDUE)
GIVEN_MOMENTS: Final = (Milestone.AGED, *OF_EXPIRY, Milestone.SETTLED, Milestone.SUCCESSOR_SERVES, Milestone.FAULT_ENDS)
"""The moments that a given script can wait for."""
_ARGUMENTS: Final[dict[str, Sequence[str]]] = {
    "ttl": tuple(Ttl),
    "grant": (),
    "retries": tuple(map(str, range(10))),
    "priority": tuple(map(str, range(PRIORITIES))),
    "deadline": ("near", "far"),
    "id": ("reused",),
    "side": get_args(Side),
}
"""The values of each argument. Those of `grant` depend on the script."""


class ScriptRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request of one actor.

    Attributes:
        grant: "former" for the grant before the actor's latest one, or the actor whose grant it uses as a twin.
        retries, priority, deadline: the fields of a submitted task.
        id: "reused" submits a new task under the id of the script's finished one.
        choices: the arguments of a user's operation, as in `a: take(count=2)`.
        side: where the request goes; see sides.py.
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
    choices: tuple[tuple[str, str], ...] = ()
    side: Side | None = None

    @property
    def arguments(self) -> list[str]:
        """The names of the arguments that it has."""
        usual = [name for name in _ARGUMENTS if getattr(self, name) not in (None, "")]
        return usual + [f"({name})" for name, _ in self.choices]

    @property
    def is_of_twin(self) -> bool:
        """Whether it is about the grant of another actor."""
        return self.grant not in ("", "former")


class ScriptWait(NamedTuple):
    """A wait until a moment, which is shifted by some times to live."""

    moment: Milestone
    offset_ttls: float = 0.0


class ScriptStep(NamedTuple):
    """Requests that begin at the same moment, and a wait beside them.

    Attributes:
        line: the position of its line in the script.
        is_fault: that line names a fault, and this step waits for its beginning.
    """

    requests: tuple[ScriptRequest, ...] = ()
    wait: ScriptWait | None = None
    line: int = 0
    is_fault: bool = False

    @property
    def is_instant(self) -> bool:
        """Whether it waits for nothing, so that its requests race."""
        return self.wait is None and all(request.manner in (Manner.ONCE, Manner.MEANWHILE) for request in self.requests)

    def awaits(self, *moments: Milestone) -> bool:
        """Return whether the step waits for one of these moments."""
        return self.wait is not None and self.wait.moment in moments


class Script(NamedTuple):
    """The steps that clients play on a fresh key or task.

    Attributes:
        cycles: the life cycles that it is meant to reach.
        prefix: begins the name of its key, and so tells the checkers what kind of script it is.
        keys: with more than one, it is a crowd: its actors play each step on all keys before the next step.
        is_given: it comes from a case, and not from the workload.
    """

    steps: tuple[ScriptStep, ...]
    cycles: tuple[Cycle, ...] = ()
    prefix: str = PREFIX
    keys: int = 1
    lines: Lines = ()
    is_given: bool = False

    @property
    def requests(self) -> list[ScriptRequest]:
        """The requests of all steps."""
        return [request for step in self.steps for request in step.requests]

    @property
    def begins_in_fault(self) -> bool:
        """Whether its first steps are meant for a fault that has already begun."""
        return self.awaits(Milestone.FAULT_ENDS) and not self.awaits(Milestone.FAULT_BEGINS)

    @property
    def has_sides(self) -> bool:
        """Whether it must know the old leader from the other nodes."""
        return any(request.side for request in self.requests) or self.awaits(Milestone.SUCCESSOR_SERVES)

    @property
    def last_ttl(self) -> Ttl | None:
        """The `ttl` of the last request, apart from probes, whose operation has a `ttl` anywhere in the script.

        It is None if there is no such request, or if that request asks for the usual time to live by naming none.
        """
        fs_with_ttl = {request.f for request in self.requests if request.ttl}
        asking = [request for request in self.requests if request.f in fs_with_ttl and request.actor != ANY]
        return asking[-1].ttl if asking else None

    def awaits(self, *moments: Milestone) -> bool:
        """Return whether any step waits for one of these moments."""
        return any(step.awaits(*moments) for step in self.steps)


_REQUEST: Final = re.compile(r"(?P<actor>\w+) ?: ?(?P<f>\S+)(?P<words>.*)")
_CHOICES: Final = re.compile(r"(?P<f>\w+)\((?P<pairs>\w+=[^,=]+(?:,\w+=[^,=]+)*)\)")
_WAIT: Final = re.compile(r"wait until (?P<moment>.+?)(?: (?P<offset>[+-]\d{1,3}(?:\.\d+)?))?")


def script(*lines: str, cycles: tuple[Cycle, ...] = (), prefix: str = PREFIX, keys: int = 1) -> Script:
    """Return the script with these lines. Empty ones stand for requests that a service lacks, and are left out.

    Raises:
        ScriptMistake: a line is malformed.
    """
    lines = tuple(filter(None, lines))
    steps: list[ScriptStep] = []
    for position in range(len(lines)):
        try:
            steps += _steps_of(lines, position)
        except UsageError as error:
            raise ScriptMistake.at(lines, position, error) from None
    return Script(tuple(steps), cycles, prefix, keys, lines)


def together(*parts: str) -> str:
    """Return the line of a step with these requests and waits, apart from empty ones."""
    return " | ".join(filter(None, parts))


def parts_of(line: str) -> list[str]:
    """Return the requests and the wait in a line."""
    return [part.strip() for part in line.split("|")]


def _steps_of(lines: Lines, position: int) -> Iterator[ScriptStep]:
    """Yield the step of a line. A fault has a second one for its end, unless a later line waits for that."""
    if is_fault(lines[position]):
        yield ScriptStep(wait=ScriptWait(Milestone.FAULT_BEGINS), line=position, is_fault=True)
        following = itertools.takewhile(lambda line: not is_fault(line) and line != FAULT_BEGINS, lines[position + 1 :])
        if not any(FAULT_ENDS in line for line in following):
            yield ScriptStep(wait=ScriptWait(Milestone.FAULT_ENDS), line=position)
        return

    requests = []
    wait = None
    for part in parts_of(lines[position]):
        if match := _REQUEST.fullmatch(part):
            requests.append(_request_of(match["actor"], match["f"], match["words"].split()))
        elif wait is None:
            wait = _wait_of(part)
        else:
            raise UsageError(f"{part!r} is not a request", "give each wait and each fault a line of its own")
    yield ScriptStep(tuple(requests), wait, position)


def _wait_of(text: str) -> ScriptWait:
    match = _WAIT.fullmatch(text)
    moments = ", ".join(GIVEN_MOMENTS)
    if not match:
        hint = f"write `ACTOR: OPERATION`, or `wait until` and one of {moments}"
        raise UsageError(f"{text!r} is neither a request nor a wait", hint)
    if match["moment"] not in tuple(Milestone):
        raise UsageError(f"unknown moment {match['moment']!r}", f"choose one of {moments}")

    wait = ScriptWait(Milestone(match["moment"]), float(match["offset"] or 0))
    if wait.offset_ttls and wait.moment not in (Milestone.RETURNED, Milestone.OVERDUE):
        raise UsageError(f"the moment {wait.moment} cannot be shifted", "shift returned or overdue")
    return wait


def _request_of(actor: str, f: str, words: Sequence[str]) -> ScriptRequest:
    """Parse the parts of a request such as `a: take(count=2) ttl=long until granted`."""
    arguments = dict(word.split("=", 1) for word in words if "=" in word)
    for name, value in arguments.items():
        if name not in _ARGUMENTS:
            raise UsageError(f"unknown argument {name!r}", f"choose from {', '.join(_ARGUMENTS)}")
        if _ARGUMENTS[name] and value not in _ARGUMENTS[name]:
            raise UsageError(f"{name}={value} is not valid", f"choose one of {', '.join(_ARGUMENTS[name])}")

    manner = " ".join(word for word in words if "=" not in word)
    if manner not in tuple(Manner):
        raise UsageError(f"unknown words {manner!r}", f"write NAME=VALUE, or one of {', '.join(filter(None, Manner))}")

    choices = []
    if match := _CHOICES.fullmatch(f):
        f = match["f"]
        choices = [pair.split("=") for pair in match["pairs"].split(",")]
    return msgspec.convert(
        {"actor": actor, "f": f, "manner": manner, "choices": choices, **arguments}, ScriptRequest, strict=False
    )
