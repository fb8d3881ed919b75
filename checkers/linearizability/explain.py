"""The kind of an anomaly, and a sentence that explains it: who saw what, when, and why that cannot be."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import numpy as np

from kingslayer.checkers.linearizability.explain_reads import explain_read
from kingslayer.checkers.linearizability.explain_register import Explanation, explain_register
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.operations import Interval, Operations
from kingslayer.checkers.models import Model
from kingslayer.checkers.models.register import step_register
from kingslayer.checkers.words import no_order
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Blame

GENERAL: Final = "not linearizable"
_FEW: Final = 6  # the updates that a proof omits are shown with it if there are at most this many


def explain(
    history: History, witness: Sequence[Interval], ops: Operations, model: Model, budget: SearchBudget
) -> Explanation:
    """Explain a witness.

    Args:
        witness: the operations that prove it, on one key.
        ops: all operations on that key, or at least all that read or write a value of the witness.
        budget: for the search for the one operation that is to blame.

    Returns:
        The anomaly's kind, and a sentence that is true of the witness.
    """
    explanation = explain_register(history, witness, ops, model, budget) if model.step is step_register else None
    if explanation is not None:
        return explanation
    omitted = _omitted(witness, ops, model)
    certain = [*witness, *(item for item in omitted if item.complete != NEVER_COMPLETES)]
    by_completion = [history.operation(item.row) for item in sorted(certain, key=lambda item: item.complete)]
    kind, wrong = _kind(history, witness, ops, model, budget)
    text = no_order(history, by_completion, None if wrong is None else history.operation(wrong.row))
    blame = None if wrong is None else Blame(history.events[wrong.invoke].index)
    return Explanation(kind, text, [item.invoke for item in omitted], is_list=True, blame=blame)


def _kind(
    history: History, witness: Sequence[Interval], ops: Operations, model: Model, budget: SearchBudget
) -> tuple[str, Interval | None]:
    """Return the kind of an anomaly, and the operation that is wrong if the kind says which one is."""
    if not model.fs:  # a user's model, whatever its name is
        return GENERAL, None
    read_anomaly = explain_read(model, witness, ops, budget)
    if read_anomaly:
        return read_anomaly
    by_completion = sorted(witness, key=lambda item: item.complete)
    classify = _KINDS.get(model.name.split(":")[0])
    kind = classify([history.operation(item.row).events[-1] for item in by_completion]) if classify else None
    return (kind, by_completion[-1]) if kind else (GENERAL, None)


def _omitted(witness: Sequence[Interval], ops: Operations, model: Model) -> list[Interval]:
    """Return the updates that a proof leaves out, if they are few.

    The proof holds without them, because omitted operations get the benefit of the doubt. Showing them helps a reader
    to see that they do not explain the anomaly either.
    """
    begin = min(item.invoke for item in witness)
    end = max(item.complete for item in witness)
    updates = ops.where(lambda op: op.f not in model.pure)
    updates = updates[(ops.invoke[updates] < end) & ~np.isin(ops.row[updates], [item.row for item in witness])]
    if len(updates) > _FEW:  # keep only those that overlap the witness
        updates = updates[ops.ret[updates] > begin]
    return [ops[place] for place in updates.tolist()] if len(updates) <= _FEW else []


def _lock(ops: Sequence[Op]) -> str:
    """Return the kind of a lock's anomaly, from the completions of its minimal witness."""
    return "double grant" if ops[-1].f == "acquire" else "released without holding"


def _container(take: str, never: str, twice: str, order: str | None) -> Callable[[Sequence[Op]], str | None]:
    """Return how to name the anomalies of a queue or a stack.

    Args:
        take: the name of the operation that takes a value out.
        never: the kind of a value that nobody put in.
        twice: the anomaly name for a value that came out too often.
        order: the anomaly name for values in the wrong order; None if the container has no order.
    """

    def kind(ops: Sequence[Op]) -> str | None:
        taken = [op.value for op in ops if op.f == take]
        if None in taken:  # the container seemed empty
            return "element missed"
        if len(ops) == len(taken) == 1:
            return never
        if len(ops) == len(taken) and all(value == taken[0] for value in taken):
            return twice
        return order if len(taken) > 1 or len(ops) > len(taken) > 0 else None

    return kind


def _set(ops: Sequence[Op]) -> str | None:
    """Return the kind of a set's anomaly, from the completions of its minimal witness."""
    if len(ops) == 1:
        return "element never added"
    return "lost element" if [op.f for op in ops].count("read") == 1 else "reads disagree"


def _task(ops: Sequence[Op]) -> str:
    """Return the kind of a task's anomaly, from the completions of its minimal witness."""
    kinds = {"claim": "double claim", "submit": "submitted twice", "status": "stale status"}
    return kinds.get(ops[-1].f, "stale completion")


_KINDS: Final[dict[str, Callable[[Sequence[Op]], str | None]]] = {
    "mutex": _lock,
    "owner-mutex": _lock,
    "fenced-mutex": _lock,
    "reentrant-mutex": _lock,
    "semaphore": _lock,
    "fifo-queue": _container("dequeue", "never enqueued", "dequeued twice", "dequeued out of order"),
    "priority-queue": _container("dequeue", "never enqueued", "dequeued twice", "dequeued out of order"),
    "unordered-queue": _container("dequeue", "never enqueued", "dequeued twice", None),
    "stack": _container("pop", "never pushed", "popped twice", "popped out of order"),
    "set": _set,
    "counter": lambda _: "counter out of bounds",
    "task": _task,
}
"""By the name of the model: the kind of an anomaly, from the completions of a minimal witness in their order."""
