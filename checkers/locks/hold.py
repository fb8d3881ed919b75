"""A hold: one grant of a lock, a leadership, a lease or a task. And the rule for two holds that overlap.

Each source of histories has a reader that fills in holds, and may add its own evidence in a subclass.

A hold is certain from `since_ns` to `until_ns`. Every doubt makes this time shorter.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Protocol, TypeVar

from kingslayer.history.history import NEVER_COMPLETES, RecordedOperation

UNLIMITED_NS: Final = 1 << 61
"""The time to live of a hold that never expires."""

_REPEATED_GRANTS: Final = ("claim", "acquire", "lead")
"""A library's worker renews its hold by calling one of these again."""


class Certain(Protocol):
    """A time in which a worker certainly had a lock, a task or a job."""

    @property
    def since_ns(self) -> int:
        """When it had begun at the latest."""

    @property
    def until_ns(self) -> int:
        """The earliest time at which the next worker may get the same thing."""


C = TypeVar("C", bound=Certain)


@dataclass(slots=True)
class Hold:
    """What a worker got by one operation.

    Attributes:
        grant: that operation.
        expiry_ns: the hold does not expire before this time.
        alive_ns: its worker lived until this time at least.
        ending: the worker's next operation, which ends or renews the hold.
        disturbed_ns: from this time on, a former holder may have ended the hold.
        retries: the releases that its worker sent after an ending of unknown outcome.
        is_undelivered: the ending never reached the server.
        key, ttl_ns: what was granted, and its time to live.
        calls: the operations that name the hold, whatever their outcomes. Only clusters' histories have these.
        renewed, released: the renewals and the ends among them that the service accepted.
        gone: the operations whose answer says that the hold had ended.
    """

    grant: RecordedOperation
    expiry_ns: int = 0
    alive_ns: int = NEVER_COMPLETES
    ending: RecordedOperation | None = None
    disturbed_ns: int = NEVER_COMPLETES
    retries: list[RecordedOperation] = field(default_factory=list)
    is_undelivered: bool = False
    key: Any = None
    ttl_ns: int = UNLIMITED_NS
    calls: Sequence[RecordedOperation] = ()
    renewed: Sequence[RecordedOperation] = ()
    released: Sequence[RecordedOperation] = ()
    gone: Sequence[RecordedOperation] = ()

    @property
    def holder(self) -> str:
        """The client that got it."""
        return self.grant.who

    @property
    def since_ns(self) -> int:
        """When its worker learned of the grant."""
        return self.grant.end_ns

    @property
    def late(self) -> RecordedOperation | None:
        """The ending, if it gives something back that the worker may have lost by then.

        On a service that does not check owners, such a call may end the next worker's hold. A renewal cannot do that,
        and neither can a call that never arrived.
        """
        if self.ending is None or self.ending.invocation.f in _REPEATED_GRANTS or self.is_undelivered:
            return None

        # A late call that begins at the instant at which the ending returns may still have come first.
        may_be_disturbed = self.disturbed_ns != NEVER_COMPLETES and self.disturbed_ns <= self.ending.end_ns
        may_be_after_loss = may_be_disturbed or self.expiry_ns < self.ending.end_ns
        # If a release was repeated, one of the two may have arrived after the other had ended the hold.
        return self.ending if self.retries or may_be_after_loss else None

    @property
    def completion(self) -> RecordedOperation | None:
        """The ending, if it certainly completed the task."""
        if self.ending is None or self.ending.invocation.f != "complete":
            return None
        # A queue may acknowledge a late completion, and ignore it.
        return self.ending if self.ending.answer and not self.late else None

    def completion_before(self, other: Hold) -> bool:
        """Return whether the task was completed before the other hold was asked for."""
        return bool(self.completion and self.completion.end_ns < other.grant.begin_ns)

    @property
    def until_ns(self) -> int:
        """The earliest time at which the next worker may get the same thing."""
        if self.completion:  # nobody may get a completed task, unless a former holder has put it back
            return self.disturbed_ns
        ending_ns = self.ending.begin_ns if self.ending else NEVER_COMPLETES
        return min(self.expiry_ns, self.alive_ns, self.disturbed_ns, ending_ns)


def conflicts(holds: Iterable[C]) -> Iterator[tuple[C, C]]:
    """Yield the pairs of holds that certainly overlap, so that neither can have ended before the other began."""
    active: list[C] = []
    for second in sorted(holds, key=lambda hold: hold.since_ns):
        active = [first for first in active if second.since_ns < first.until_ns]
        # A slow answer can arrive after its own hold has ended. Then `second` may have come first.
        yield from ((first, second) for first in active if first.since_ns < second.until_ns)
        active.append(second)
