"""The primitive `queue`: messages that are delivered until they are acknowledged."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Queue
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation
from kingslayer.promises import data

QUEUE: Final = BuiltIn(
    "queue",
    {
        "enqueue": Operation("value"),
        "dequeue": Operation(),
        "acknowledge": Operation(),
    },
    protocol=Queue,
    promises=(data.QUEUE_DELIVERY, data.QUEUE_SINGLE_DELIVERY),
    workloads=["queue"],
)
