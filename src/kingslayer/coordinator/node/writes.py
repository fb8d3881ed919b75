"""The clients' writes that wait for their outcome on this node."""

from __future__ import annotations

import json
from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from kingslayer.coordinator.machine.outcome import NEVER_HAPPENED, UNKNOWN, RequestOutcome, outcome

ClientAnswer = tuple[Hashable, RequestOutcome]
"""A client that waits, and what it gets."""

NEVER = outcome(NEVER_HAPPENED, error="there is no leader that could do this; it did not happen")
LOST = outcome(UNKNOWN, error="no answer in time; it may have happened")


class _Write(NamedTuple):
    client: Hashable
    deadline: int
    text: str


class WriteBatch(NamedTuple):
    """Writes that are sent together: the numbers of the first and last one, and their texts with commas between."""

    first: int
    last: int
    data: bytes


class Writes:
    """The writes by their numbers. A write is sent once at most.

    Args:
        first: the number before the first one. No two nodes and no two starts of a node may use the same numbers.
    """

    def __init__(self, first: int) -> None:
        self._last = first
        self._new: dict[int, _Write] = {}
        self._sent: dict[int, tuple[int, _Write]] = {}  # with the term of the leader that got it
        self._waiting: dict[int, _Write] = {}  # applied, and the outcome comes later

    def add(self, client: Hashable, command: Sequence[Any], deadline: int) -> None:
        """Add a write.

        Args:
            client: gets the outcome.
            command: for the ReplicatedState.
            deadline: the tick at which the client gets an answer in any case.
        """
        self._last += 1
        self._new[self._last] = _Write(client, deadline, json.dumps([self._last, *command]))

    def take(self, term: int) -> WriteBatch | None:
        """Return all writes that were not sent yet, to be sent to this term's leader now; None if there are none."""
        if not self._new:
            return None
        new = self._new
        self._new = {}
        texts = []
        for number, write in new.items():
            self._sent[number] = term, write
            texts.append(write.text)
        return WriteBatch(min(new), max(new), ",".join(texts).encode())

    def applied(self, number: int, result: RequestOutcome | None) -> list[ClientAnswer]:
        """Return the answer to an applied write, if its client waits on this node.

        A `result` of None means that a later entry brings the outcome, so the write keeps waiting.
        """
        write = self._sent.pop(number)[1] if number in self._sent else self._waiting.pop(number, None)
        if write is None:
            return []
        if result is None:
            self._waiting[number] = write
            return []
        return [(write.client, result)]

    def refused(self, first: int, last: int) -> list[ClientAnswer]:
        """Remove the writes that the leader refused, and return their answers."""
        numbers = [number for number in self._sent if first <= number <= last]
        return [(self._sent.pop(number)[1].client, NEVER) for number in numbers]

    def outlived(self, term: int) -> list[ClientAnswer]:
        """Remove and refuse the writes that cannot happen any more, because an entry of a later term was applied.

        An earlier term's leader got them, and all entries of earlier terms come before that entry.
        """
        numbers = [number for number, (sent_term, _) in self._sent.items() if sent_term < term]
        return [(self._sent.pop(number)[1].client, NEVER) for number in numbers]

    def lost(self) -> list[ClientAnswer]:
        """Remove all sent writes, and answer that their outcomes are unknown: a snapshot has skipped them."""
        writes = [*(write for _, write in self._sent.values()), *self._waiting.values()]
        self._sent = {}
        self._waiting = {}
        return [(write.client, LOST) for write in writes]

    def expired(self, tick: int) -> list[ClientAnswer]:
        """Remove overdue writes, and return their answers. Only an unsent write certainly did not happen."""
        if not (self._new or self._sent or self._waiting):
            return []
        overdue = [number for number, write in self._new.items() if write.deadline <= tick]
        answers: list[ClientAnswer] = [(self._new.pop(number).client, NEVER) for number in overdue]
        overdue = [number for number, (_, write) in self._sent.items() if write.deadline <= tick]
        answers += [(self._sent.pop(number)[1].client, LOST) for number in overdue]
        overdue = [number for number, write in self._waiting.items() if write.deadline <= tick]
        return answers + [(self._waiting.pop(number).client, LOST) for number in overdue]
