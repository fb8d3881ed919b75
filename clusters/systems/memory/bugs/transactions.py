"""Bugs of the transactions in memory."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Any, Final

from kingslayer.clusters.systems.memory.machine import MemoryMachine
from kingslayer.coordinator.machine.outcome import DONE, REFUSED, RequestOutcome, outcome
from kingslayer.coordinator.machine.state import ABSENT, ReplicatedState
from kingslayer.coordinator.node.requests import canonical

MISHAP: Final = 0.05
"""How often a transaction goes wrong."""
PAST: Final = 5
"""This many of the last transactions can be overlooked."""

Parts = Sequence[tuple[str, str, str]]


def _keys(parts: Parts) -> list[str]:
    return [key for _, key, _ in parts]


def _written(parts: Parts) -> list[str]:
    return [key for f, key, _ in parts if f != "r"]


def _with_answers(result: RequestOutcome, texts: Mapping[int, str]) -> RequestOutcome:
    """Return the outcome of a transaction with other answers for the parts at some positions."""
    if result.status != DONE:
        return result
    values = json.loads(result.body)["values"]
    return outcome(
        DONE,
        values=[json.loads(texts[position]) if position in texts else value for position, value in enumerate(values)],
    )


class _Late(MemoryMachine):
    """The base of bugs that read old values."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self._before: deque[Mapping[str, str]] = deque(maxlen=PAST)  # the old values of what each transaction wrote
        self._wrong: dict[str, str] = {}

    def wrong_values(self, parts: Parts) -> Mapping[str, str]:
        """Return the values that a transaction sees instead of the present ones."""
        return {}

    def snapshot(self, keys: Collection[str]) -> dict[str, str]:
        """Return the values of a few transactions ago, for those of the keys that have changed since."""
        overlooked = list(self._before)[self.random.randrange(PAST) :]
        # In reverse order, so that the oldest value of a key wins.
        return {key: text for old_values in reversed(overlooked) for key, text in old_values.items() if key in keys}

    def _transact(self, parts: Parts) -> RequestOutcome:
        self._wrong = dict(self.wrong_values(parts))
        return super()._transact(parts)

    def _read(self, key: str) -> str:
        return self._wrong.get(key) or super()._read(key)

    def _write(self, changes: Mapping[str, str]) -> None:
        """Stop serving wrong values, remember the values that are overwritten, and write the changes."""
        self._wrong = {}
        if changes:
            self._before.append({key: self._read(key) for key in changes})
        super()._write(changes)


class LostUpdate(_Late):
    """Sometimes a transaction works on an old snapshot, and overwrites what came after it."""

    def wrong_values(self, parts: Parts) -> Mapping[str, str]:
        return self.snapshot(_keys(parts)) if self.sometimes(MISHAP) else {}


class WriteSkew(_Late):
    """Transactions read from a snapshot, and nobody notices if a key that they only read has changed since."""

    def wrong_values(self, parts: Parts) -> Mapping[str, str]:
        read_only_keys = set(_keys(parts)) - set(_written(parts))
        return self.snapshot(read_only_keys)


class StaleSnapshot(_Late):
    """Transactions that write nothing read from an old snapshot."""

    def wrong_values(self, parts: Parts) -> Mapping[str, str]:
        return {} if _written(parts) else self.snapshot(_keys(parts))


class ReadSkew(_Late):
    """Sometimes each key of a transaction is read at another moment."""

    def wrong_values(self, parts: Parts) -> Mapping[str, str]:
        if _written(parts) or not self.sometimes(MISHAP):
            return {}
        # Each call of `snapshot` chooses its own moment in the past.
        return {key: text for key in _keys(parts) for text in self.snapshot([key]).values()}


class AbortedWrites(MemoryMachine):
    """Sometimes a transaction is refused, although its writes stay."""

    def _transact(self, parts: Parts) -> RequestOutcome:
        result = super()._transact(parts)
        return outcome(REFUSED, error="refused") if self.sometimes(MISHAP) else result


class HalfApplied(MemoryMachine):
    """Sometimes only the first key that a transaction writes is written."""

    def _write(self, changes: Mapping[str, str]) -> None:
        super()._write(dict(list(changes.items())[:1]) if self.sometimes(MISHAP) else changes)


class DirtyTransactionReads(MemoryMachine):
    """Sometimes a transaction is refused, and the next one still sees its writes."""

    _undo: Mapping[str, str] = {}

    def _transact(self, parts: Parts) -> RequestOutcome:
        old_values = {key: self._read(key) for key in _written(parts)}
        result = super()._transact(parts)

        # Roll back the previous transaction if it was refused, except for the keys that this one has written.
        self._write({key: text for key, text in self._undo.items() if key not in old_values})
        self._undo = old_values if old_values and self.sometimes(MISHAP) else {}
        return outcome(REFUSED, error="refused") if self._undo else result


