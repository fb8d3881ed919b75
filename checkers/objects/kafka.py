"""The checker of logs in which each message has an offset, as in Kafka."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, NamedTuple

from kingslayer.checkers.findings import Finding, events_of, first_of_each, verdict_of
from kingslayer.checkers.words import show
from kingslayer.history import History, Operation
from kingslayer.op import freeze
from kingslayer.verdict import Verdict


class Kafka:
    """Each key is a log that only grows. Offsets may have gaps.

    Operations: `send` of a message to a key returns {"offset": 3}; no message is sent to a key twice. `poll` returns
    {"msgs": {key: [[offset, message], …]}, "from": {key: offset}}, where "from" is what the client asked for.

    Detects:

    - "offset given twice": two messages have one offset; "duplicate element": one message has two offsets;
    - "element never appended": a poll shows a message that nobody sent, or whose send was refused;
    - "offsets went back": within a poll, from one poll to the next, or in the sends of one process;
    - "message skipped": a poll passes over an offset that has a message.

    Cannot detect: wrong committed offsets. A poll from 0 may begin later, if other polls show the messages before.
    Maelstrom allows both. If no poll reaches a confirmed message, the verdict is unknown: it may still come.

    Cost: O(n log n) in the messages that were sent and polled.

    Why it is sound: it uses only offsets that the nodes themselves named in answers, and no times.
    """

    name = "kafka"

    def check(self, history: History) -> Verdict:
        """Judge each log by itself."""
        logs: dict[str, _Log] = defaultdict(_Log)
        for op in history.operations(["send", "poll"]):
            if op.invocation.f == "send":
                logs[op.invocation.key].add_send(op)
            elif op.answer:
                for key, pairs in op.answer.value["msgs"].items():
                    logs[key].add_poll(op, op.answer.value["from"].get(key, 0), pairs)
        findings = [finding._replace(key=key) for key, log in logs.items() for finding in log.findings()]
        unseen = [(key, each) for key, log in logs.items() for each in log.confirmed if each.offset not in log.polled]
        if findings or (not unseen and any(log.confirmed for log in logs.values())):
            proved = "Each message has an offset of its own, and polls showed all messages in order."
            return verdict_of(self.name, first_of_each(findings, "key", "kind"), engine="offsets", proved=proved)
        reason = "no send was confirmed"
        if unseen:
            key, first = unseen[0]
            reason = f"no poll showed {len(unseen):,} of the confirmed messages. For example, {first} of key {key}"
        return Verdict(status="unknown", engine="offsets", reasons=(reason,))


class _Entry(NamedTuple):
    """The answer to `op` says that a message has an offset."""

    offset: int
    message: Any
    op: Operation

    def __str__(self) -> str:
        did = "stored" if self.op.invocation.f == "send" else "polled"
        return f"{self.op.who} {did} the message {show(self.message)} at offset {self.offset}"


class _Log:
    """What the clients saw of one key."""

    def __init__(self) -> None:
        self.confirmed: list[_Entry] = []
        self.polled: set[int] = set()
        self._sends: dict[Any, Operation] = {}
        self._polls: list[tuple[int, list[_Entry]]] = []

    def add_send(self, op: Operation) -> None:
        self._sends[freeze(op.invocation.value)] = op
        if op.answer:
            self.confirmed.append(_Entry(op.answer.value["offset"], op.invocation.value, op))

    def add_poll(self, op: Operation, start: int, pairs: list[Any]) -> None:
        if pairs:
            self._polls.append((start, [_Entry(offset, message, op) for offset, message in pairs]))
            self.polled.update(offset for offset, _ in pairs)

    def findings(self) -> Iterator[Finding]:
        by_offset: dict[int, _Entry] = {}
        by_message: dict[Any, _Entry] = {}
        for entry in (*self.confirmed, *(entry for _, entries in self._polls for entry in entries)):
            message = freeze(entry.message)
            if freeze((other := by_offset.setdefault(entry.offset, entry)).message) != message:
                yield Finding("offset given twice", f"{other}, but {entry}", events_of(other.op, entry.op))
            if (other := by_message.setdefault(message, entry)).offset != entry.offset:
                yield Finding("duplicate element", f"{other}, and {entry}", events_of(other.op, entry.op))
            if (send := self._sends.get(message)) is None:
                yield Finding("element never appended", f"{entry}, but nobody sent it", entry.op.events)
            elif send.outcome == "fail":
                yield Finding("element never appended", f"{entry}, but its send was refused", events_of(send, entry.op))
        yield from self._went_back()
        yield from self._skipped(by_offset)

    def _went_back(self) -> Iterator[Finding]:
        by_process = defaultdict(list)
        for entry in self.confirmed:
            by_process[entry.op.who].append(entry)
        for entries in (*by_process.values(), *(entries for _, entries in self._polls)):
            for one, other in pairwise(entries):
                if other.offset <= one.offset:
                    yield Finding("offsets went back", f"{one}, and then {other}", events_of(one.op, other.op))
        for start, (first, *_) in self._polls:
            if start and first.offset < start:
                yield Finding("offsets went back", f"{first}, but it asked for {start} and later", first.op.events)

    def _skipped(self, by_offset: dict[int, _Entry]) -> Iterator[Finding]:
        offsets = sorted(by_offset)
        for start, entries in self._polls:
            poll, shown = entries[0].op, {entry.offset for entry in entries}
            for offset in offsets[bisect_left(offsets, start) : bisect_left(offsets, max(shown))]:
                if offset not in shown and (start or offset > min(shown) or offset not in self.polled):
                    entry, why = by_offset[offset], f"But offset {offset} is missing."
                    summary = f"{entry}, but {poll.who} polled from offset {start} to {max(shown)} and did not get it"
                    yield Finding("message skipped", summary, events_of(entry.op, poll), wrong=poll, why=why)
                    break
