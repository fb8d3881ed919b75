"""The primitive `lock`: one client at a time holds a key."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Lock
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises import holds

LOCK: Final = BuiltIn(
    "lock",
    {
        "acquire": Operation("key", "ttl_s", role=Role.TAKE, waits=True),
        "try_acquire": Operation("key", "ttl_s", role=Role.TAKE),
        "extend": Operation("grant", "ttl_s", role=Role.RENEW),
        "release": Operation("grant", role=Role.END),
        "is_held": Operation("grant", role=Role.READ),
    },
    protocol=Lock,
    promises=holds.OF_LOCKS,
    workloads=["lock"],
    traits=[Trait.CORE, Trait.SCRIPTED, Trait.EXPIRING],
)
