"""The primitives that this process knows, and the table of their promises."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from kingslayer.api.features import Features
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.election import ELECTION
from kingslayer.primitives.keyspace import KEYSPACE
from kingslayer.primitives.leases import LEASES
from kingslayer.primitives.lock import LOCK
from kingslayer.primitives.log import LOG
from kingslayer.primitives.membership import MEMBERSHIP
from kingslayer.primitives.primitive import Primitive, Trait
from kingslayer.primitives.queue import QUEUE
from kingslayer.primitives.register import REGISTER
from kingslayer.primitives.tasks import TASKS
from kingslayer.primitives.transactions import TRANSACTIONS
from kingslayer.primitives.watch import WATCH
from kingslayer.promises import cluster
from kingslayer.promises.facts import facts_of
from kingslayer.promises.row import Promise, Promised

BUILT_IN: Final[Mapping[str, BuiltIn]] = {
    primitive.name: primitive
    for primitive in (REGISTER, LOCK, ELECTION, LEASES, TASKS, WATCH, MEMBERSHIP, TRANSACTIONS, KEYSPACE, QUEUE, LOG)
}
OWN: Final[dict[str, Primitive]] = {}
"""The primitives of users, by name. Loading a system adds its own, in place of earlier ones with their names."""


def every() -> dict[str, Primitive]:
    """Return all primitives by name."""
    return {**BUILT_IN, **OWN}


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
