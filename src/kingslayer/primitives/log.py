"""The primitive `log`: a list of messages for each key."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Log
from kingslayer.primitives.built_in import BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation, Role
from kingslayer.promises.code import Code
from kingslayer.promises.data import OF_COLLECTIONS
from kingslayer.promises.row import Promise
from kingslayer.promises.rule import JudgedBy

LOG_OFFSETS: Final = Promise(
    name="log.offsets",
    sentence="A log keeps each acknowledged message at its offset",
    situation="a poll after a send",
    rules=(JudgedBy("kingslayer.checkers.objects.kafka:Kafka"),),
    reading=Code("kingslayer.checkers.evidence.data:of_log"),
    count="polled_messages",
    broken_by=("offset given twice", "offsets went back", "message skipped", *OF_COLLECTIONS),
)

LOG: Final = BuiltIn(
    "log",
    {
        "send": Operation("key", "message"),
        "poll": Operation("key", "offset", role=Role.READ),
    },
    protocol=Log,
    promises=(LOG_OFFSETS,),
    workloads={"log": Code("kingslayer.workloads.data.log:LogWorkload")},
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_log"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_log"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_LOG"),
        channel=Code("kingslayer.clusters.systems.described.http_client:LogChannel"),
        sharing_probe=Code("kingslayer.clusters.systems.described.shared_state:OF_LOG"),
    ),
    is_on_request=True,
)
