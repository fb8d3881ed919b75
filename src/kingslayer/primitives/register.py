"""The primitive `register`: one value for each key."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Deletes, Register
from kingslayer.primitives.built_in import Addition, BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.code import Code
from kingslayer.promises.data import OF_COLLECTIONS, OF_REGISTERS
from kingslayer.promises.row import Promise
from kingslayer.promises.rule import JudgedBy

LINEARIZABLE: Final = Promise(
    name="register.linearizable",
    sentence="A read returns the latest acknowledged write",
    workloads=("register", "set", "append", "membership"),
    situation="a read after a write of its key",
    rules=(JudgedBy("kingslayer.checkers.linearizability.checker:Linearizable"),),
    reading=Code("kingslayer.checkers.evidence.data:of_reads"),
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
    specification=Code("kingslayer.checkers.models.register:CAS_REGISTER"),
    promises=(LINEARIZABLE,),
    workloads={
        "register": Code("kingslayer.workloads.data.register:RegisterWorkload"),
        "set": Code("kingslayer.workloads.data.set:SetWorkload"),
        "append": Code("kingslayer.workloads.data.append:AppendWorkload"),
    },
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_register"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_register"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_REGISTER"),
        channel=Code("kingslayer.clusters.systems.described.http_client:RegisterChannel"),
        sharing_probe=Code("kingslayer.clusters.systems.described.shared_state:OF_REGISTER"),
    ),
    rank=1,
    traits=[Trait.CORE, Trait.VALUES],
    further_traits={"append": [Trait.VALUES]},
    suggestion=Addition(
        "If the server stores values, the workload `register` looks for stale reads and lost writes.",
        '[client.register]\nread = { request = "GET /keys/{key}", result = "/value", no = 404 }\n'
        'write = { request = "PUT /keys/{key}", json = { value = "{value}" } }',
        "description",
    ),
    template="description",
)
