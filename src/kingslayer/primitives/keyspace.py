"""The primitive `keyspace`: ordered keys with one revision for all."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Keyspace
from kingslayer.primitives.built_in import BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.code import Code
from kingslayer.promises.data import OF_REGISTERS, OF_REVISIONS, OF_TRANSACTIONS, READS
from kingslayer.promises.row import Promise

REVISIONS: Final = Promise(
    name="keyspace.revisions",
    sentence="Ranges and conditional writes follow the order of the revisions",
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
    workloads={"keyspace": Code("kingslayer.workloads.data.keyspace:KeyspaceWorkload")},
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_keyspace"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_keyspace"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_KEYSPACE"),
    ),
    rank=3,
    traits=[Trait.VALUES],
)
