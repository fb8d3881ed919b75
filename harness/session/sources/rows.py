"""The source of a night or a campaign: each listed combination in turn, with successive seeds."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Iterator, Sequence
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from kingslayer.harness.request import Request
from kingslayer.harness.session.budget import Budget
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.subjects import kind_of
from kingslayer.options.config import RunConfig


class Series(NamedTuple):
    """Runs that differ only in their seeds. If `seeds` is None, they repeat until the time budget is used up.

    `variant` is a label such as "(table 2)", which distinguishes series with the same system, workload and faults.
    """

    config: RunConfig
    seeds: int | None
    weight: float
    variant: str = ""


class Rows:
    """Takes its requests from `in_order`. The first run of each row may use the reserved time, too."""

    def __init__(self, series: Sequence[Series], seed: int, budget: Budget) -> None:
        self._requests = in_order(series, seed)
        self._seed = seed
        self._budget = budget

    def take(self) -> Sequence[Request]:
        """Return the next run."""
        request = next(self._requests, None)
        if request and request.config.seed != self._seed and self._budget.is_search_over():
            self._requests = iter(())
            return ()
        return [request] if request else ()

    def learn(self, request: Request, outcomes: Sequence[Outcome]) -> None:
        """Do nothing: the order is fixed."""

    def is_late(self) -> bool:
        """Return whether the whole budget is used up."""
        return self._budget.left_s() <= 0


def with_seed(config: RunConfig, seed: int) -> RunConfig:
    """Return the same run with another seed."""
    return kind_of(config).respelled(replace(config, seed=seed))


def in_order(series: Sequence[Series], seed: int) -> Iterator[Request]:
    """Yield the runs of all series, interleaved. Each series counts its seeds up from `seed`.

    Each series gets one run first. After that, stride scheduling (Waldspurger and Weihl, 1995) keeps each series' share
    of the runs proportional to its weight at all times.
    """

    def turns(entry: Series) -> Iterator[tuple[float, Request]]:
        """Yield the runs of one series, each with its position in the merged order."""
        for number in itertools.islice(itertools.count(), entry.seeds):
            yield number / entry.weight, Request(with_seed(entry.config, seed + number), variant=entry.variant)

    shuffled = Random(seed).sample(series, len(series))  # noqa: S311 (so that heavy systems do not all run at once)
    return (request for _, request in heapq.merge(*map(turns, shuffled), key=lambda turn: turn[0]))
