"""The primitive `keyspace`: ordered keys with one revision for all."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Keyspace
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.data import OF_REGISTERS, OF_REVISIONS, OF_TRANSACTIONS, READS
from kingslayer.promises.row import Promise

REVISIONS: Final = Promise(
    name="keyspace.revisions",
    sentence="Ranges and conditional writes follow the order of the revisions",
    workloads=("keyspace",),
    situation="a read of a range after a write in it",
    count=READS,
    broken_by=("inconsistent snapshot", "broken comparison", *OF_REVISIONS, *OF_REGISTERS, *OF_TRANSACTIONS),
)

KEYSPACE: Final = BuiltIn(
    "keyspace",
    {
        "commit": Operation("parts"),
    },
    protocol=Keyspace,
    promises=(REVISIONS,),
    workloads=["keyspace"],
    traits=[Trait.VALUES],
)
