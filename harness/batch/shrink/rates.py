"""The statistics of anomalies that appear only now and then. Pure functions."""

from __future__ import annotations

import math
from typing import Final, NamedTuple

ODDS: Final = 9
"""The likelihood ratio at which the sequential test accepts or rejects a candidate."""
WORSE: Final = 3.5
"""The sequential test's alternative hypothesis: a candidate's hit rate is this many times lower than required."""


class Rate(NamedTuple):
    """A reproduction rate: the anomaly appeared in `hits` of `tries` episodes or runs."""

    hits: int = 0
    tries: int = 0

    def __str__(self) -> str:
        return f"{self.hits} of {self.tries}"

    def plus(self, other: Rate) -> Rate:
        """Return the sum of both counts."""
        return Rate(self.hits + other.hits, self.tries + other.tries)

    @property
    def cautious(self) -> float:
        """A conservative estimate of the hit rate, which adds two misses so that a few lucky tries count less."""
        return self.hits / (self.tries + 2)

    @property
    def low(self) -> float:
        """The lower end of Wilson's interval of one standard deviation. The true rate is higher in 5 of 6 cases."""
        hits, tries = self.hits, max(self.tries, 1)
        return (hits + 0.5 - math.sqrt(hits * (tries - hits) / tries + 0.25)) / (tries + 1)


def tries_needed(chance: float, miss: float) -> int:
    """Return the number of attempts needed to miss the anomaly with a probability of at most `miss`."""
    return math.ceil(math.log(miss) / math.log(1 - chance))


def decide(rate: Rate, wanted: float, *, is_last: bool = False) -> bool | None:
    """Return whether a candidate still has the `wanted` probability of a hit; None if that needs more tries.

    This is the sequential probability ratio test (Wald, 1945). After the last try, the likelier answer counts.
    """
    evidence = rate.hits * math.log(WORSE) + (rate.tries - rate.hits) * math.log((1 - wanted) / (1 - wanted / WORSE))
    return evidence > 0 if is_last or abs(evidence) >= math.log(ODDS) else None
