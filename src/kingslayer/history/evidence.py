"""The evidence for a promise, as the summary of a run stores it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

ALL: Final = "all"
"""In place of a fault family: all evidence of a run, under faults or not."""
NO_FAULT: Final = "none"
"""In place of a fault family: the evidence from before the first fault."""


class Evidence(msgspec.Struct, frozen=True, omit_defaults=True):
    """How many answers kept one promise under one fault family.

    Attributes:
        times: the number of answers.
        example: one such answer, with the state that it tested and the fault, as sentences in the order of time.
        from_s: when the example begins.
        to_s: when it ends.
        faults: the numbers of the faults under which the answers count.
    """

    times: int
    example: tuple[str, ...] = ()
    from_s: float = 0.0
    to_s: float = 0.0
    faults: tuple[int, ...] = ()


class Contradictions(msgspec.Struct, frozen=True, omit_defaults=True):
    """The answers that contradict the sentence of one promise, and belong to no anomaly.

    Attributes:
        excused: their number by excuse, which is a line of `without` or an allowance for a common design.
        unexplained: the number of those without an excuse. Any of them makes the verdict unknown.
        why: the first of these, and what to do about it.
        overlap_s: for a leader's work, how long the longest excused overlap with a successor lasted.
    """

    excused: dict[str, int] = {}
    unexplained: int = 0
    why: str = ""
    overlap_s: float = 0.0


def merged(parts: Iterable[Mapping[str, Contradictions]]) -> dict[str, Contradictions]:
    """Add up some contradictions by promise."""
    by_promise: dict[str, Contradictions] = {}
    for part in parts:
        for promise, found in part.items():
            earlier = by_promise.get(promise, Contradictions())
            by_promise[promise] = Contradictions(
                excused=dict(Counter(earlier.excused) + Counter(found.excused)),
                unexplained=earlier.unexplained + found.unexplained,
                why=earlier.why or found.why,
                overlap_s=max(earlier.overlap_s, found.overlap_s),
            )
    return by_promise
