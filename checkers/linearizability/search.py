"""The general search on many objects, which share the time and the processors."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.checkers.linearizability.forward import Engine, SearchBudget, SearchOutcome
from kingslayer.checkers.linearizability.operations import Operations, different
from kingslayer.checkers.linearizability.tables import Tables
from kingslayer.checkers.models import Model
from kingslayer.history.history import NEVER_COMPLETES
from kingslayer.platforms import cpu_count

_ALONE_BELOW: Final = 100_000  # operations; with fewer, a second thread costs more than it saves
_MANY: Final = 256  # dropping useless operations pays off for objects with at least this many
_LEAST_S: Final = 1e-3  # the shortest time slice that is worth giving to an object


def decide(model: Model, ops: Operations, budget: SearchBudget) -> list[SearchOutcome]:
    """Decide for each object whether the operations on it are linearizable.

    A hard object gets its share of the time, and later the time that the others did not need.

    Args:
        ops: the operations on all objects.
        budget: the time is for all objects together; the limit of configurations is for each.

    Returns:
        The outcomes, in the order of the objects. Unknown only if the budget did not suffice.
    """
    ops, useful = _useful(model, ops)
    tables = Tables(model, ops.kinds, len(ops))
    engines = [Engine(model, ops, useful, budget, tables=tables)]
    outcomes = engines[0].decide_easy()
    pending = [number for number, outcome in enumerate(outcomes) if outcome is None]
    if tables.closed and len(ops) >= _ALONE_BELOW:  # two threads must not extend one table, so it must be closed
        extra_threads = min(len(pending), cpu_count()) - 1
        engines += [Engine(model, ops, useful, budget, tables=tables) for _ in range(extra_threads)]

    # Each round retries the objects that ran out of time, with at least twice the previous time slice.
    slice_min_s = _LEAST_S
    while pending and (left_s := budget.deadline_s - budget.clock()) >= slice_min_s:
        tried = pending[: max(1, int(left_s / slice_min_s))]
        slice_min_s = 2 * left_s / len(tried)
        results = _round(engines, tried, budget)
        outcomes = [results.get(number, outcome) for number, outcome in enumerate(outcomes)]
        pending = [number for number in pending if number not in results or results[number].limit == "time"]
    return [outcome or SearchOutcome("unknown", limit="time") for outcome in outcomes]


def _round(engines: Sequence[Engine], pending: Sequence[int], budget: SearchBudget) -> dict[int, SearchOutcome]:
    """Try some objects, each in its share of the time, with one thread for each engine."""
    waiting = iter(enumerate(pending))
    outcomes: dict[int, SearchOutcome] = {}

    def work(engine: Engine) -> None:
        for at, number in waiting:
            now = budget.clock()
            # Divide the remaining time by the number of objects that each thread still has to try.
            share_s = max(budget.deadline_s - now, 0.0) / math.ceil((len(pending) - at) / len(engines))
            outcomes[number] = engine.decide(number, now + share_s)

    if len(engines) == 1:
        work(engines[0])
    else:
        from concurrent.futures import ThreadPoolExecutor  # late: most commands need no threads

        with ThreadPoolExecutor(len(engines)) as pool:
            try:
                list(pool.map(work, engines))
            except BaseException:  # such as Ctrl-C: the pool waits for its threads
                list(waiting)  # drain the queue, so that no thread starts another object
                for engine in engines:
                    engine.stop()
                raise
    return outcomes


def _useful(model: Model, ops: Operations) -> tuple[Operations, NDArray[np.int64]]:
    """Drop the operations of unknown outcome that nothing can observe.

    Returns:
        The other operations, and for each the last row at which it can matter if its outcome is unknown.
    """
    until = np.full(len(ops), NEVER_COMPLETES)
    is_unknown = ops.ret == NEVER_COMPLETES
    object_has_unknown = np.diff(np.append(0, np.cumsum(is_unknown))[ops.offsets]) > 0
    long_objects = np.flatnonzero(object_has_unknown & (np.diff(ops.offsets) >= _MANY)).tolist()
    if model.useful_until is None or not long_objects:
        return ops, until

    for number in long_objects:
        part = slice(*ops.offsets[number : number + 2].tolist())
        kind_numbers, kind_of_op = different(ops.kind[part])
        last_return = np.full(len(kind_numbers), -1, np.int64)
        kind_has_unknown = np.zeros(len(kind_numbers), bool)
        np.maximum.at(last_return, kind_of_op[~is_unknown[part]], ops.ret[part][~is_unknown[part]])
        kind_has_unknown[kind_of_op[is_unknown[part]]] = True
        kinds = [ops.kinds[number] for number in kind_numbers.tolist()]
        until_by_kind = model.useful_until(kinds, last_return.tolist(), kind_has_unknown.tolist())
        until[part] = np.array(until_by_kind, np.int64)[kind_of_op]

    kept = ~is_unknown | (until > ops.invoke)
    return ops.pick(kept), until[kept]
