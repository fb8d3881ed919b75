"""The kind of a register's anomaly, and a sentence that explains it.

Each kind is a pattern of a minimal witness. The sentence of a pattern is true because of the order of events alone.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final, NamedTuple

import numpy as np
from msgspec import UNSET

from kingslayer.checkers.linearizability.culprit import culprit
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.old_value import LOST, STALE, UNDONE, kind_of_old_value
from kingslayer.checkers.linearizability.operations import Interval, Operations, Places
from kingslayer.checkers.models import Model
from kingslayer.checkers.models.register import FAILED_CAS, INITIAL_VALUE, observed, written
from kingslayer.checkers.words import did, moments, no_order, show, values_of
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import INITIAL, Op, thaw
from kingslayer.history.verdict import Blame
from kingslayer.text.long_values import Excerpts

_MAX_NAMED: Final = 5  # of many equal reads


class Explanation(NamedTuple):
    """An anomaly in words.

    Attributes:
        summary: a sentence that is true of the witness.
        named: rows of the invocations of other operations that the sentence names. What became of them does not matter.
        is_list: whether the sentence only lists the operations.
        blame: the wrong operation, if the kind says which one it is.
    """

    kind: str
    summary: str
    named: Sequence[int] = ()
    is_list: bool = False
    blame: Blame | None = None


def explain_register(
    history: History, witness: Sequence[Interval], ops: Operations, model: Model, budget: SearchBudget
) -> Explanation | None:
    """Explain a minimal witness, or return None if it fits no pattern.

    Args:
        witness: the operations that prove it, on one key.
        ops: all operations on that key, or at least all that read or write a value of the witness.
        budget: for the search for the one operation that is to blame.
    """
    case = _Case(history, witness, ops, values_of(history.operation(item.row) for item in witness))
    explanation = _contradiction(case) or _unwritten(case) or _replaced_twice(case)
    if explanation:
        return explanation
    blamed = culprit(model, witness, ops, budget)
    return _returned_to_old(case, blamed) or _overwritten(case, blamed) or _fits_nowhere(case, blamed)


@dataclass(frozen=True, slots=True)
class _Case:
    """A witness, and words for its operations and their values."""

    history: History
    witness: Sequence[Interval]
    ops: Operations
    values: Excerpts

    def writers(self, value: Any) -> Places:
        """Return the places of the operations that wrote a value, or may have, in the order of their invocations."""
        return self.ops.where(lambda op: written(op) == value)

    def did(self, item: Interval) -> str:
        return did(self.history.operation(item.row), self.values)

    def text(self, value: Any) -> str:
        return show(thaw(value), self.values)

    def process(self, item: Interval) -> str:
        return f"process {self.history.events[item.invoke].process}"

    def began(self, item: Interval) -> Op:
        return self.history.events[item.invoke]

    def returned(self, item: Interval) -> Op:
        return self.history.events[item.complete]

    def blame(self, item: Interval, expected: Any = UNSET) -> Blame:
        """Return the Blame for an operation: the value that it saw, and the value that it should have seen."""
        got, newest = ("" if value is UNSET else self.text(value) for value in (observed(item.op), expected))
        return Blame(self.began(item).index, got, newest)

    def first(self, item: Interval, same: Sequence[int]) -> Interval:
        """Return the operation that was invoked at the first of the event rows `same`; `item` if there is none."""
        places = np.flatnonzero(np.isin(self.ops.invoke, same[:1]))
        return self.ops[int(places[0])] if len(places) else item

    def moments(self, *events: Op) -> list[str]:
        return moments(self.history, *events)


def _contradiction(case: _Case) -> Explanation | None:
    """Explain a cas that failed although it saw the value that it asked for."""
    if len(case.witness) != 1:
        return None
    (cas,) = case.witness
    # The value of a failed cas is (expected, observed).
    if cas.op.f != FAILED_CAS or cas.op.value[0] != cas.op.value[1]:
        return None
    (returned,) = case.moments(case.returned(cas))
    return Explanation("not linearizable", f"{case.did(cas)}{returned}, but then the cas must not fail")


def _unwritten(case: _Case) -> Explanation | None:
    """Explain an operation that saw a value that nothing can have written before."""
    if len(case.witness) != 1:
        return None
    (reader,) = case.witness
    value = observed(reader.op)
    if value is UNSET or value == INITIAL_VALUE:
        return None
    writers = [at for at in case.writers(value)[:2].tolist() if case.ops.row[at] != reader.row]
    blame = case.blame(reader)
    if not writers:
        (returned,) = case.moments(case.returned(reader))
        other = "other " if written(reader.op) == value else ""
        why = f"no {other}operation that writes {case.text(value)} succeeded or has an unknown outcome"
        return Explanation("value never written", f"{case.did(reader)}{returned}, but {why}", blame=blame)
    first_writer = case.ops[writers[0]]
    if first_writer.invoke < reader.complete:  # a cas, which cannot have found its old value
        (returned,) = case.moments(case.returned(reader))
        why = f"nothing can have written {case.text(value)} before"
        return Explanation(
            "value never written", f"{case.did(reader)}{returned}, but {why}", [first_writer.invoke], blame=blame
        )
    returned, began = case.moments(case.returned(reader), case.began(first_writer))
    why = f"the first operation that writes {case.text(value)}, by {case.process(first_writer)}, came only later{began}"
    return Explanation("future read", f"{case.did(reader)}{returned}, but {why}", [first_writer.invoke], blame=blame)


def _replaced_twice(case: _Case) -> Explanation | None:
    """Explain two cas that replaced the same value, although that value was written only once."""
    swaps = [item for item in case.witness if item.op.f == "cas"]
    if len(swaps) != 2 or any(old == new for old, new in (item.op.value for item in swaps)):
        return None
    first, second = sorted(swaps, key=lambda item: item.complete)
    old_value = first.op.value[0]
    if second.op.value[0] != old_value:
        return None

    witness_end = max(item.complete for item in case.witness)
    places = case.writers(old_value)
    writers = [case.ops[at] for at in places[case.ops.invoke[places] < witness_end][:2].tolist()]
    times_written = len(writers) + (old_value == INITIAL_VALUE)
    if any(item not in (*writers, *swaps) for item in case.witness) or times_written != 1:
        return None

    is_written = writers and case.began(writers[0]).process != INITIAL
    origin = f"written only once, by {case.process(writers[0])}" if is_written else "there only at the start"
    first_at, second_at = case.moments(case.returned(first), case.returned(second))
    both = f"{case.did(first)}{first_at} and {case.did(second)}{second_at}"
    summary = f"{both}, but {case.text(old_value)} was {origin}: one of the two updates is lost"
    return Explanation(LOST, summary, [item.invoke for item in writers], blame=case.blame(second))


def _returned_to_old(case: _Case, blamed: Interval | None) -> Explanation | None:
    """Explain an operation that saw a value after a newer value had been written or seen."""
    # The pattern has no overlaps: `before`, if any, has the old value, `middle` the new, and `after` the old again.
    chain = sorted(case.witness, key=lambda item: item.invoke)
    if len(chain) not in (2, 3) or any(earlier.complete > later.invoke for earlier, later in pairwise(chain)):
        return None
    before = chain[0] if len(chain) == 3 else None
    middle, after = chain[-2:]
    old_value = observed(after.op)
    new_value = _left(middle)
    if old_value is UNSET or new_value is UNSET or new_value == old_value:
        return None
    if (before is not None and _left(before) != old_value) or blamed not in (None, after):
        return None

    kind, proving_reads = _kind(case, blamed) if blamed else kind_of_old_value(case.history, middle, after)
    after = case.first(after, proving_reads)
    old = case.text(old_value)
    new = case.text(new_value)
    if proving_reads:
        why = f". No operation saw {new}, and {len(proving_reads)} later ones saw {old}: the update is lost"
    elif before is None:
        why = f", and nothing can have written {old} after that"
    elif written(middle.op) is UNSET:
        why = f". Before that, {case.did(before)}, so {new} is the newer value"
    else:
        why = f", which replaced {old}"
    return Explanation(
        kind, _after(case, middle, after) + why, proving_reads[:_MAX_NAMED], blame=case.blame(after, new_value)
    )


def _kind(case: _Case, blamed: Interval) -> tuple[str, list[int]]:
    """Return the kind of an anomaly for which one operation is to blame.

    The result has the form of `kind_of_old_value`, but its list of proving reads is always empty.
    """
    value = observed(blamed.op)
    ops = case.ops
    if blamed.op.f == "cas":
        return LOST, []
    others = ops.where(lambda op: value in (observed(op), written(op)))
    others = others[ops.row[others] != blamed.row]
    is_value_confirmed = value == INITIAL_VALUE or bool(np.any(ops.ret[others] != NEVER_COMPLETES))
    return STALE if is_value_confirmed else UNDONE, []


def _fits_nowhere(case: _Case, blamed: Interval | None) -> Explanation | None:
    """Explain a read of an old value that fits no simpler pattern, by listing the operations of the witness."""
    if blamed is None and any(item.op.f == FAILED_CAS for item in case.witness):
        return None  # a cas that failed may be what is wrong, and then no update is lost
    reads = [item for item in case.witness if observed(item.op) is not UNSET]
    reader = blamed or max(reads, key=lambda item: item.invoke, default=None)
    if reader is None:
        return None

    newer = [item for item in case.witness if item.complete < reader.invoke and _left(item) is not UNSET]
    if blamed:
        kind, proving_reads = _kind(case, blamed)
    elif newer:
        kind, proving_reads = kind_of_old_value(case.history, max(newer, key=lambda item: item.invoke), reader)
    else:
        return None

    ops = [case.history.operation(item.row) for item in sorted(case.witness, key=lambda item: item.complete)]
    wrong = case.history.operation(reader.row)
    named = [reader.invoke] if wrong.row not in {op.row for op in ops} else proving_reads[:_MAX_NAMED]
    return Explanation(kind, no_order(case.history, ops, wrong), named, is_list=True, blame=case.blame(reader))


def _left(item: Interval) -> Any:
    """Return the value that the register held right after an operation. UNSET if the operation does not tell."""
    value = written(item.op)
    return observed(item.op) if value is UNSET else value


def _after(case: _Case, middle: Interval, after: Interval) -> str:
    """Return a sentence that contrasts what `after` saw with what `middle` had done earlier."""
    returned, began = case.moments(case.returned(middle), case.began(after))
    earlier = "" if case.began(middle).process == INITIAL else f" earlier{returned}"
    return f"{case.did(after)}{began}, but {case.did(middle)}{earlier}"


def plain_stale_read(ops: Operations) -> list[Interval] | None:
    """Return a proof that a client saw an old value, in the simplest form: three operations, one after the other.

    An operation wrote a value, another one wrote or saw a newer value, and a third one saw the old value again. Nothing
    else can have written the old value in between. None: there is no such proof.

    Args:
        ops: the operations on one register.
    """
    items = [ops[at] for at in range(len(ops))]
    writers: dict[Any, list[Interval]] = {}
    for item in items:
        writers.setdefault(written(item.op), []).append(item)
    certain = [item for item in items if item.complete != NEVER_COMPLETES]
    by_completion = sorted((item for item in certain if _left(item) is not UNSET), key=lambda item: item.complete)

    newest: list[Interval] = []  # of those that returned: the last to begin, and the last one with another value
    place = 0
    for after in sorted(certain, key=lambda item: item.invoke):
        while place < len(by_completion) and by_completion[place].complete < after.invoke:
            newest = _latest_two([*newest, by_completion[place]])
            place += 1

        value = observed(after.op)
        if value is UNSET:
            continue
        origin = [item for item in writers.get(value, []) if item.invoke < after.complete and item.row != after.row]
        times_written = len(origin) + (value == INITIAL_VALUE)
        if times_written != 1 or any(item.complete == NEVER_COMPLETES for item in origin):
            continue
        middle = next((item for item in newest if _left(item) != value), None)
        if middle and middle.invoke > max((item.complete for item in origin), default=-1):
            return [*origin, middle, after]
    return None


def _latest_two(items: list[Interval]) -> list[Interval]:
    """Return the last operation to begin, and the last one to begin that left another value."""
    first, *others = sorted(items, key=lambda item: -item.invoke)
    return [first, *[item for item in others if _left(item) != _left(first)][:1]]


def _overwritten(case: _Case, blamed: Interval | None) -> Explanation | None:
    """Explain an operation that saw an old value, all of whose writers had returned before a newer value appeared.

    This is true whatever else happened, so the witness need not be minimal. Since `middle` began, nothing can have
    written the old value, and `middle` wrote or saw another one.
    """
    chain = sorted(case.witness, key=lambda item: item.invoke)
    if len(chain) < 3 or chain[-2].complete > chain[-1].invoke:
        return None
    middle, after = chain[-2:]
    old_value = observed(after.op)
    new_value = _left(middle)
    if old_value is UNSET or new_value is UNSET or new_value == old_value or blamed not in (None, after):
        return None

    old_writers = case.writers(old_value)
    old_writers = old_writers[
        (case.ops.invoke[old_writers] < after.complete) & (case.ops.row[old_writers] != after.row)
    ]
    if not len(old_writers) or case.ops.ret[old_writers].max() > middle.invoke:
        return None

    kind, proving_reads = _kind(case, after) if blamed else kind_of_old_value(case.history, middle, after)
    why = f"every operation that writes {case.text(old_value)} had finished before that"
    sentence = f"{_after(case, middle, after)}, and {why}"
    return Explanation(kind, sentence, proving_reads[:_MAX_NAMED], blame=case.blame(after, new_value))
