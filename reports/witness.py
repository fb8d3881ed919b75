"""The operations of a witness, which prove an anomaly."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final

from msgspec import UNSET, structs

from kingslayer.history.history import NEVER, FaultWindow, History
from kingslayer.history.op import CLIENT, INITIAL, NEMESIS, Op
from kingslayer.reports import phrases, words
from kingslayer.reports.vocabulary import vocabulary
from kingslayer.text.long_values import Excerpts

Instant = tuple[int, float]
"""The time of an event in ns, and its place in the history. The place orders events that have the same time."""

_LABEL_CHARS: Final = 34
_LABEL_VALUE_CHARS: Final = 24


@dataclass(frozen=True, slots=True)
class WitnessSpan:
    """One operation of a witness, or the initial value of the object.

    Attributes:
        index: the event index of the invocation, or of the completion if the history lacks the invocation. Negative for
            an initial value.
        complete_index: the event index of the completion, if there is one.
        start_ns, end_ns: times of invocation and completion, since the start of the run.
        begins, ends: the same as moments. Without a completion, it ends right after it begins.
        start, end: the same as text; empty for an initial value, and in a history without times.
        process, node: who did the operation, and on which node.
        key: the operation's key; empty if it has none.
        label: the operation in short, such as `cas 4→9 failed, saw 7`.
        asked, outcome_text: what was asked, and how it ended, in full.
        outcome: ok, fail or info.
        did: the same as a part of a sentence, such as "process 3 (on n1) wrote 4".
    """

    index: int
    complete_index: int | None
    start_ns: int
    end_ns: int | None
    begins: Instant
    ends: Instant
    start: str
    end: str
    process: str
    node: str
    key: str
    label: str
    asked: str
    outcome: str
    outcome_text: str
    did: str

    @property
    def is_initial(self) -> bool:
        """Whether it is an initial value, and no operation."""
        return self.index < 0

    @property
    def events(self) -> str:
        """The indexes of its events, such as "3-4"; empty for an initial value."""
        if self.is_initial:
            return ""
        return f"{self.index}" if self.complete_index in (None, self.index) else f"{self.index}-{self.complete_index}"


class Events:
    """Finds events by their index, and the other event of the same operation."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._events = history.events
        self._clock = history.clock
        self._of_workers = vocabulary(history).of_workers

    @cached_property
    def _rows(self) -> dict[int, int]:
        return {op.index: at for at, op in enumerate(self._events)}

    def _row(self, index: int) -> int:
        """Return the position in the history of the event with this index, or -1. Usually the two are equal."""
        is_there = 0 <= index < len(self._events) and self._events[index].index == index
        return index if is_there else self._rows.get(index, -1)

    def spans(self, witness: Iterable[int]) -> tuple[WitnessSpan, ...]:
        """Return the operations of the events in a witness, in the order of their starts."""
        calls: dict[int, tuple[Op, Op | None]] = {}
        for index in witness:
            row = self._row(index)
            if row >= 0:
                call = self._call(row)
                calls[call[0].index] = call

        values = (value for call in calls.values() for op in call if op for value in (op.value, op.observed))
        excerpts = Excerpts(words.full_text(value) for value in values if value not in (None, UNSET))
        times = {op.time for call in calls.values() for op in call if op and op.process != INITIAL}
        time_texts = dict(zip(times, self._clock.texts(*times), strict=True))

        spans = (_span(*call, excerpts, time_texts, self._row, self._of_workers) for call in calls.values())
        with_names = self._history.with_names
        spans = (replace(span, process=with_names(span.process), did=with_names(span.did)) for span in spans)
        return tuple(sorted(spans, key=lambda span: span.begins))

    def _call(self, row: int) -> tuple[Op, Op | None]:
        """Return the invocation and the completion of the operation that an event belongs to."""
        op = self._events[row]
        other = self._partner(row)
        # Without the invocation, only the answer is known, not what was asked.
        return (op, other) if op.type == "invoke" else (other or structs.replace(op, value=None), op)

    def _partner(self, row: int) -> Op | None:
        """Return the completion of an invocation, or the invocation of a completion; None if there is none."""
        op = self._events[row]
        is_invocation = op.type == "invoke"
        # A client's operations may overlap, so its next event need not be the partner. Use the history's pairing.
        if type(op.process) is int and (columns := self._history.paired) is not None:
            same_side = columns.invoke if is_invocation else columns.complete
            other_side = columns.complete if is_invocation else columns.invoke
            partner_rows = other_side[same_side == row]
            if len(partner_rows):
                return None if partner_rows[0] == NEVER else self._events[int(partner_rows[0])]

        # Otherwise, look at the next or previous event of the same process.
        step = 1 if is_invocation else -1
        at = row + step
        while 0 <= at < len(self._events):
            other = self._events[at]
            is_other_fault = op.process == NEMESIS and (other.key, other.f) != (op.key, op.f)
            if other.process == op.process and not is_other_fault:
                return other if (other.type == "invoke") != is_invocation else None
            at += step
        return None


