"""Chooses the further runs of a session: first for the cells of the grid that have the least evidence."""

from __future__ import annotations

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from kingslayer.history.evidence import ALL, NO_FAULT
from kingslayer.history.verdict import Summary

WALKS_PER_OTHER: Final = 2
"""Two thirds of the further runs are walks, or others with drawn conditions. Each seed gives them new faults."""
IN_TURN_EVERY: Final = 3
"""Every third other run goes to the test with the fewest runs, because much evidence does not rule out a rare bug."""

_Cell = tuple[str, str]
"""A promise and a fault family."""
_Run = tuple[str, int]
"""The id of a test, and the increase of its seed."""


class LeastEvidence:
    """Chooses among tests, which are given with the best first."""

    def __init__(self, tests: Sequence[str], walks: Sequence[str], finished: Iterable[_Run] = ()) -> None:
        self._walks = walks
        self._others = [test for test in tests if test not in walks]
        self._chosen = set(finished)
        self._runs = Counter(test for test, _ in self._chosen)
        self._under_way: set[_Run] = set()
        self._evidence = Counter[_Cell]()
        # For each cell that a test may fill: how many of its latest runs in a row have added nothing to the cell.
        self._misses: dict[str, dict[_Cell, int]] = {test: {} for test in tests}

    def choose(self) -> _Run:
        """Return the next run. No test gets a seed twice."""
        test = self._next_test()
        run = next((test, offset) for offset in itertools.count(1) if (test, offset) not in self._chosen)
        self._chosen.add(run)
        self._under_way.add(run)
        self._runs[test] += 1
        return run

    def add(self, run: _Run, summaries: Iterable[Summary]) -> None:
        """Count the evidence from the attempts of a run that has ended."""
        self._under_way.discard(run)
        misses = self._misses[run[0]]
        gained = Counter[_Cell]()
        for summary in summaries:
            testable = [promise for promise, obstacle in (summary.promises or {}).items() if not obstacle]
            for cell in itertools.product(testable, {fault.kind for fault in summary.faults} or {NO_FAULT}):
                misses.setdefault(cell, 0)
            if summary.verdict in ("valid", "invalid"):
                for promise, by_fault in (summary.evidence or {}).items():
                    gained.update({(promise, fault): by_fault[fault].times for fault in by_fault if fault != ALL})

        self._evidence.update(gained)
        for cell in {*misses, *gained}:
            misses[cell] = 0 if gained[cell] else misses.get(cell, 0) + 1

    def _next_test(self) -> str:
        """Return a walk if one is due, else the test with the least evidence or, at times, with the fewest runs."""
        walk_runs = sum(self._runs[test] for test in self._walks)
        other_runs = self._runs.total() - walk_runs
        is_walk_due = not self._others or walk_runs < WALKS_PER_OTHER * (other_runs + 1)
        if self._walks and is_walk_due:
            return min(self._walks, key=self._runs.__getitem__)
        if (other_runs + 1) % IN_TURN_EVERY == 0:
            return min(self._others, key=self._runs.__getitem__)
        return min(self._others, key=lambda test: (self._weakest_cell(test), self._runs[test]))

    def _weakest_cell(self, test: str) -> float:
        """Return the logarithm of the least evidence in a cell that a test may fill.

        Each recent run that added nothing to a cell counts as if it had doubled the cell's evidence. So a cell that can
        get no evidence takes only a few runs. Each run under way also counts as a doubling.
        Otherwise all free workers would get the same test.
        """
        cells = [math.log2(1 + self._evidence[cell]) + misses for cell, misses in self._misses[test].items()]
        return min(cells, default=math.inf) + sum(other == test for other, _ in self._under_way)
