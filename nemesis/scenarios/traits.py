"""Turns the traits for which a scenario asks into workloads."""

from __future__ import annotations

from collections.abc import Iterable

from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import every


def ranked(entries: Iterable[str]) -> list[str]:
    """Expand the traits in a scenario's list into workloads. Keep the order, and drop duplicates."""
    names = []
    for entry in entries:
        if entry in list(Trait):
            names += _of_trait(Trait(entry))
        else:
            names.append(entry)
    return list(dict.fromkeys(names))


def unranked() -> list[str]:
    """Return the main workload of each unranked primitive. What it can detect is unknown, so every scenario runs it."""
    return [primitive.workloads[0] for primitive in every().values() if Trait.RANKED not in primitive.traits]


def _of_trait(trait: Trait) -> list[str]:
    """Return the built-in workloads that have a trait, ordered by the rank of their primitives."""
    names = []
    for primitive in sorted(BUILT_IN.values(), key=lambda primitive: primitive.rank):
        if trait in primitive.traits:
            main_workload = primitive.workloads[0]
            names.append(main_workload)
        names += [name for name, traits in primitive.further_traits.items() if trait in traits]
    return names
