"""The clients' reads that wait on this node until it may answer them."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Final, NamedTuple

from kingslayer.coordinator.machine.outcome import RequestOutcome
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.writes import NEVER, ClientAnswer

ASK_AGAIN_TICKS: Final = 10

Query = Callable[[ReplicatedState], RequestOutcome]


class _Read(NamedTuple):
    client: Hashable
    deadline: int
    query: Query


class _Asked(NamedTuple):
    number: int
    tick: int
    reads: list[_Read]


class Reads:
    """Reads. Before a node answers one, it asks the leader how far it must have applied the log.

    One question serves all reads that came before it. A question can be asked again, since it changes nothing.

    Args:
        first: the number before that of the first question. No two starts of a node may use the same numbers: an answer
            to the earlier one would be too old.
    """

    def __init__(self, first: int) -> None:
        self._number = first
        self._new: list[_Read] = []
        self._asked: _Asked | None = None
        self._known: list[tuple[int, list[_Read]]] = []  # reads that wait until this index is applied

    def add(self, client: Hashable, query: Query, deadline: int) -> None:
        """Add a read."""
        self._new.append(_Read(client, deadline, query))

    def is_overdue(self, tick: int) -> bool:
        """Say whether the request for the leader's read index has waited so long that it must be sent again."""
        return self._asked is not None and tick >= self._asked.tick + ASK_AGAIN_TICKS

    def question(self, tick: int) -> int | None:
        """Return the number of a read-index request to send to the leader now; None if none is needed.

        One request is under way at a time. The reads of an overdue request move to the new request.
        """
        if self._asked is not None:
            if not self.is_overdue(tick):
                return None
            self._new = self._asked.reads + self._new
            self._asked = None
        if not self._new:
            return None
        self._number += 1
        self._asked = _Asked(self._number, tick, self._new)
        self._new = []
        return self._number

    def answered(self, number: int, index: int) -> None:
        """Note the leader's read index. An answer to an older question is ignored: newer reads may have joined."""
        if self._asked is not None and self._asked.number == number:
            self._known.append((index, self._asked.reads))
            self._asked = None

    def ready(self, state: ReplicatedState) -> list[ClientAnswer]:
        """Answer the reads for which enough of the log was applied."""
        if not self._known:
            return []
        known = self._known
        self._known = []
        answers = []
        for index, reads in known:
            if index > state.index:
                self._known.append((index, reads))
            else:
                answers += [(read.client, read.query(state)) for read in reads]
        return answers

    def expired(self, tick: int) -> list[ClientAnswer]:
        """Remove the reads whose deadline has passed, and return a refusal for each."""
        if not (self._new or self._asked or self._known):
            return []
        groups = [self._new, *([self._asked.reads] if self._asked else []), *(reads for _, reads in self._known)]
        overdue = [read for reads in groups for read in reads if read.deadline <= tick]
        for reads in groups if overdue else ():
            reads[:] = [read for read in reads if read.deadline > tick]
        return [(read.client, NEVER) for read in overdue]
