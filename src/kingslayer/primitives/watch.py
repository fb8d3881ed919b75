"""The primitive `watch`: a stream of all changes below a prefix."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Watch
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation, Role
from kingslayer.promises import data

WATCH: Final = BuiltIn(
    "watch",
    {
        "put": Operation("key", "value"),
        "delete": Operation("key"),
        "revision": Operation(role=Role.READ),
        "compact": Operation("revision"),
        "watch": Operation("prefix", "start", role=Role.READ, waits=True),
        "cancel": Operation(),
    },
    protocol=Watch,
    promises=(data.WATCH,),
    workloads=["watch"],
)
