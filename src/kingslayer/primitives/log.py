"""The primitive `log`: a list of messages for each key."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Log
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation, Role
from kingslayer.promises import data

LOG: Final = BuiltIn(
    "log",
    {
        "send": Operation("key", "message"),
        "poll": Operation("key", "offset", role=Role.READ),
    },
    protocol=Log,
    promises=(data.LOG_OFFSETS,),
    workloads=["log"],
)
