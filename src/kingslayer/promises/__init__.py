"""The table of promises: what a user expects of a service, what tests it, and what withdraws it."""

from __future__ import annotations

from typing import Final

from kingslayer.api.features import Features
from kingslayer.promises import holds, tasks
from kingslayer.promises.facts import facts_of
from kingslayer.promises.row import Promise, Promised

OF_FACET: Final[dict[str, tuple[Promise, ...]]] = {
    "lock": holds.OF_LOCKS,
    "election": holds.OF_ELECTIONS,
    "leases": holds.OF_LEASES,
    "tasks": tasks.ROWS,
}
TABLE: Final = tuple(row for rows in OF_FACET.values() for row in rows)


def resolve(facet: str, features: Features) -> Promised:
    """Return what a service with these features promises about one facet."""
    facts = facts_of(facet, features)
    rows = tuple(row for row in OF_FACET.get(facet, ()) if facts.issuperset(row.needs))
    return Promised(facts, rows)
