"""The primitives that this process knows, and the table of their promises."""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import Final

from kingslayer.api.features import Features, facts_of
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.primitive import Primitive, Trait
from kingslayer.promises import cluster
from kingslayer.promises.row import Promise, Promised, own_row

OWN: Final[dict[str, Primitive]] = {}
"""The primitives of users, by name. Loading a system adds its own, in place of earlier ones with their names."""
LOADED: Final[set[str]] = set()
"""The workloads (module:Class) and the paths of the descriptions whose code this process has loaded."""


def every() -> dict[str, Primitive]:
    """Return all primitives by name."""
    return {**BUILT_IN, **OWN}


def facets_with(trait: Trait) -> set[str]:
    """Return the names of the primitives that have a trait."""
    return {name for name, primitive in every().items() if trait in primitive.traits}


def workloads_with(trait: Trait) -> list[str]:
    """Return the main workload of each primitive that has a trait."""
    return [primitive.workloads[0] for primitive in every().values() if trait in primitive.traits]


def promise_table(stored: Mapping[str, str] = {}) -> list[Promise]:
    """Return the promises of all primitives, and then those of a cluster.

    Args:
        stored: the sentences of a user's promises by name, as runs have stored them.
    """
    rows = {row.name: row for primitive in every().values() for row in primitive.promises}
    rows |= {name: own_row(name, sentence) for name, sentence in stored.items()}
    return [*rows.values(), *cluster.ROWS]


def own_sentences(names: Container[str]) -> dict[str, str]:
    """Return the sentence of each user-defined promise among `names`, for a run to store."""
    return {row.name: row.sentence for primitive in OWN.values() for row in primitive.promises if row.name in names}


def resolve(facet: str, features: Features) -> Promised:
    """Return what a service with these features promises about one facet."""
    primitive = every().get(facet)
    return Promised.among(primitive.promises if primitive else (), facts_of(facet, features), features.not_for)
