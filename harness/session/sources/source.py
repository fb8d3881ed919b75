"""What a source of runs is, and the simplest one. A new kind of runs is a new class with these three methods."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from kingslayer.harness.request import Request
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.suite.sharing import grouped


class Source(Protocol):
    """Chooses requests for `Session.run`."""

    def take(self) -> Sequence[Request]:
        """Return the requests for the next cluster. The source ends if it has none while no run is under way."""

    def learn(self, request: Request, outcomes: Sequence[Outcome]) -> None:
        """Note how the attempts at a request have ended. There are none if it was stopped first."""

    def is_late(self) -> bool:
        """Return whether its time is over, also for second attempts. A fresh session still fills its pool once."""


class Listed:
    """Requests in a given order, such as those of the suite's tests. The members of a group come with its first.

    Attributes:
        waiting: the groups that have not been taken.
    """

    def __init__(self, requests: Sequence[Request], is_late: Callable[[], bool] = lambda: False) -> None:
        self.waiting = deque(grouped(requests))
        self.is_late = is_late

    def take(self) -> Sequence[Request]:
        """Return the next group."""
        return self.waiting.popleft() if self.waiting else ()

    def learn(self, request: Request, outcomes: Sequence[Outcome]) -> None:
        """Do nothing: the order is fixed."""
