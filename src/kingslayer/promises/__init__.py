"""The table of promises: what a user expects of a service, what tests it, and what withdraws it."""

from __future__ import annotations

from typing import Final

from kingslayer.api.features import Features
from kingslayer.promises import cluster, data, holds, tasks
from kingslayer.promises.facts import facts_of
from kingslayer.promises.row import Promise, Promised

CORE_WORKLOADS: Final = ("register", "lock", "election", "task-claim")
"""The short suite tests each promise of these workloads."""

OF_FACET: Final[dict[str, tuple[Promise, ...]]] = {
    "register": (data.LINEARIZABLE,),
    "lock": holds.OF_LOCKS,
    "election": holds.OF_ELECTIONS,
    "leases": holds.OF_LEASES,
    "tasks": tasks.ROWS,
    "watch": (data.WATCH,),
    "membership": (data.MEMBERS,),
    "transactions": (data.ISOLATION,),
    "keyspace": (data.REVISIONS,),
    "queue": (data.QUEUE_DELIVERY, data.QUEUE_SINGLE_DELIVERY),
    "log": (data.LOG_OFFSETS,),
}
TABLE: Final = tuple(row for rows in OF_FACET.values() for row in rows) + cluster.ROWS


def resolve(facet: str, features: Features) -> Promised:
    """Return what a service with these features promises about one facet."""
    return Promised.among(OF_FACET.get(facet, ()), facts_of(facet, features))
