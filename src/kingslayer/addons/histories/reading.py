"""Turns the events of another tool into a History: their order, their keys, and the meaning of each outcome.

Tools mean different things by the same record. `Interpretation` holds the rules of a tool. `Imported.remarks` says
what was concluded from the file itself.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, repeat
from typing import Any, Final

import numpy as np
from msgspec import UNSET
from numpy.typing import NDArray

from kingslayer.addons.histories import grants
from kingslayer.addons.histories._kernels.edn_scan import MISSING
from kingslayer.addons.histories.answers import meaning, take_answers
from kingslayer.addons.histories.clocks import widen
from kingslayer.addons.histories.completions import add_invocations, has_only_completions
from kingslayer.addons.histories.conventions import take_marks, take_tokens
from kingslayer.addons.histories.identities import lock_name_doubt
from kingslayer.addons.histories.initial import begin_with
from kingslayer.addons.histories.keys import take_keys
from kingslayer.addons.histories.names import NO_RENAMES, NODE, Renames
from kingslayer.addons.histories.order import ordered, refuse_contradiction
from kingslayer.addons.histories.records import HINT, INVOKE, Records
from kingslayer.addons.histories.unknown_members import (
    ignored,
    refuse_other_keys,
    refuse_other_times,
    refuse_other_values,
)
from kingslayer.api.errors import HistoryError
from kingslayer.history.columns import ABSENT, FAIL, INFO, NEVER, NULL, Columns, Numbers
from kingslayer.history.history import History
from kingslayer.history.lines import LazyEvents
from kingslayer.history.op import FOREIGN_NEMESIS, INITIAL, NEMESIS, EventType, Op
from kingslayer.options.limits import cut
from kingslayer.text.time_format import UNTIMED

APART_NS: Final = 1_000_000
"""Time between two events of a file without times. It only keeps their order, and no user sees it."""

UNKNOWN_READ: Final = "nil: the read is unknown"
_TYPES: Final[tuple[EventType, ...]] = ("ok", "fail", "info", "invoke")
_DECODED_AT_ONCE: Final = 10_000
_DECODED_NEARBY: Final = 16
_READS: Final = (":r", "r", ":read", "read")

Rows = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Interpretation:
    """The meaning of a tool's records, where tools differ.

    Attributes:
        nil_is_unknown: an ok read of nil says nothing (Jepsen, Knossos). Otherwise nothing had been written. This
            holds only for records that these tools could have written: single events, without a member `key`.
        failed_cas_compares: a cas fails only if the value was not `old` (Porcupine's logs of etcd). Otherwise a failed
            cas says nothing about the value.
        keyed: values are [key value], as jepsen.independent writes them; None: their shape decides.
        initial: the initial value of each key; UNSET: the one of the model.
        model: name of the model that the history is checked against, for `initial`.
        needs_real_time: the check asks which operations overlap, so a file must have invocations.
        is_export: kingslayer wrote the file, so its types are final.
        renames: say what ambiguous answers mean.
        has_ttl: the user gave a time to live.
        tolerance_ns: by how much two timestamps may be wrong against each other.
    """

    nil_is_unknown: bool = False
    failed_cas_compares: bool = False
    keyed: bool | None = None
    initial: Any = UNSET
    model: str = ""
    needs_real_time: bool = True
    is_export: bool = False
    renames: Renames = NO_RENAMES
    has_ttl: bool = False
    tolerance_ns: int = 0


@dataclass(frozen=True, slots=True)
class Imported:
    """A history of another tool.

    Attributes:
        history: its events.
        format: name of the format.
        comparing: each failed cas saw another value (kingslayer.checkers.models.COMPARING_CAS_REGISTER).
        model: name of the model that the format implies; "" if it implies none.
        remarks: how the file was read, as sentences for a reader of the verdict.
        nil_reads: number of ok reads that say nothing, because they returned nil.
        gaps: why the history is no evidence for a valid verdict, as sentences.
        guess: what the reader had to guess about who is who, as a sentence. No anomaly may rest on it.
        doubt: returns an error if an open question about the file may explain an anomaly; else None. Its argument
            says whether questions about clocks and expiry count.
        ambiguity: asks about an ambiguous answer that was read as a success. Only a valid verdict may rest on that.
    """

    history: History
    format: str
    comparing: bool = False
    model: str = ""
    remarks: tuple[str, ...] = ()
    nil_reads: int = 0
    gaps: tuple[str, ...] = ()
    doubt: Callable[[bool], HistoryError | None] = field(default=lambda _: None, compare=False)
    ambiguity: HistoryError | None = field(default=None, compare=False)
    guess: str = ""


def interpret(records: Records, reading: Interpretation, name: str) -> Imported:
    """Return the History that the events of a file describe.

    Args:
        records: the events.
        reading: their meaning.
        name: the name of the format.

    Raises:
        HistoryError: there is no event, or the file contradicts itself.
    """
    if not len(records):
        raise HistoryError(f"{records.path}: no operation was found when reading the file as {name}", HINT)

    remarks: list[str] = []
    order, place = ordered(records, remarks)
    refuse_other_times(records, order)
    remarks += ignored(records, partial(grants.is_read, model=reading.model))
    if reading.model in grants.OPERATIONS:
        grants.name_operations(records, reading.model)

    if has_only_completions(records):
        order, invoked, completed = add_invocations(records, place, reading.needs_real_time, remarks)
    else:
        invoked, completed = _paired(records, place)
        refuse_contradiction(records, place, invoked, completed)
        _refuse_changed_keys(records, invoked, completed)

    keys, ambiguity = _take_outcomes_and_keys(records, invoked, completed, reading, remarks)
    if ambiguity:
        remarks.append(f"{ambiguity.message}. Such answers were read as successes; {ambiguity.hint}")
    _lengthen_reads(records)
    _complete(records, invoked, completed)
    doubt = _take_grants(records, invoked, completed, keys, reading, remarks)
    take_marks(records, invoked, completed, reading.model)

    is_of_knossos = reading.nil_is_unknown and not records.has_spans and np.all(records.key[invoked] == ABSENT)
    nil_reads = _forget_nil_reads(records, invoked, completed, remarks) if is_of_knossos else 0
    if reading.failed_cas_compares:
        kept = _is_evidence(records, invoked, completed)
        invoked = invoked[kept]
        completed = completed[kept]
        keys = keys[kept]
    _refuse_malformed_cas(records, invoked)

    if reading.tolerance_ns:
        order = widen(records, order, reading.tolerance_ns)
    if reading.initial is not UNSET:
        count = len(records)
        invoked, completed, keys = begin_with(reading.initial, reading.model, records, invoked, completed, keys)
        order = np.append(np.arange(count, len(records)), order)
    history = _history(records, order, invoked, completed, keys)
    comparing = reading.failed_cas_compares
    return Imported(history, name, comparing, "", tuple(remarks), nil_reads, (), doubt, ambiguity)


def _take_outcomes_and_keys(
    records: Records, invoked: Rows, completed: Rows, reading: Interpretation, remarks: list[str]
) -> tuple[NDArray[np.int32], HistoryError | None]:
    """Correct the outcomes by the answers. Return the key of each operation, and `Imported.ambiguity`."""

    def answers() -> HistoryError | None:
        question = (
            None if reading.is_export else take_answers(records, invoked, completed, reading.renames, reading.model)
        )
        if question and reading.model in grants.OPERATIONS:
            # In the models of holds, a refusal that is misread as a grant would count as evidence.
            raise question
        return question

    keyed = _keyed(records, invoked, completed, reading)
    are_tasks = reading.model == "task-claim"
    if are_tasks and not keyed:
        grants.take_tasks(records, invoked, completed)
    elif not are_tasks:
        refuse_other_values(records, invoked, completed)
    ambiguity = answers()
    values_with_keys = records.value.copy()
    keys = take_keys(records, invoked, completed, keyed, remarks)
    if np.any(values_with_keys != records.value):  # the answers were [key answer]
        ambiguity = answers() or ambiguity
    if not (are_tasks and np.any(keys != NULL)):
        refuse_other_keys(records, invoked, completed, keys)
    return keys, ambiguity


def _take_grants(
    records: Records,
    invoked: Rows,
    completed: Rows,
    keys: NDArray[np.int32],
    reading: Interpretation,
    remarks: list[str],
) -> Callable[[bool], HistoryError | None]:
    """Read tokens, terms and times to live, and return `Imported.doubt`."""
    if reading.model not in grants.OPERATIONS and {"acquire", "lock"}.isdisjoint(records.fs) and not records.has_spans:
        return lambda _: None

    model = reading.model
    original_values = records.value.copy()
    is_one_lock = model.endswith(("mutex", "lock")) and np.all(keys == NULL)
    name_doubt = lock_name_doubt(records, invoked, completed, model) if is_one_lock else None
    if model not in grants.OPERATIONS:
        take_tokens(records, invoked, completed, model)
    elif name_doubt:  # with all locks as one, a release would also hide anomalies
        raise name_doubt
    else:
        grants.refuse_missing_keys(records, invoked, keys)
        remarks += grants.take_details(records, invoked, completed, model)

    as_written = replace(records, value=original_values, f=records.f.copy())
    doubts = partial(grants.field_doubts, as_written, invoked, completed, model, reading.has_ttl)
    return lambda of_time: name_doubt or next(doubts(of_time), None)


def _keyed(records: Records, invoked: Rows, completed: Rows, reading: Interpretation) -> bool | None:
    """Return whether values are [key value]; None if their shape must decide.

    As in elle-cli, a set's elements may be pairs. So a set has no keys if its reads return neither pairs nor null.
    """
    if reading.keyed is None and reading.model in ("set-full", "set-final", "g-set", "broadcast"):
        answers = records.value[completed[records.are_ok(completed) & records.named(invoked, "read")]]
        if len(answers) and np.all((records.values.first[answers] == ABSENT) & (answers != NULL)):
            return False
    return reading.keyed


def _paired(records: Records, rank: Rows) -> tuple[Rows, Rows]:
    """Return the rows of all invocations of clients, and of their completions (NEVER if there is none).

    Raises:
        HistoryError: a completion has no invocation, or a process has two open operations.
    """
    clients = np.flatnonzero(records.process >= 0)
    rows = clients[np.lexsort((rank[clients], records.process[clients]))]
    process = records.process[rows]
    is_call = records.type[rows] == INVOKE

    # Compare each event with its neighbours in the same process.
    has_next = np.append(process[1:] == process[:-1], False)
    has_previous = np.append(False, has_next)[: len(rows)]
    next_is_completion = np.append(is_call[1:], True) == False  # noqa: E712
    answered = is_call & has_next & next_is_completion
    follows_call = np.append(False, answered)[: len(rows)]
    has_same_f = np.append(False, records.f[rows][1:] == records.f[rows][:-1])[: len(rows)]
    # An invocation must not follow another invocation. A completion must follow an invocation with the same f.
    is_unpaired = np.where(is_call, has_previous & np.append(False, is_call)[: len(rows)], ~(follows_call & has_same_f))
    if np.any(is_unpaired):
        _refuse_pair(records, rows, rows[is_unpaired], is_call)

    calls = np.flatnonzero(is_call)
    completed = np.where(answered[calls], rows[np.minimum(calls + 1, len(rows) - 1)], NEVER)
    return rows[calls], completed


def _refuse_changed_keys(records: Records, invoked: Rows, completed: Rows) -> None:
    """Raise HistoryError if a success has another key than its call. That field then holds an answer.

    A claim or a submit may name a queue, and get a task.
    """
    may_get_task = records.named(invoked, "claim", "submit")
    asked = records.key[invoked]
    answered = records.key[completed]
    for at in np.flatnonzero(records.are_ok(completed) & (asked > NULL) & (answered > NULL) & (asked != answered)):
        key = str(records.values.items[asked[at]])
        other = str(records.values.items[answered[at]])
        is_task = may_get_task[at] and not meaning(other)
        if key != other and not is_task:
            raise records.place(completed[at]).error(
                f"this completion has the key {cut(other)}, but its invocation has the key {cut(key)}",
                "if that field holds the answer, give the key a field of its own, `key`, in each invocation",
            )


def _refuse_pair(records: Records, rows: Rows, wrong: Rows, is_call: NDArray[np.bool_]) -> None:
    """Raise an error for the first line with an event that does not pair."""
    row = int(wrong.min())
    process = records.clients.get(number := int(records.process[row]), number)
    f = records.fs[records.f[row]]
    if records.type[row] != INVOKE:
        reason = (
            f"process {process} completes {f} with {_TYPES[records.type[row]]}, but there is no matching invocation"
        )
        raise records.place(row).error(reason, "is the beginning of the file missing?")
    open_row = int(rows[np.flatnonzero(rows == row)[0] - 1])
    reason = (
        f"process {process} invokes {f} before its previous operation, in line {records.line(open_row)}, has completed"
    )
    of_threads = "give each thread of this client a name of its own"
    raise records.place(row).error(
        reason, of_threads if records.clients else "was the file edited, or joined from two runs?"
    )


def _lengthen_reads(records: Records) -> None:
    """Give each read [r key] of a transaction the value null, as Elle does."""
    rows = np.flatnonzero(records.named(np.arange(len(records)), "txn"))
    items = records.values.items
    numbers = sorted({*records.value[rows].tolist()})
    short = [number for number in numbers if type(items[number]) is list and any(map(_is_short_read, items[number]))]
    if short:
        whole = [[[*part, None] if _is_short_read(part) else part for part in items[number]] for number in short]
        renumbered = np.arange(len(items), dtype=np.int32)
        renumbered[short] = records.values.add(whole)
        records.value[rows] = renumbered[records.value[rows]]


def _is_short_read(part: Any) -> bool:
    return type(part) is list and len(part) == 2 and part[0] in _READS


def _complete(records: Records, invoked: Rows, completed: Rows) -> None:
    """Give each ok write and cas the value of its completion, if its invocation has none.

    Where both have a value and they differ, the completions are mostly acknowledgements, such as "OK", a version or the
    old value. But in Knossos, completions say what was written. So the completions win if some ok read shows a value
    that only completions have, and no read shows a value that only invocations have. An ok cas that was invoked with
    [old new] always keeps that value.
    """
    is_ok = records.are_ok(completed)
    is_cas = records.named(invoked, "cas")
    argument = records.value[invoked]
    answer = np.where(is_ok, records.value[completed], NULL)
    is_write = records.named(invoked, "write") | (is_cas & (records.values.first[answer] != ABSENT))
    differs = (
        is_write & (answer != NULL) & (answer != argument) & ~(is_cas & (records.values.first[argument] != ABSENT))
    )
    if not np.any(differs):
        return

    new_by_call, new_by_answer = (np.where(is_cas, records.values.second[part], part) for part in (argument, answer))
    undisputed = np.append(new_by_call[~differs & (is_cas | is_write)], NULL)
    read_values = answer[records.named(invoked, "read")]
    confirms_call = np.isin(
        new_by_call[differs], np.setdiff1d(read_values, np.append(undisputed, new_by_answer[differs]))
    )
    confirms_answer = np.isin(
        new_by_answer[differs], np.setdiff1d(read_values, np.append(undisputed, new_by_call[differs]))
    )
    if np.any(confirms_call) or not np.any(confirms_answer):
        differs &= argument == NULL
    records.value[invoked[differs]] = answer[differs]


def _forget_nil_reads(records: Records, invoked: Rows, completed: Rows, remarks: list[str]) -> int:
    """Turn ok reads of nil into reads of unknown outcome, and return their number."""
    ok = records.are_ok(completed)
    nil = ok & records.named(invoked, "read") & (records.value[completed] == NULL)
    count = int(np.count_nonzero(nil))
    if count:
        records.type[completed[nil]] = INFO
        (error,) = records.values.add([UNKNOWN_READ])
        records.error[completed[nil]] = error
    count += _forget_nil_parts(records, completed[ok & records.named(invoked, "txn")])
    if count:
        what = "1 read of nil was" if count == 1 else f"{count} reads of nil were"
        remarks.append(f"{what} ignored, as in Jepsen; --nil-is-a-value takes nil for the value that was read")
    return count


def _forget_nil_parts(records: Records, rows: Rows) -> int:
    """Leave out the reads of nil in transactions, such as ["r", "x", null], and return their number."""
    count = 0
    for number in sorted({*records.value[rows].tolist()}):
        parts = records.values.items[number]
        kept = [part for part in parts if not _reads_nil(part)] if isinstance(parts, list) else parts
        if kept != parts:
            rows_with_value = rows[records.value[rows] == number]
            count += len(rows_with_value) * (len(parts) - len(kept))
            records.value[rows_with_value] = records.values.add([kept])[0]
    return count


def _reads_nil(part: Any) -> bool:
    return isinstance(part, list) and len(part) == 3 and part[2] is None and part[0] in _READS


def _is_evidence(records: Records, invoked: Rows, completed: Rows) -> NDArray[np.bool_]:
    """Return a mask that drops each failed cas whose record shows a cause other than a failed comparison."""
    failed = (completed != NEVER) & (records.type[completed] == FAIL) & records.named(invoked, "cas")
    compared = (records.value[completed] == records.value[invoked]) & (records.error[completed] == ABSENT)
    kept: NDArray[np.bool_] = ~failed | compared | (records.observed[completed] != ABSENT)
    return kept


def _refuse_malformed_cas(records: Records, invoked: Rows) -> None:
    """Raise an error for the first cas without [old new]."""
    cas = invoked[records.named(invoked, "cas")]
    wrong = cas[records.values.first[records.value[cas]] == ABSENT]
    if len(wrong):
        row = int(wrong.min())
        value = records.values.items[records.value[row]]
        raise records.place(row).error(f"the value of a cas is {value!r}, but must have the form [old new]")


def _history(records: Records, order: Rows, invoked: Rows, completed: Rows, keys: NDArray[np.int32]) -> History:
    """Return a History of these operations and of all events of other processes."""
    is_kept = records.process < 0
    is_kept[invoked] = True
    is_kept[completed[completed != NEVER]] = True
    rows = order[is_kept[order]]
    place = np.full(len(records) + 1, NEVER, np.int64)  # the last place is for NEVER
    place[rows] = np.arange(len(rows))

    by_call = np.argsort(place[invoked])
    invoked = invoked[by_call]
    completed = completed[by_call]
    keys = keys[by_call]

    key_of = np.full(len(records), NULL, np.int32)
    key_of[invoked] = keys
    answered = completed != NEVER
    key_of[completed[answered]] = keys[answered]
    keyed_non_client_rows = np.flatnonzero((records.process < 0) & (records.key != ABSENT))
    key_of[keyed_non_client_rows] = records.key[keyed_non_client_rows]

    events = RecordedEvents(records, rows, key_of)
    timing = None if events.timed else UNTIMED
    return History(
        events, records.path, _columns(records, place, invoked, completed, keys), timing, records.clients
    ).upgraded()


def _columns(records: Records, place: Rows, invoked: Rows, completed: Rows, keys: NDArray[np.int32]) -> Columns:
    """Return the operations as a history's columns. `place` maps each row of `records` to its event's position."""
    f_codes, f = _in_order(records.f[invoked])
    key_numbers, key = _in_order(keys)
    answered = completed != NEVER
    value = records.value[invoked]
    values = records.values

    def number() -> Numbers:
        return Numbers(
            value=value,
            result=np.where(answered, records.value[completed], ABSENT).astype(np.int32),
            observed=np.where(answered, records.observed[completed], ABSENT).astype(np.int32),
            old=values.first[value],
            new=values.second[value],
            values=values.items,
        )

    return Columns(
        invoke=place[invoked],
        complete=place[completed],
        outcome=np.where(answered, records.type[completed], INFO).astype(np.int8),
        process=np.where(invoked < len(records) - records.initial, records.process[invoked], INITIAL),
        f=f.astype(np.int16),
        key=key.astype(np.int32),
        fs=tuple(records.fs[code] for code in f_codes.tolist()),
        keys=[values.items[code] for code in key_numbers.tolist()],
        number=number,
    )


def _in_order(codes: NDArray[Any]) -> tuple[NDArray[Any], Rows]:
    """Return the distinct codes in order of appearance, and for each code its place among them."""
    different, first, place = np.unique(codes, return_index=True, return_inverse=True)
    by_first = np.argsort(first)
    rank = np.empty(len(different), np.int64)
    rank[by_first] = np.arange(len(different))
    return different[by_first], rank[place]


class RecordedEvents(LazyEvents):
    """The events of another tool, each created on access.

    Args:
        rows: the records that are events of the history, in order.
        key_of: int32[n], the key of each record, as a number of `records.values`.

    Attributes:
        timed: whether the file has times.
    """

    def __init__(self, records: Records, rows: Rows, key_of: NDArray[np.int32]) -> None:
        super().__init__(len(rows), np.flatnonzero(records.process[rows] < 0))
        self._records = records
        self._rows = rows
        self._key_of = key_of
        self._nearby: tuple[int, list[Op]] = (-1, [])
        number = records.number[rows]
        self._numbered = bool(np.all(number != MISSING)) and bool(np.all(np.diff(number) > 0))
        self._has_nodes = NODE in records.fields or not records.fields
        self.timed = records.are_timed()

    def decode(self, at: int) -> Op:
        """Return one event. Events are decoded in small blocks, and the last block is cached."""
        block_start = at - at % _DECODED_NEARBY
        if block_start != self._nearby[0]:
            self._nearby = block_start, [*self._decoded(block_start, block_start + _DECODED_NEARBY)]
        return self._nearby[1][at - block_start]

    def decode_all(self) -> Iterator[Op]:
        """Yield all events, in order."""
        begins = range(0, len(self), _DECODED_AT_ONCE)
        return chain.from_iterable(self._decoded(begin, begin + _DECODED_AT_ONCE) for begin in begins)

    def _decoded(self, begin: int, end: int) -> Iterator[Op]:
        """Return the events from `begin` up to `end`. `map` gets one column for each field of Op."""
        records = self._records
        rows = self._rows[begin:end]
        value_of = records.values.items.__getitem__
        fs = [*records.fs, ""]
        places = range(begin - records.initial, begin - records.initial + len(rows))  # initial values come first
        processes = [
            process if process >= 0 else _other_process(records.names[-1 - process])
            for process in records.process[rows].tolist()
        ]
        initial_count = min(max(-places.start, 0), len(rows))
        return map(
            Op,
            records.number[rows].tolist() if self._numbered else places,
            records.time[rows].tolist() if self.timed else [max(place, 0) * APART_NS for place in places],
            chain([INITIAL] * initial_count, processes[initial_count:]),
            map(_TYPES.__getitem__, records.type[rows].tolist()),
            map(fs.__getitem__, records.f[rows].tolist()),
            chain([None] * initial_count, map(records.node, rows[initial_count:].tolist()))
            if self._has_nodes
            else repeat(None),
            map(value_of, self._key_of[rows].tolist()),
            map(value_of, records.value[rows].tolist()),
            [UNSET if number == ABSENT else value_of(number) for number in records.observed[rows].tolist()],
            [None if number == ABSENT else str(value_of(number)) for number in records.error[rows].tolist()],
        )


def _other_process(process: str) -> str:
    """Return the name of a process that is no client. Another tool's nemesis must not be taken for kingslayer's."""
    return FOREIGN_NEMESIS if process == NEMESIS else process
