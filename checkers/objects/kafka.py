"""The checker of logs in which each message has an offset, as in Kafka."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from itertools import pairwise
from operator import index
from typing import Any, Final, NamedTuple

from kingslayer.checkers.edn_maps import as_dict
from kingslayer.checkers.findings import Finding, events_of, first_of_each, verdict_of
from kingslayer.checkers.transactions.levels import refuse_levels
from kingslayer.checkers.words import show
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict

_FS: Final = ("send", "poll", "txn")
_FORM: Final = (
    'is not a list of micro-operations such as ["send", key, [offset, message]] '
    'and ["poll", {key: [[offset, message], …]}]'
)


class Kafka:
    """Each key is a log that only grows. Offsets may have gaps.

    Operations: `send` of a message to a key returns {"offset": 3}. Messages should be unique. `poll` returns
    {"msgs": {key: [[offset, message], …]}, "from": {key: offset}}, where "from" is what the client asked for. Jepsen
    and Maelstrom write lists of parts instead, such as [["send", key, [offset, message]], ["poll", {key: pairs}]].
    There a poll goes on where the last one of its process ended. An `assign` keeps that position for the keys that it
    lists. All positions are unknown after any other operation but a send, and if the process has ever subscribed.

    Detects:

    - "offset given twice": two messages have one offset; "duplicate element": a message has more offsets than sends;
    - "element never appended": a poll shows a message that nobody sent, or whose send was refused;
    - "offsets went back": within a poll, from one poll to the next, or in the sends of one process;
    - "message skipped": a poll passes over an offset that has a message.

    Cannot detect: wrong committed offsets. A poll from 0 may begin later, if other polls show the messages before.
    Maelstrom allows both. The isolation of Kafka's transactions is not checked.
    If no poll reaches a confirmed message, the verdict is unknown: it may still come.

    Cost: O(n log n) in the messages that were sent and polled.

    Why it is sound: it uses only offsets that the nodes themselves named in answers, and no times.
    """

    name = "kafka"
    model = name

    def __init__(self, consistency: str = "", **_: object) -> None:
        refuse_levels(self.model, consistency)

    def check(self, history: History) -> Verdict:
        """Judge each log by itself.

        Raises:
            HistoryError: a send or a poll has another form.
        """
        logs: dict[str, _Log] = defaultdict(_Log)
        subscribers = {op.who for op in history.operations(["subscribe"])}
        positions: dict[str, dict[str, int]] = defaultdict(dict)  # by process and key
        for op in history.operations():
            positions[op.who] = {} if op.who in subscribers else _kept(op, positions[op.who])
            try:
                _take(op, logs, positions[op.who])
            except (AttributeError, KeyError, TypeError, ValueError):
                event = op.answer or op.invocation
                raise history.malformed(event, f"{show(event.value)} {_FORM}") from None

        findings = [finding._replace(key=key) for key, log in logs.items() for finding in log.findings()]
        unseen = [
            (key, entry) for key, log in logs.items() for entry in log.confirmed if entry.offset not in log.polled
        ]
        if findings or (not unseen and any(log.confirmed for log in logs.values())):
            proved = "Each message has an offset of its own, and polls showed all messages in order."
            found = first_of_each(findings, "key", "kind")
            situations = {"polled_messages": sum(len(log.polled) for log in logs.values())}
            return verdict_of(self.name, found, engine="offsets", proved=proved, situations=situations)

        reason = "no send was confirmed"
        if unseen:
            key, first = unseen[0]
            reason = f"no poll showed {len(unseen):,} of the confirmed messages. For example, {first} of key {key}"
        return Verdict(status="unknown", engine="offsets", reasons=(reason,))


def _kept(op: RecordedOperation, positions: dict[str, int]) -> dict[str, int]:
    """Return the positions of a consumer that an operation certainly leaves as they are."""
    f = op.invocation.f
    keys = op.invocation.value
    if f == "assign" and op.outcome == "fail":
        return positions
    if f == "assign" and isinstance(keys, list | tuple):
        return {key: positions[key] for key in map(str, keys) if key in positions}
    return positions if f == "send" or (f in _FS and op.answer) else {}


def _take(op: RecordedOperation, logs: Mapping[str, _Log], positions: dict[str, int]) -> None:
    """Add an operation to the logs. `positions` has the offsets from which its process polls, where they are known."""
    asked = op.invocation
    answer = op.answer
    if asked.f not in _FS:
        return
    if asked.f == "send" and asked.key is not None:  # a send in kingslayer's form
        logs[asked.key].add_send(op, asked.value, answer.value["offset"] if answer else None)
    elif answer and isinstance(answer.value, dict):  # a poll in kingslayer's form
        for key, pairs in answer.value["msgs"].items():
            logs[key].add_poll(op, answer.value["from"].get(key, 0), pairs)
    elif answer or asked.f != "poll":  # a list of parts, as Jepsen and Maelstrom write it
        for f, *arguments in (answer or asked).value:
            if f.lstrip(":") == "send":
                key, sent = arguments
                offset, message = sent if answer and isinstance(sent, list | tuple) else (None, sent)
                logs[str(key)].add_send(op, message, offset)
            elif f.lstrip(":") != "poll":
                raise ValueError(f)
            elif answer and arguments and arguments[0]:
                for key, pairs in as_dict(arguments[0]).items():  # type: ignore[union-attr]
                    logs[key].add_poll(op, positions.get(key), pairs)
                    if pairs:
                        last_offset = pairs[-1][0]
                        positions[key] = last_offset + 1


class _Entry(NamedTuple):
    """The answer to `op` says that a message has an offset."""

    offset: int
    message: Any
    op: RecordedOperation
    did: str

    def __str__(self) -> str:
        return f"{self.op.who} {self.did} the message {show(self.message)} at offset {self.offset}"


class _Log:
    """What the clients saw of one key."""

    def __init__(self) -> None:
        self.confirmed: list[_Entry] = []
        self.polled: set[int] = set()
        self._sends: dict[Any, RecordedOperation] = {}
        self._times_sent: Counter[Any] = Counter()
        self._polls: list[tuple[int, list[_Entry]]] = []

    def add_send(self, op: RecordedOperation, message: Any, offset: int | None) -> None:
        """Record a send; `offset` is None if the answer gave none. A failed send never replaces an earlier one."""
        if op.outcome != "fail" or freeze(message) not in self._sends:
            self._sends[freeze(message)] = op
        self._times_sent[freeze(message)] += op.outcome != "fail"
        if offset is not None:
            self.confirmed.append(_Entry(index(offset), message, op, "stored"))

    def add_poll(self, op: RecordedOperation, start: int | None, pairs: list[Any]) -> None:
        """Record the pairs (offset, message) that a poll returned. `start` is None if its position is unknown."""
        if pairs:
            self._polls.append((start or 0, [_Entry(index(at), message, op, "polled") for at, message in pairs]))
            self.polled.update(offset for offset, _ in pairs)

    def findings(self) -> Iterator[Finding]:
        """Yield the anomalies of this log."""
        by_offset: dict[int, _Entry] = {}
        by_message: dict[Any, _Entry] = {}
        offset_counts: Counter[Any] = Counter()
        distinct: dict[tuple[int, Any], _Entry] = {}  # polls may show one wrong entry thousands of times
        for entry in (*self.confirmed, *(entry for _, entries in self._polls for entry in entries)):
            distinct.setdefault((entry.offset, freeze(entry.message)), entry)

        for (_, message), entry in distinct.items():
            if freeze((other := by_offset.setdefault(entry.offset, entry)).message) != message:
                yield Finding("offset given twice", f"{other}, but {entry}", events_of(other.op, entry.op))
            other = by_message.setdefault(message, entry)
            offset_counts[message] += 1
            if offset_counts[message] > max(1, self._times_sent[message]):
                yield Finding("duplicate element", f"{other}, and {entry}", events_of(other.op, entry.op))
            if (send := self._sends.get(message)) is None:
                yield Finding("element never appended", f"{entry}, but nobody sent it", entry.op.events)
            elif send.outcome == "fail":
                yield Finding("element never appended", f"{entry}, but its send was refused", events_of(send, entry.op))
        yield from self._went_back()
        yield from self._skipped(by_offset)

    def _went_back(self) -> Iterator[Finding]:
        """Find offsets that do not grow within a process's sends or a poll, and polls that begin too early."""
        by_process = defaultdict(list)
        for entry in self.confirmed:
            by_process[entry.op.who].append(entry)
        for entries in (*by_process.values(), *(entries for _, entries in self._polls)):
            for earlier, later in pairwise(entries):
                if later.offset <= earlier.offset:
                    yield Finding("offsets went back", f"{earlier}, and then {later}", events_of(earlier.op, later.op))
        for start, (first, *_) in self._polls:
            if start and first.offset < start:
                yield Finding("offsets went back", f"{first}, but it asked for {start} and later", first.op.events)

    def _skipped(self, by_offset: dict[int, _Entry]) -> Iterator[Finding]:
        """Yield, for each poll, the first message that it passed over."""
        offsets = sorted(by_offset)
        for start, entries in self._polls:
            poll = entries[0].op
            shown = {entry.offset for entry in entries}
            first_shown = min(shown)
            last_shown = max(shown)
            expected = offsets[bisect_left(offsets, start) : bisect_left(offsets, last_shown)]
            for offset in expected:
                if offset in shown:
                    continue
                # Maelstrom lets a poll from 0 begin later, if other polls show the earlier messages.
                is_before_late_start = not start and offset < first_shown
                if is_before_late_start and offset in self.polled:
                    continue

                entry = by_offset[offset]
                why = f"But offset {offset} is missing."
                summary = f"{entry}, but {poll.who} polled from offset {start} to {last_shown} and did not get it"
                yield Finding("message skipped", summary, events_of(entry.op, poll), wrong=poll, why=why)
                break
