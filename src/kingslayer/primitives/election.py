"""The primitive `election`: one of many candidates leads at a time."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Election
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises import holds

ELECTION: Final = BuiltIn(
    "election",
    {
        "campaign": Operation("election", "candidate", "ttl_s", role=Role.TAKE, waits=True),
        "renew": Operation("election", "leadership", role=Role.RENEW),
        "resign": Operation("election", "leadership", role=Role.END),
        "leader": Operation("election", role=Role.READ),
        "watch": Operation("election", role=Role.READ, waits=True),
    },
    protocol=Election,
    promises=holds.OF_ELECTIONS,
    workloads=["election"],
    traits=[Trait.CORE, Trait.SCRIPTED, Trait.EXPIRING],
)
