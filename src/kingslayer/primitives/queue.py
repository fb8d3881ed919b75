"""The primitive `queue`: messages that are delivered until they are acknowledged."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Queue
from kingslayer.primitives.built_in import BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.code import Code
from kingslayer.promises.data import READS
from kingslayer.promises.facts import (
    AT_MOST_ONCE,
)
from kingslayer.promises.row import Promise
from kingslayer.promises.rule import JudgedBy

QUEUE_DELIVERY: Final = Promise(
    name="queue.delivery",
    sentence="A queue delivers every acknowledged message, and no other",
    situation="a dequeue after an enqueue",
    rules=(JudgedBy("kingslayer.checkers.objects.total_queue:TotalQueue"),),
    reading=Code("kingslayer.checkers.evidence.data:of_queue"),
    count=READS,
    broken_by=("lost element", "never enqueued"),
)
QUEUE_SINGLE_DELIVERY: Final = Promise(
    name="queue.single_delivery",
    sentence="A queue delivers no message twice",
    needs=(AT_MOST_ONCE,),
    situation="a dequeue after an enqueue",
    rules=(JudgedBy("kingslayer.checkers.objects.total_queue:AtMostOnceQueue"),),
    count=READS,
    broken_by=("dequeued twice",),
)

QUEUE: Final = BuiltIn(
    "queue",
    {
        "enqueue": Operation("value"),
        "dequeue": Operation(),
        "acknowledge": Operation(),
    },
    protocol=Queue,
    promises=(QUEUE_DELIVERY, QUEUE_SINGLE_DELIVERY),
    workloads={"queue": Code("kingslayer.workloads.data.queue:QueueWorkload")},
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_queue"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_queue"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_QUEUE"),
        channel=Code("kingslayer.clusters.systems.described.http_client:QueueChannel"),
    ),
    rank=6,
    is_on_request=True,
    traits=[Trait.HANDOUTS, Trait.DELIVERIES],
)
