"""Registers: reads the operations from a history's columns, and decides the keys whose written values are distinct.

The method and the reasons why it is sound are in checkers/_kernels/unique_register.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Any, Final, NamedTuple

import numpy as np
from msgspec import UNSET
from numpy.typing import NDArray

from kingslayer.checkers._kernels import register_columns, unique_register
from kingslayer.checkers._kernels.register_columns import CAS, NEVER, WRITE
from kingslayer.checkers._kernels.unique_register import INELIGIBLE, INVALID, VALID
from kingslayer.checkers.linearizability.operations import Operations, naming
from kingslayer.checkers.linearizability.shrink import shrink
from kingslayer.checkers.models import Model, ModelOp
from kingslayer.checkers.models.register import FAILED_CAS, interpret_comparing_register, interpret_register
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import freeze
from kingslayer.platforms import cpu_count

ENGINE: Final = "unique values"
_KINDS: Final = {"read": register_columns.READ, "write": WRITE, "cas": CAS}
_ALONE_BELOW: Final = 100_000  # operations; with fewer, a second thread costs more than it saves
_AT_ONCE: Final = 4096  # try all subsets of a proof in one call if subsets times operations is at most this

Ids = NDArray[np.int32]


class RegisterOps(NamedTuple):
    """Operations on registers, one key after the other, each in the order of the invocations.

    Attributes:
        offsets: int64[keys + 1], where the operations on each key begin.
        row: rows in History.columns.
        kind, value, old: what each operation says; see checkers/_kernels/register_columns.py.
        invoke, ret: rows of events. `ret` is NEVER for an unknown outcome.
    """

    offsets: NDArray[np.int64]
    row: Ids
    kind: NDArray[np.int8]
    value: Ids
    old: Ids
    invoke: Ids
    ret: Ids

    def of_key(self, key: int) -> RegisterOps:
        """Return the operations on one key."""
        return self.pick(slice(int(self.offsets[key]), int(self.offsets[key + 1])))

    def of_keys(self, keys: Sequence[int]) -> RegisterOps:
        """Return the operations on some keys, which are in ascending order."""
        sizes = np.diff(self.offsets)
        wanted = np.zeros(len(sizes), bool)
        wanted[keys] = True
        return self.pick(np.repeat(wanted, sizes))._replace(offsets=np.append(0, np.cumsum(sizes[wanted])))

    def pick(self, at: Any) -> RegisterOps:
        """Return some operations, as those on one key: a slice, a mask, or places in ascending order."""
        row, *columns = (column[at] for column in self[1:])  # all fields but `offsets`
        return RegisterOps(np.array([0, len(row)]), row, *columns)


@dataclass(frozen=True)
class Decision:
    """The verdict on each key.

    Attributes:
        ops: the operations on all keys.
        codes: for each key VALID, INVALID, or INELIGIBLE for the method.
        proofs: int32[keys, 4], rows of events that prove an INVALID key. -1 fills up.
    """

    ops: RegisterOps
    codes: NDArray[np.int8]
    proofs: Ids

    def keys(self, code: int) -> list[int]:
        """Return the numbers of the keys with a code. Keys without any evidence are left out."""
        numbers: list[int] = np.flatnonzero((self.codes == code) & self._has_operations).tolist()
        return numbers

    @cached_property
    def _has_operations(self) -> NDArray[np.bool_]:
        return np.diff(self.ops.offsets) > 0


def is_register(model: Model) -> bool:
    """Return whether `decide` knows a model."""
    return model.interpret in (interpret_register, interpret_comparing_register)


def decide(history: History, model: Model) -> Decision:
    """Decide every key whose written values are distinct.

    Raises:
        HistoryError: the value of a cas is not [old, new].
    """
    columns = history.columns
    kind_of_f = np.array([_KINDS[f] for f in columns.fs], np.int8)
    malformed_row, arrays = register_columns.read(columns, kind_of_f, model.interpret is interpret_comparing_register)
    if malformed_row >= 0:
        # Let the model raise the error that describes the value.
        with naming(history):
            model.interpret(history.invocation(malformed_row), history.completion(malformed_row))
        raise AssertionError("the compiled register checker rejected a value that the Python model accepts")
    ops = RegisterOps(*arrays)
    threads = 1 if len(ops.row) < _ALONE_BELOW else max(1, min(len(columns.keys), cpu_count()))
    codes, proofs = _decide(ops, len(columns.values), threads)
    return Decision(ops, codes, proofs)


def _decide(ops: RegisterOps, value_count: int, threads: int = 1) -> tuple[NDArray[np.int8], Ids]:
    """Run the kernel on all columns but `row`. Return the code and the proof of each key."""
    codes, proofs = unique_register.decide((ops.offsets, *ops[2:]), value_count, threads)
    return codes, proofs


def witness(decision: Decision, key: int) -> list[int]:
    """Return a smallest set of operations that proves an INVALID key.

    The kernel names the events of at most four operations that are a proof. The writers of their values may take the
    place of some of them. So the search looks for a smallest set among all of these operations. If there are not too
    many of them, it tries all subsets in one call.

    Args:
        decision: the results for all keys.
        key: the number of the key.

    Returns:
        Rows in History.columns, in the order of the invocations.
    """
    ops = decision.ops.of_key(key)
    events = decision.proofs[key]
    events = events[events >= 0]
    proof = np.flatnonzero(_is_any(ops.invoke, events) | _is_any(ops.ret, events)).tolist()
    if ops.kind[proof[0]] == register_columns.REFUTED:  # it contradicts itself, whatever else happened
        return [int(row) for row in ops.row[proof]]

    writer_of = _writers(ops)
    candidates = {*proof, *(int(writer_of[value]) for value in ops.value[proof])} - {-1}
    # Replace each write of unknown outcome with the first operation that observed it.
    candidates |= {_first_observer(ops, place) for place in candidates if ops.ret[place] == NEVER}
    candidates -= {place for place in candidates if place < 0 or ops.ret[place] == NEVER}

    chosen = sorted(_with_sources(ops, candidates, writer_of))
    small = _compact(ops.pick(np.array(chosen)))
    written = (small.kind == WRITE) | (small.kind == CAS)
    is_candidate = np.array([place in candidates for place in chosen])
    reads = np.flatnonzero(is_candidate & ~written)
    writes = np.flatnonzero(is_candidate & written)
    members = [*reads.tolist(), *writes.tolist()]

    size_of_all_subsets = len(small.row) << len(members)
    if size_of_all_subsets <= _AT_ONCE:
        subsets = _subsets(len(members))
        proving = _proving(small, written, members, subsets)
        smallest_proving_subset = subsets[int(proving.argmax())]
        kept = [members[at] for at in np.flatnonzero(smallest_proving_subset).tolist()]
    else:

        def proves(kept: Sequence[int]) -> bool:
            return bool(_proving(small, written, kept, np.ones((1, len(kept)), bool))[0])

        kept = shrink(members, proves, lambda: False)
    rows: list[int] = small.row[sorted(kept)].tolist()
    return rows


@cache
def _subsets(members: int) -> NDArray[np.bool_]:
    """Return every subset of some members, a row for each. Small ones come first, then those of later members."""
    numbers = np.arange(1 << members)[::-1, np.newaxis]
    masks: NDArray[np.bool_] = (numbers >> np.arange(members)) % 2 == 1
    smallest_first: NDArray[np.bool_] = masks[np.argsort(masks.sum(axis=1), kind="stable")]
    return smallest_first


def _proving(
    ops: RegisterOps, written: NDArray[np.bool_], members: Sequence[int], subsets: NDArray[np.bool_]
) -> NDArray[np.bool_]:
    """Return which subsets of some operations prove an anomaly.

    Args:
        ops: on one key.
        written: which of them write a value. If they are not in a subset, their outcome counts as unknown.
        members: the places of the operations that the subsets are about.
        subsets: bool[subsets, members].
    """
    certain = np.zeros((len(subsets), len(ops.row)), bool)
    certain[:, members] = subsets
    subset, at = np.nonzero(certain | written)
    picked = ops.pick(at)
    weaker = picked._replace(  # each subset is a key of its own
        offsets=np.searchsorted(subset, np.arange(len(subsets) + 1)),
        ret=np.where(certain[subset, at], picked.ret, np.int32(NEVER)),
    )
    value_count = 1 + max(int(ops.value.max()), int(ops.old.max()))
    codes, _ = _decide(weaker, value_count)
    proving: NDArray[np.bool_] = codes == INVALID
    return proving


def _is_any(column: Ids, few: Ids) -> NDArray[np.bool_]:
    """Return which numbers of a column are among a few others. One comparison for each is faster than np.isin."""
    found = np.zeros(len(column), bool)
    for number in few.tolist():
        found |= column == number
    return found


def _among(ids: Ids, some: Ids) -> NDArray[np.bool_]:
    """Return which ids are among some others. A table is faster than the sorting of np.isin."""
    wanted = np.zeros(1 + int(max(ids.max(initial=0), some.max(initial=0))), bool)
    wanted[some[some >= 0]] = True
    return wanted[ids] & (ids >= 0)


def _writers(ops: RegisterOps) -> NDArray[np.intp]:
    """Return for each value the place of the operation that writes it, or -1."""
    writes = np.flatnonzero((ops.kind == WRITE) | (ops.kind == CAS))
    places = np.full(1 + int(max(ops.value.max(), ops.old.max())), -1, np.intp)
    places[ops.value[writes]] = writes
    return places


def _first_observer(ops: RegisterOps, place: int) -> int:
    """Return the first operation to return that shows that a write or cas of unknown outcome happened; -1 if none does.

    If its value was only replaced by other operations of unknown outcome, those must have been observed.
    """
    visited = {-1}  # so that the loop ends when there is no observer, as it does on a cycle
    while place not in visited and ops.ret[place] == NEVER:
        visited.add(place)
        value = ops.value[place]
        observers = np.flatnonzero(((ops.kind == register_columns.READ) & (ops.value == value)) | (ops.old == value))
        place = int(observers[np.argmin(ops.ret[observers])]) if len(observers) else -1
    return -1 if place in visited else place


def _with_sources(ops: RegisterOps, places: Iterable[int], writer_of: NDArray[np.intp]) -> set[int]:
    """Return some operations, the writers of their values, the writers of what these replaced, and so on."""
    closure = set(places)
    for value in [*ops.value[sorted(closure)].tolist(), *ops.old[sorted(closure)].tolist()]:
        place = int(writer_of[value]) if value >= 0 else -1
        while place >= 0 and place not in closure:
            closure.add(place)
            place = int(writer_of[ops.old[place]]) if ops.kind[place] == CAS else -1
    return closure


def _compact(ops: RegisterOps) -> RegisterOps:
    """Number the values anew, from 0 for the initial one. The kernel needs room for each number up to the last."""
    numbers = np.unique(np.concatenate(([0], ops.value, ops.old[ops.old >= 0])))
    old = np.where(ops.old >= 0, np.searchsorted(numbers, ops.old), -1).astype(np.int32)
    return ops._replace(value=np.searchsorted(numbers, ops.value).astype(np.int32), old=old)


def touching(history: History, decision: Decision, key: int, rows: Sequence[int]) -> Operations:
    """Return the operations on a key that read or write the values of `rows`, or values that a cas turned into them.

    Args:
        decision: the results for all keys.
        key: the number of the key.
        rows: operations, as rows in History.columns.
    """
    ops = decision.ops.of_key(key)
    chosen = sorted(_with_sources(ops, np.searchsorted(ops.row, rows).tolist(), _writers(ops)))
    values = np.concatenate((ops.value[chosen], ops.old[chosen]))
    return operations(history, ops.pick(_among(ops.value, values) | _among(ops.old, values)))


def operations(history: History, ops: RegisterOps) -> Operations:
    """Return the operations in the form that the general search needs.

    A failed cas that reports the value it observed becomes a read. So there are fewer different operations.
    """
    values = history.columns.values
    base = len(values) + 1
    kind, value, old = (column.astype(np.int64) for column in (ops.kind, ops.value, ops.old))
    # Pack (kind, value, old) into one integer, so that np.unique finds the distinct operations.
    codes, numbers = np.unique((kind * base + value) * base + old + 1, return_inverse=True)
    kinds = [_model_op(code // base // base, code // base % base, code % base - 1, values) for code in codes.tolist()]
    return Operations(
        kinds=kinds,
        kind=numbers.astype(np.int32),
        invoke=ops.invoke.astype(np.int64),
        ret=np.where(ops.ret == NEVER, NEVER_COMPLETES, ops.ret.astype(np.int64)),
        row=ops.row.astype(np.int64),
        offsets=ops.offsets.astype(np.int64),
    )


def _model_op(kind: int, value: int, old: int, values: Sequence[Any]) -> ModelOp:
    """Convert an operation from the kernel's codes to the model's form."""
    frozen = freeze(values[value])
    if kind == CAS:
        return ModelOp("cas", (freeze(values[old]), frozen))
    if kind == register_columns.NOT:
        return ModelOp(FAILED_CAS, (frozen, UNSET))
    if kind == register_columns.REFUTED:
        return ModelOp(FAILED_CAS, (frozen, frozen))
    return ModelOp("write" if kind == WRITE else "read", frozen)


__all__ = [
    "ENGINE", "INELIGIBLE", "INVALID", "VALID", "Decision", "RegisterOps", "decide", "is_register", "operations",
    "touching", "witness",
]  # fmt: skip
