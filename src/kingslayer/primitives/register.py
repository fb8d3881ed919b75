"""The primitive `register`: one value for each key."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Register
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises import data

REGISTER: Final = BuiltIn(
    "register",
    {
        "read": Operation("key", role=Role.READ),
        "write": Operation("key", "value"),
        "cas": Operation("key", "old", "new"),
        "delete": Operation("key"),
    },
    protocol=Register,
    promises=(data.LINEARIZABLE,),
    workloads=["register", "set", "append"],
    traits=[Trait.CORE],
)
