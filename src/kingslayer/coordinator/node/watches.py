"""Watches: streams of changes, as lines of JSON."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Final

from kingslayer.coordinator.machine.keys import KeyChange
from kingslayer.coordinator.machine.outcome import DONE, DROPPED, RequestOutcome, outcome
from kingslayer.coordinator.machine.state import ReplicatedState

PART_CHARACTERS: Final = 1 << 20
"""A client gets this much at once, and more when it has read that."""


class ClientWatch:
    """One client's watch on this node.

    Args:
        start: the first revision to tell; None: the one after the newest.

    Attributes:
        next: the first revision that was not told yet.
    """

    def __init__(self, prefix: str, start: int | None) -> None:
        self._prefix = prefix
        self._start = start
        self.next = 0

    def begin(self, state: ReplicatedState) -> RequestOutcome:
        """Start the watch, and return a line with its first revision. Refuse if that revision was dropped."""
        start = self.first(state)
        oldest = state.keys.first
        if start < oldest:
            cause = {"expired": True} if state.keys.has_expired() else {}
            return outcome(DROPPED, error=f"the changes before revision {oldest} are dropped", first=oldest, **cause)
        self.next = start
        return RequestOutcome(DONE, f'{{"from": {start}}}\n')

    def first(self, state: ReplicatedState) -> int:
        """Return the first revision to tell."""
        return state.keys.revision + 1 if self._start is None else self._start

    def tell(self, changes: Iterable[KeyChange]) -> str:
        """Return JSON lines for the changes that were not sent yet, up to about PART_CHARACTERS.

        The changes of one revision stay together. If there are no more, it returns "".
        """
        lines = list[str]()
        size = 0
        first = self.next
        for revision, key, text in changes:
            has_room = size < PART_CHARACTERS
            continues_revision = revision < self.next
            if revision >= first and (has_room or continues_revision):
                self.next = revision + 1
                if key.startswith(self._prefix):
                    value_field = '"removed": true' if text is None else f'"value": {text}'
                    lines.append(f'{{"revision": {revision}, "key": {json.dumps(key)}, {value_field}}}\n')
                    size += len(lines[-1])
        return "".join(lines)