class LostTransactions(MemoryMachine):
    """Sometimes an acknowledged transaction has written nothing."""

    def _write(self, changes: Mapping[str, str]) -> None:
        super()._write({} if self.sometimes(MISHAP) else changes)


class OwnWritesUnseen(MemoryMachine):
    """A transaction does not see its own writes."""

    def _transact(self, parts: Parts) -> RequestOutcome:
        initial_values = {position: self._read(key) for position, (f, key, _) in enumerate(parts) if f == "r"}
        return _with_answers(super()._transact(parts), initial_values)


class NonRepeatableReads(_Late):
    """Sometimes a transaction that reads a key twice sees two versions."""

    def _transact(self, parts: Parts) -> RequestOutcome:
        keys = _keys(parts)
        old_values = self.snapshot(set(keys) - set(_written(parts)))
        repeated_reads = {
            position: old_values[key]
            for position, key in enumerate(keys)
            if key in old_values and key in keys[:position]
        }
        return _with_answers(super()._transact(parts), repeated_reads)


class ForkedReads(_Late):
    """Readers miss the last writes of half of the keys, and on each node of another half."""

    def wrong_values(self, parts: Parts) -> Mapping[str, str]:
        # The last character of a name splits both the nodes and the keys into two halves.
        node_parity = ord(self.asked.node.name[-1]) % 2
        return (
            {} if _written(parts) else self.snapshot([key for key in _keys(parts) if ord(key[-1]) % 2 == node_parity])
        )


class IntermediateReads(_Late):
    """If a transaction writes a key twice, the next reader sees the first of the two writes."""

    _middle: Mapping[str, str] = {}  # what the next reader sees

    def wrong_values(self, parts: Parts) -> Mapping[str, str]:
        """Return the saved intermediate values to a reader. For a writer, save such values, and return none."""
        written = _written(parts)
        if not written:
            intermediate = self._middle
            self._middle = {}
            return intermediate

        rewrites_last_key = written[-1] in written[:-1]
        if rewrites_last_key:
            # Replay the transaction without its last write on a scratch state.
            initial_writes = [("w", key, self._read(key)) for key in written]
            scratch = ReplicatedState()
            all_but_last_write = [part for part in parts if part[0] != "r"][:-1]
            scratch.apply(0, [(0, "transact", initial_writes + all_but_last_write)])
            self._middle = {key: value.text for key in written if (value := scratch.keys.get(key))}
        return {}


class EmptiedKeys(MemoryMachine):
    """Sometimes a key is emptied before a transaction reads or writes it."""

    def _transact(self, parts: Parts) -> RequestOutcome:
        if self.sometimes(MISHAP):
            first_key = parts[0][1]
            self._write({first_key: ABSENT})
        return super()._transact(parts)


class DoubleAppends(MemoryMachine):
    """Sometimes an element is appended twice."""

    def _write(self, changes: Mapping[str, str]) -> None:
        if self.sometimes(MISHAP):
            lists = {key: json.loads(text) for key, text in changes.items() if text.startswith("[")}
            changes = {**changes, **{key: canonical(self.wrong_list(value)) for key, value in lists.items()}}
        super()._write(changes)

    def wrong_list(self, value: list[Any]) -> list[Any]:
        """Return what is stored instead of this list."""
        return value + value[-1:]


class ReorderedAppends(DoubleAppends):
    """Sometimes an element is inserted before the last one, and not appended."""

    def wrong_list(self, value: list[Any]) -> list[Any]:
        last_two_swapped = value[:-3:-1]
        return value[:-2] + last_two_swapped


TRANSACTION_BUGS: Final = {
    "txn-lost-update": LostUpdate,
    "txn-write-skew": WriteSkew,
    "txn-stale-snapshot": StaleSnapshot,
    "txn-read-skew": ReadSkew,
    "txn-aborted-writes": AbortedWrites,
    "txn-half-applied": HalfApplied,
    "txn-dirty-reads": DirtyTransactionReads,
    "txn-lost-writes": LostTransactions,
    "txn-own-writes-unseen": OwnWritesUnseen,
    "txn-non-repeatable-reads": NonRepeatableReads,
    "txn-long-fork": ForkedReads,
    "txn-intermediate-reads": IntermediateReads,
    "txn-emptied-keys": EmptiedKeys,
    "txn-double-appends": DoubleAppends,
    "txn-reordered-appends": ReorderedAppends,
}
