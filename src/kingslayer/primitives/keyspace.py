"""The primitive `keyspace`: ordered keys with one revision for all."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Keyspace
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation
from kingslayer.promises import data

KEYSPACE: Final = BuiltIn(
    "keyspace",
    {
        "commit": Operation("parts"),
    },
    protocol=Keyspace,
    promises=(data.REVISIONS,),
    workloads=["keyspace"],
)
