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
        more = min(len(pending), cpu_count()) - 1
        engines += [Engine(model, ops, useful, budget, tables=tables) for _ in range(more)]
    least = _LEAST_S
    while pending and (left := budget.deadline_s - budget.clock()) >= least:
        tried = pending[: max(1, int(left / least))]
        least = 2 * left / len(tried)
        found = _round(engines, tried, budget)
        outcomes = [found.get(number, outcome) for number, outcome in enumerate(outcomes)]
        pending = [number for number in pending if number not in found or found[number].limit == "time"]
    return [outcome or SearchOutcome("unknown", limit="time") for outcome in outcomes]


def _round(engines: Sequence[Engine], pending: Sequence[int], budget: SearchBudget) -> dict[int, SearchOutcome]:
    """Try some objects, each in its share of the time, with one thread for each engine."""
    waiting = iter(enumerate(pending))
    found: dict[int, SearchOutcome] = {}

    def work(engine: Engine) -> None:
        for at, number in waiting:
            now = budget.clock()
            share = max(budget.deadline_s - now, 0.0) / math.ceil((len(pending) - at) / len(engines))
            found[number] = engine.decide(number, now + share)

    if len(engines) == 1:
        work(engines[0])
    else:
        from concurrent.futures import ThreadPoolExecutor  # late: most commands need no threads

        with ThreadPoolExecutor(len(engines)) as pool:
            try:
                list(pool.map(work, engines))
            except BaseException:  # such as Ctrl-C: the pool waits for its threads
                list(waiting)
                for engine in engines:
                    engine.stop()
                raise
    return found


def _useful(model: Model, ops: Operations) -> tuple[Operations, NDArray[np.int64]]:
    """Drop the operations of unknown outcome that nothing can observe.

    Returns:
        The other operations, and for each the last row at which it can matter if its outcome is unknown.
    """
    until = np.full(len(ops), NEVER_COMPLETES)
    lost = ops.ret == NEVER_COMPLETES
    some = np.diff(np.append(0, np.cumsum(lost))[ops.offsets]) > 0
    long = np.flatnonzero(some & (np.diff(ops.offsets) >= _MANY)).tolist()
    if model.useful_until is None or not long:
        return ops, until
    for number in long:
        part = slice(*ops.offsets[number : number + 2].tolist())
        numbers, place = different(ops.kind[part])
        last = np.full(len(numbers), -1, np.int64)
        some_lost = np.zeros(len(numbers), bool)
        np.maximum.at(last, place[~lost[part]], ops.ret[part][~lost[part]])
        some_lost[place[lost[part]]] = True
        kinds = [ops.kinds[number] for number in numbers.tolist()]
        until[part] = np.array(model.useful_until(kinds, last.tolist(), some_lost.tolist()), np.int64)[place]
    kept = ~lost | (until > ops.invoke)
    return ops.pick(kept), until[kept]
