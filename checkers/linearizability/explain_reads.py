"""The kind of an anomaly of an object that is read as a whole: a string, a list or several registers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from kingslayer.checkers.linearizability.culprit import wrong_read
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.operations import Interval, Operations
from kingslayer.checkers.models import Model, ModelOp
from kingslayer.history.history import NEVER_COMPLETES


class _Words(NamedTuple):
    """What is particular to a model.

    Attributes:
        read: the name of the operation that reads.
        shows: tells whether a read shows what another operation wrote.
        never: the kind of a read that nothing can have caused. None: a part of it may be right.
        lost: the kind of a write that no read shows.
        order: the kind of a read that shows all writes, but not in their order. None: writes have no order there.
    """

    read: str
    shows: Callable[[ModelOp, ModelOp], bool]
    never: str | None
    lost: str
    order: str | None = None


def _string_shows(read: ModelOp, write: ModelOp) -> bool:
    """Return whether a read string begins with the value of a put, or contains the value of an append."""
    text: str = read.value
    return text.startswith(write.value) if write.f == "put" else write.value in text


def _list_shows(read: ModelOp, write: ModelOp) -> bool:
    # The first item of a frozen list is a tag, not an element.
    return write.value in read.value[1:]


def _registers_show(read: ModelOp, write: ModelOp) -> bool:
    return any(element in read.value for element in write.value)


_MODELS: Final = {
    "kv": _Words("get", _string_shows, "value never written", "lost update", "inconsistent order"),
    "append": _Words("read", _list_shows, "element never appended", "lost append", "inconsistent order"),
    "multi-register": _Words("read", _registers_show, None, "lost update"),
}


def explain_read(
    model: Model, witness: Sequence[Interval], ops: Operations, budget: SearchBudget
) -> tuple[str, Interval] | None:
    """Return the kind of an anomaly and the read that is wrong, or None if it is not a read that lacks a write.

    Args:
        witness: operations that prove the anomaly.
        ops: all operations on the object.
        budget: for the search for the one that is wrong.
    """
    words = _MODELS.get(model.name)
    reads = [item for item in witness if words and item.op.f == words.read]
    if words is None or not reads:
        return None
    if len(witness) == 1:
        return (words.never, reads[0]) if words.never else None

    stale = wrong_read(model, witness, reads, ops, budget)
    if stale:
        writes = [item.op for item in witness if item not in reads and item.complete < stale.invoke]
        shows_all = len(writes) == len(set(writes)) > 0 and all(words.shows(stale.op, write) for write in writes)
        return (words.order if words.order and shows_all else "stale read"), stale

    # No single read explains the anomaly, so blame the last one.
    wrong = max(reads, key=lambda item: item.invoke)
    ended_before = [item for item in witness if item.complete < wrong.invoke]
    missing_writes = [item for item in ended_before if item not in reads and not words.shows(wrong.op, item.op)]
    if not missing_writes:
        has_only_earlier_reads = len(ended_before) == len(witness) - 1 == len(reads) - 1
        return ("stale read", wrong) if has_only_earlier_reads else None

    # The write counts as lost only if no read ever shows it, and at least two reads came after it.
    write = max(missing_writes, key=lambda item: item.complete)
    if any(kind.f == words.read and words.shows(kind, write.op) for kind in ops.kinds):
        return "stale read", wrong
    later_reads = ops.where(lambda op: op.f == words.read)
    later_reads = later_reads[(ops.invoke[later_reads] > write.complete) & (ops.ret[later_reads] != NEVER_COMPLETES)]
    return words.lost if len(later_reads) > 1 else "stale read", wrong