def _span(
    invoke: Op,
    complete: Op | None,
    excerpts: Excerpts,
    time_texts: Mapping[int, str],
    row_of: Callable[[int], int],
    of_workers: bool,
) -> WitnessSpan:
    """Return an operation in words.

    Args:
        invoke, complete: its events.
        excerpts: the values of all operations of the witness.
        time_texts: the text of each time.
        row_of: returns the place of an event in the history, from its index.
        of_workers: whether its node names a worker, who is then its process.
    """
    worker = f"worker {words.cut(invoke.node)}" if of_workers and invoke.node else ""
    worker = "the client" if worker and invoke.node == CLIENT else worker
    is_initial = invoke.process == INITIAL
    last = complete or invoke

    def show(value: Any) -> str:
        return words.value_text(value, excerpts)

    def show_short(value: Any) -> str:
        return words.value_text(value, excerpts, _LABEL_VALUE_CHARS)

    end = ""
    if not is_initial:
        end = time_texts[complete.time] if complete else "—"
    return WitnessSpan(
        index=invoke.index,
        complete_index=complete.index if complete else None,
        start_ns=invoke.time,
        end_ns=complete.time if complete else None,
        begins=(invoke.time, row_of(invoke.index)),
        ends=(last.time, row_of(last.index) + 0.5),  # after `begins`, even without a completion
        start="" if is_initial else time_texts[invoke.time],
        end=end,
        process=worker or words.process_text(invoke.process),
        node="" if worker else words.cut(invoke.node or ""),
        key="" if invoke.key is None else words.key_text(invoke.key),
        label=words.cut(
            show_short(invoke.value) if is_initial else phrases.label(invoke, complete, show_short), _LABEL_CHARS
        ),
        asked=show(invoke.value) if is_initial else words.asked_text(invoke, show),
        outcome=complete.type if complete else "info",
        outcome_text="" if is_initial else words.outcome_text(invoke, complete, show),
        did=words.cut(f"{worker or _subject(invoke)} {phrases.did(invoke, complete, show)}", 400),
    )


def _subject(op: Op) -> str:
    node = words.cut(op.node or "")
    if isinstance(op.process, int):
        return f"process {op.process} (through {node})" if node else f"process {op.process}"
    return f"node {node}" if node else "the harness"


def active_faults(spans: Sequence[WitnessSpan], faults: Iterable[FaultWindow]) -> list[FaultWindow]:
    """Return the faults that were active between the first and the last event of some operations."""
    first_ns = min(span.begins[0] for span in spans)
    last_ns = max(span.ends[0] for span in spans)
    return [
        fault for fault in faults if fault.inject_ns <= last_ns and (fault.end_ns is None or fault.end_ns >= first_ns)
    ]


def latest(spans: Sequence[WitnessSpan], most: int) -> Sequence[WitnessSpan]:
    """Return the operations of a witness that ended last, in the order of their starts.

    The last one to end contradicts the others in nearly every witness, so a reader must see it.

    Args:
        spans: all operations.
        most: how many to return.
    """
    if len(spans) <= most:
        return spans
    last_to_end = sorted(spans, key=lambda span: span.end_ns or span.start_ns)[-most:]
    return sorted(last_to_end, key=lambda span: (span.start_ns, span.index))
