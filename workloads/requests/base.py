"""What the clients of a test have in common: the answer to a request, and the memory of their grants."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final, NamedTuple, Protocol

from kingslayer.api.errors import UsageError
from kingslayer.api.facet_values import Task
from kingslayer.api.features import Features
from kingslayer.history.op import HOLDER, Call, EventType
from kingslayer.workloads.workload import Workload

CLOSED_LIBRARY: Final = (AttributeError, TypeError)
"""A test's own client may raise these after the test has closed it. Before that, they show a mistake in its code."""


@dataclass(frozen=True)
class Answer:
    """How a request of a test has ended. It is true only if the operation certainly happened.

    A release or a renewal to which the service said no is false, too.

    Attributes:
        outcome: "ok"; "fail" if it certainly had no effect; "info" if it may have had one, as after a timeout.
        error: why it is not true.
        refused: the service has said no, as to a lock that is taken. An error or a timeout is no refusal.
    """

    outcome: EventType
    _value: Any = None
    error: str = ""
    refused: bool = False

    @property
    def value(self) -> Any:
        """What the operation has returned, such as the value of a read or a Grant; None if it was refused.

        Raises:
            AssertionError: there was an error or a timeout. None would look like a key without a value.
        """
        __tracebackhide__ = True
        if self.outcome != "ok" and not self.refused:
            raise AssertionError(f"the request has no value, because it ended as {self!r}")
        return self._value

    def __bool__(self) -> bool:
        return self.outcome == "ok" and not self.error

    def __repr__(self) -> str:
        return f"<{self.outcome}: {self.error or repr(self._value)}>"


def is_answered(answer: Answer) -> bool:
    """Return whether the service has said yes or no."""
    return answer.outcome == "ok" or answer.refused


UntilAnswered = Callable[[Callable[[], Answer], Callable[[Answer], bool]], Answer]
"""Sends a request again and again for a short time, until the second function accepts its answer."""


class Sent(NamedTuple):
    """A call that has ended.

    Attributes:
        recorded: its result in the history.
        returned: what the system's client returned last, such as a Grant.
        was_answered: the service has said yes or no.
    """

    outcome: EventType
    error: str
    recorded: Any
    returned: Any
    process: int
    was_answered: bool = False

    def answer(self, value: Any = None) -> Answer:
        """Return the answer with this value, unless the call has failed."""
        if self.outcome == "ok":
            return Answer("ok", value)
        return Answer(self.outcome, None, self.error, refused=self.outcome == "fail" and self.was_answered)

    def answer_about_hold(self) -> Answer:
        """Return the answer to a request about a hold, to which the service says yes or no."""
        if self.outcome == "ok" and not self.recorded["held"]:
            return Answer("ok", False, "the service says that it has ended", refused=True)
        return self.answer(True)


class Channel(Protocol):
    """One recorded client at one node. After an unknown outcome, it goes on as a new process.

    Attributes:
        through: the client that the test has brought; None for the system's.
    """

    node: str
    through: object

    @property
    def is_own_library(self) -> bool:
        """Whether the test has brought the client, which may store its keys elsewhere than the system's client."""

    @property
    def process(self) -> int:
        """The process of its next call."""

    @property
    def moment(self) -> int:
        """How many faults, heals and operator's steps have begun."""

    def send(self, call: Call, holder: int | None = None) -> Sent:
        """Perform and record a call. `holder` is the process that got the grant which the call is about."""


@dataclass
class Granted:
    """A grant that a test's client has got.

    Attributes:
        given: the object that the test has.
        details: what the requests about it need besides.
    """

    given: Any
    key: Any
    process: int
    channel: Channel
    details: Any = None
    is_ended: bool = False


@dataclass
class Memory:
    """What all clients of one test share.

    Attributes:
        moves_holders: a holder keeps its grant on a new connection.
        has_one_key: the service may have only one lock or election, which the test must share with the load.
        names: maps the test's own keys to those of the history.
        tasks: those that the test has submitted and not completed, by their ids.
        library_keys: the keys that the test has used through a client of its own, each with that client.
        library_reads: for those of them whose last request was an answered read, the `Channel.moment` of that read.
    """

    workload: Workload
    features: Features
    moves_holders: bool
    has_one_key: bool = False
    grants: list[Granted] = field(default_factory=list)
    names: dict[Any, str] = field(default_factory=dict)
    tasks: dict[str, Task] = field(default_factory=dict)
    library_keys: dict[Any, Channel] = field(default_factory=dict)
    library_reads: dict[Any, int] = field(default_factory=dict)


class Requests:
    """A test's client. Each public method sends one request, once, and returns its Answer."""

    _keys_of_load: ClassVar[str] = ""
    """A regular expression for the keys that the load changes, also before and after a block without load."""

    def __init__(self, channel: Channel, memory: Memory) -> None:
        self._channel = channel
        self._memory = memory

    def __repr__(self) -> str:
        return f"<client at {self._channel.node}>"

    def _send(self, f: str, key: Any = None, value: Any = None, lasts_s: float = 0.0) -> Sent:
        self._require(f)
        return self._channel.send(Call(f, key, value, lasts_s))

    def _is_of_load(self, key: Any) -> bool:
        return bool(self._keys_of_load and re.fullmatch(self._keys_of_load, str(key)))

    def _free(self, key: Any) -> Any:
        """Return a key that the test wants to change. Raise UsageError if the load may change it, too."""
        if self._is_of_load(key):
            what = f"the workload {self._memory.workload.name} itself uses names like {key!r}"
            raise UsageError(what, f"choose another, such as 'my-{key}'")
        return key

    def _require(self, f: str) -> None:
        """Raise UsageError if an operation is an optional part that the service lacks."""
        facet = self._memory.workload.facets[0]
        if not self._memory.features.has_method(facet, f):
            raise UsageError(f"the facet {facet} of this system has no `{f}`")

    def _remember(self, sent: Sent, given: Any, key: Any, details: Any = None) -> Answer:
        """Return the answer to a request for a grant, and remember the grant."""
        if sent.outcome == "ok":
            self._memory.grants.append(Granted(given, key, sent.process, self._channel, details))
        return sent.answer(given)

    def _granted(self, given: Any) -> Granted:
        """Return what is known about a grant. Raise UsageError if no client of this test has got it."""
        if isinstance(given, Answer):
            raise UsageError("a request needs the grant, and not the whole answer", "pass the answer's `value`")
        latest_first = self._memory.grants[::-1]
        same = [granted for granted in latest_first if granted.given is given]
        equal = [granted for granted in latest_first if granted.given == given]
        if not equal:
            raise UsageError(f"no client of this test has got {given!r}", "assert that the request for it was granted")
        return (same or equal)[0]

    def _send_as_holder(self, granted: Granted, call: Call) -> Sent:
        """Send a call about a grant. Another process may have got it, if the service lets a holder move."""
        self._require(call.f)
        if granted.process == self._channel.process:
            return self._channel.send(call)

        if self._memory.moves_holders:
            moved = Call(call.f, call.key, {**(call.value or {}), HOLDER: granted.process})
            return self._channel.send(moved, granted.process)
        if granted.channel is not self._channel:
            hint = "send the request through the client that has got the grant"
            raise UsageError("a grant of this service belongs to its client, so no other client can use it", hint)
        error = "not sent: the grant belongs to a connection that this client has lost"
        return Sent("fail", error, None, None, self._channel.process)
