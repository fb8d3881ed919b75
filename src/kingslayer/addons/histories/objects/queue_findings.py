"""The anomalies of queues and stacks: a sentence for each, and the fewest operations that prove it.

An operation that is left out of a proof has an unknown outcome: it may have taken effect at any time after its
invocation, or never. If a dequeue took a value, it took the value that it returned. An empty dequeue is ignored.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.linearizability.forward import SearchBudget
from kingslayer.checkers.linearizability.operations import read_object
from kingslayer.checkers.linearizability.witness import part_of
from kingslayer.checkers.models import Model
from kingslayer.checkers.objects.near_linear import Object, Rows
from kingslayer.checkers.words import DRAIN, show
from kingslayer.history.columns import ABSENT, NULL
from kingslayer.history.history import NEVER_COMPLETES
from kingslayer.history.op import INITIAL

_MAX_LISTED: Final = 12  # operations in a sentence


def past(f: str) -> str:
    """Return "enqueued" for "enqueue", and so on."""
    if f.endswith("e"):
        return f"{f}d"
    if f == "pop":
        return "popped"
    return f"{f}ed"


def never_enqueued(queue: Object, puts: str, dequeue: int, enqueue: int) -> Finding:
    """Return the finding of a removal whose value had not been put in.

    Args:
        puts: the name of the operation that puts a value in.
        dequeue: the removal.
        enqueue: the operation that put the value in, later; -1: there is none.
    """
    end = queue.completion(dequeue)
    value = show(queue.completion(dequeue).value)
    if enqueue < 0:
        why = f"{queue.moments(end)[0]}, but no {puts} of {value} succeeded or has an unknown outcome"
    else:
        ended, began = queue.moments(end, queue.invocation(enqueue))
        why = f"{ended}, but the {puts} of {value}, by {queue.process(enqueue)}, came only later{began}"
    late_enqueue_if_any = [enqueue][: enqueue >= 0]
    return queue.finding(f"never {past(puts)}", f"{queue.did(dequeue)}{why}", [dequeue], late_enqueue_if_any)


def dequeued_twice(queue: Object, takes: str, one: int, other: int) -> Finding:
    """Return the finding of two removals that returned the same value.

    Args:
        takes: the name of the operation that takes a value out.
        one, other: the removals.
    """
    first, second = queue.moments(queue.completion(one), queue.completion(other))
    both = f"{queue.did(one)}{first} and {queue.did(other)}{second}"
    return queue.finding(f"{past(takes)} twice", f"{both}, but it was there only once", [one, other])


def overtaken(queue: Object, enqueues: Sequence[int], dequeues: Sequence[int], unknown: Rows) -> Finding:
    """Return the finding of a value that came out before one that had been enqueued earlier.

    Args:
        enqueues, dequeues: positions of the operations on the earlier value and on the later one.
        unknown: invocations of the dequeues of unknown outcome.
    """
    first_in, second_in = enqueues
    first_out, second_out = dequeues
    summary = f"{queue.in_order(first_in, second_in)}, but {queue.in_order(second_out, first_out)}"
    proof = [first_in, second_out]  # the invocation of the other enqueue is known, whatever its outcome was
    if any(unknown < queue.ret[second_out]):  # without the other dequeue, one of these might have taken the first value
        proof.append(first_out)
    finding = queue.finding("dequeued out of order", summary, proof, [second_in, first_out])
    return finding._replace(wrong=queue.completion(second_out))


def lost(queue: Object, enqueues: Sequence[int], enqueue: int, dequeue: int) -> Finding:
    """Return the finding of values that no dequeue can have taken before a later value came out.

    Args:
        enqueues: the enqueues of the lost values.
        enqueue: the enqueue of the later value.
        dequeue: the dequeue of the later value.
    """
    last = max((queue.completion(at) for at in enqueues), key=lambda event: event.time)
    finished, began, ended = queue.moments(last, queue.invocation(enqueue), queue.completion(dequeue))
    listed = ", ".join(show(queue.invocation(at).value) for at in enqueues[:_MAX_LISTED])
    if len(enqueues) > _MAX_LISTED:
        listed += f" and {len(enqueues) - _MAX_LISTED} more"
    initial = any(queue.invocation(at).process == INITIAL for at in enqueues)
    where = "there" if initial else f"enqueued{finished}"
    # `enqueues` has one value more than the dequeues of unknown outcome can have taken.
    takers = len(enqueues) - 1
    who = "no dequeue" if not takers else f"only {takers} {'dequeue' if takers == 1 else 'dequeues'} of unknown outcome"
    summary = (
        f"{queue.did(dequeue)}{ended}, but {listed} had been {where} before "
        f"{queue.did(enqueue)}{began}, and {who} can have taken {'it' if not takers else 'them'} first"
    )
    return queue.finding("lost element", summary, [*enqueues, dequeue], [enqueue])


def missed(queue: Object, model: Model, empty: int, ops: Sequence[int], budget: SearchBudget) -> Finding:
    """Return the finding of a removal that found a queue or stack empty, although it never was.

    Args:
        empty: the removal.
        ops: operations that prove that it held a value all the time.
        budget: for the search for a smaller proof.
    """
    proof = needed(queue, model, sorted({*ops, empty}), budget)
    others = [at for at in proof if at != empty]
    if len(others) == 1 and queue.invocation(empty).value == DRAIN:
        why = f"{show(queue.invocation(others[0]).value)} did not come out"
    else:
        why = "it held a value all that time"
    listed = "; ".join(map(queue.did, others[:_MAX_LISTED]))
    found = queue.finding("element missed", f"{queue.did(empty)}{queue.period(empty)}, but {why}: {listed}", proof)
    return found._replace(wrong=queue.completion(empty))


def disordered(queue: Object, model: Model, takes: str, proof: Sequence[int], budget: SearchBudget) -> Finding:
    """Return the finding of values that came out in an order that the model does not allow.

    Args:
        takes: the name of the operation that takes a value out.
        proof: operations on these values that are not linearizable by themselves.
        budget: for the search for a smaller proof.
    """
    proof = needed(queue, model, sorted(proof), budget)
    last = max(proof, key=lambda at: int(queue.ret[at]))
    listed = "; ".join(queue.did(at) for at in proof[:_MAX_LISTED] if at != last)
    (end,) = queue.moments(queue.completion(last))
    kind = model.name.replace("-", " ")
    summary = f"{queue.did(last)}{end}, but no {kind} allows that after these operations: {listed}"
    return queue.finding(f"{past(takes)} out of order", summary, proof)


def needed(queue: Object, model: Model, proof: Sequence[int], budget: SearchBudget) -> list[int]:
    """Reduce a proof to its necessary operations. The general search decides, on the values of the proof alone."""
    value = np.where(queue.ret != NEVER_COMPLETES, queue.answered, ABSENT)
    enqueues = np.concatenate([queue.of("enqueue"), queue.of("push")])
    value[enqueues] = queue.asked[enqueues]
    # Keep the operations on the proof's values, and the removals of unknown outcome, which may have taken any value.
    concerned = np.isin(value, value[proof]) & (value != NULL) | (value == ABSENT)
    concerned[proof] = True
    concerned &= queue.invoke < queue.ret[proof].max()
    at = np.flatnonzero(concerned)
    ops = read_object(queue.history, model, queue.rows[at])
    witness = part_of(model, ops, np.searchsorted(at, proof).tolist(), budget)
    needed: list[int] = at[witness.at].tolist()
    return needed
