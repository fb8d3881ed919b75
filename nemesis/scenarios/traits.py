"""Turns the traits for which a scenario asks into workloads."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import every

_USUAL_ORDER: Final = (
    "register",
    "append",
    "txn-append",
    "keyspace",
    "lock",
    "task-claim",
    "queue",
    "lease",
    "election",
)
"""The order of the workloads of one trait; any others follow. A scenario names those that it wants earlier."""


def ranked(entries: Iterable[str]) -> list[str]:
    """Return the workloads that a scenario's list of traits and workloads means, each at its first place."""
    names = []
    for entry in entries:
        if entry in list(Trait):
            names += _of_trait(Trait(entry))
        else:
            names.append(entry)
    return list(dict.fromkeys(names))


def unranked() -> list[str]:
    """Return the workloads that get every scenario, because nobody knows which mistakes they can show."""
    return [primitive.workloads[0] for primitive in every().values() if Trait.RANKED not in primitive.traits]


def _of_trait(trait: Trait) -> list[str]:
    primitives = [primitive for primitive in every().values() if {trait, Trait.RANKED} <= primitive.traits]
    candidates = {name for primitive in primitives for name in primitive.workloads}
    usual = [name for name in _USUAL_ORDER if name in candidates]
    return usual + [primitive.workloads[0] for primitive in primitives]
