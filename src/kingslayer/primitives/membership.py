"""The primitive `membership`: which nodes belong to the cluster."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Membership
from kingslayer.primitives.built_in import BuiltIn
from kingslayer.primitives.operation import Operation, Role
from kingslayer.promises import data

MEMBERSHIP: Final = BuiltIn(
    "membership",
    {
        "members": Operation(role=Role.READ),
        "health": Operation(role=Role.READ),
        "leader": Operation(role=Role.READ),
        "join": Operation("name", "address", "voting"),
        "leave": Operation("name"),
    },
    protocol=Membership,
    promises=(data.MEMBERS,),
    workloads=["membership"],
)
