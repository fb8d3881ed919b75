"""The primitives that this process knows, and the table of their promises."""

from __future__ import annotations

from typing import Final

from kingslayer.api.features import Features, facts_of
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.primitive import Primitive, Trait
from kingslayer.promises import cluster
from kingslayer.promises.row import Promise, Promised

OWN: Final[dict[str, Primitive]] = {}
"""The primitives of users, by name. Loading a system adds its own, in place of earlier ones with their names."""


def every() -> dict[str, Primitive]:
    """Return all primitives by name."""
    return {**BUILT_IN, **OWN}


def facets_with(trait: Trait) -> set[str]:
    """Return the names of the primitives that have a trait."""
    return {name for name, primitive in every().items() if trait in primitive.traits}


def workloads_with(trait: Trait) -> list[str]:
    """Return the main workload of each primitive that has a trait."""
    return [primitive.workloads[0] for primitive in every().values() if trait in primitive.traits]


def promise_table() -> list[Promise]:
    """Return the promises of all primitives, and then those of a cluster."""
    of_primitives = [row for primitive in every().values() for row in primitive.promises]
    return [*of_primitives, *cluster.ROWS]


def resolve(facet: str, features: Features) -> Promised:
    """Return what a service with these features promises about one facet."""
    primitive = every().get(facet)
    return Promised.among(primitive.promises if primitive else (), facts_of(facet, features))
