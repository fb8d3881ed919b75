"""Estimates and compares how often test cases reproduce an intermittent anomaly. Pure functions."""

from __future__ import annotations

import math
from typing import Final, NamedTuple

ODDS: Final = 9
"""The likelihood ratio at which `decide` has enough evidence to accept or reject a shrunk test case."""
WORSE: Final = 3.5
"""`decide` weighs two hypotheses: the reproduction rate is as required, or it is this many times lower."""
SINGLE_HIT_TRIES_MIN: Final = 10
"""A single hit gives a rate only among this many tries. A replay then needs about 100 clean runs to rule out luck."""


class Rate(NamedTuple):
    """A reproduction rate: the anomaly appeared in `hits` out of `tries` attempts."""

    hits: int = 0
    tries: int = 0

    def __str__(self) -> str:
        return f"{self.hits} of {self.tries}"

    def plus(self, other: Rate) -> Rate:
        """Return the combined rate, by adding up the hits and the tries."""
        return Rate(self.hits + other.hits, self.tries + other.tries)

    @property
    def cautious(self) -> float:
        """A conservative reproduction probability, `hits / (tries + 2)`, so that a few lucky attempts count less."""
        return self.hits / (self.tries + 2)

    def luck(self, clean_tries: int) -> float:
        """Return the probability that a bug with this measured rate stays away in these further tries.

        The true rate is uncertain, too. By Laplace's rule of succession, each clean try makes the next one likelier.
        """
        misses = self.tries - self.hits
        return math.prod((misses + 1 + done) / (self.tries + 2 + done) for done in range(clean_tries))


def after_discovery(rate: Rate) -> Rate:
    """Return what the runs that have found a bug say about its rate; no tries if they say nothing.

    Every bug that is found has one hit, however rare it is. So one hit in a few runs would make it seem frequent.
    """
    is_telling = rate.hits > 1 or rate.tries >= SINGLE_HIT_TRIES_MIN
    return rate if is_telling else Rate()


def decide(rate: Rate, wanted: float, *, is_last: bool = False) -> bool | None:
    """Decide whether a test case reproduces the anomaly with probability `wanted`. None means: try more often.

    `rate` holds the attempts so far. This is the sequential probability ratio test (Wald, 1945). With `is_last`, no
    more attempts will follow, so the likelier answer is returned instead of None.
    """
    misses = rate.tries - rate.hits
    log_ratio = rate.hits * math.log(WORSE) + misses * math.log((1 - wanted) / (1 - wanted / WORSE))
    must_decide = is_last or abs(log_ratio) >= math.log(ODDS)
    return log_ratio > 0 if must_decide else None
