"""The primitive `register`: one value for each key."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Deletes, Register
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.data import OF_COLLECTIONS, OF_REGISTERS
from kingslayer.promises.row import Promise

LINEARIZABLE: Final = Promise(
    name="register.linearizable",
    sentence="A read returns the latest acknowledged write",
    workloads=("register", "set", "append", "membership"),
    situation="a read after a write of its key",
    broken_by=(*OF_REGISTERS, *OF_COLLECTIONS),
)

REGISTER: Final = BuiltIn(
    "register",
    {
        "read": Operation("key", role=Role.READ),
        "write": Operation("key", "value"),
        "cas": Operation("key", "old", "new"),
        "delete": Operation("key"),
    },
    protocol=Register,
    optional_protocol=Deletes,
    promises=(LINEARIZABLE,),
    workloads=["register", "set", "append"],
    traits=[Trait.CORE, Trait.VALUES],
    parts={"delete": "a deleted key stays deleted"},
    template="description",
)
