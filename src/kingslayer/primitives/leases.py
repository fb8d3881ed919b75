"""The primitive `leases`: keys that end with their lease."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Leases
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises import holds

LEASES: Final = BuiltIn(
    "leases",
    {
        "grant": Operation("ttl_s", role=Role.TAKE),
        "keep_alive": Operation("lease", role=Role.RENEW),
        "revoke": Operation("lease", role=Role.END),
        "attach": Operation("key", "value", "lease"),
        "read": Operation("key", role=Role.READ),
    },
    protocol=Leases,
    promises=holds.OF_LEASES,
    workloads=["lease"],
    traits=[Trait.SCRIPTED, Trait.EXPIRING],
)
