"""The statistics of anomalies that appear only in some runs. Pure functions."""

from __future__ import annotations

import math
from typing import Final, NamedTuple

ERROR: Final = 0.1
"""How often the test may keep a bad candidate, and how often it may drop a good one."""
WORSE: Final = 4
"""A candidate is bad if its rate is so many times lower than the wanted one."""
RUNS_MAX: Final = 12
MISS: Final = 0.01
"""How often a regression test may pass although the bug is there."""


class Rate(NamedTuple):
    """In how many runs an anomaly appeared."""

    hits: int = 0
    runs: int = 0

    def __str__(self) -> str:
        return f"{self.hits} of {self.runs}"

    @property
    def estimate(self) -> float:
        """The probability of a hit, by Laplace's rule of succession. It is never 0 or 1."""
        return (self.hits + 1) / (self.runs + 2)

    @property
    def cautious(self) -> float:
        """The share of hits after two more misses. So a few lucky runs do not count for much."""
        return self.hits / (self.runs + 2)

    @property
    def repeats(self) -> int:
        """How many runs a regression test needs."""
        return math.ceil(math.log(MISS) / math.log(1 - self.estimate))


def decide(rate: Rate, wanted: float) -> bool | None:
    """Say whether a candidate still has the `wanted` probability of a hit; None if that needs more runs.

    This is the sequential probability ratio test (Wald, 1945). After RUNS_MAX runs, the likelier answer counts.
    """
    misses = rate.runs - rate.hits
    evidence = rate.hits * math.log(WORSE) + misses * math.log((1 - wanted) / (1 - wanted / WORSE))
    is_clear = abs(evidence) >= math.log((1 - ERROR) / ERROR)
    return evidence > 0 if is_clear or rate.runs >= RUNS_MAX else None
