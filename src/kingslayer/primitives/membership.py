"""The primitive `membership`: which nodes belong to the cluster."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Membership
from kingslayer.primitives.built_in import BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation, Role
from kingslayer.promises.code import Code
from kingslayer.promises.row import Promise

MEMBERS: Final = Promise(
    name="membership.lists",
    sentence="A list of members shows who has joined and has not left",
    situation="a member joins or leaves while clients list the members",
    count="changes_of_members",
    broken_by=(
        "missing member",
        "member that had left",
        "member never added",
        "lists disagree",
        "view went back",
        "shown twice",
        "removed twice",
        "never ran",
        "id given twice",
    ),
)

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
    promises=(MEMBERS,),
    workloads={"membership": Code("kingslayer.workloads.data.membership:MembershipWorkload")},
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_membership"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_membership"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_MEMBERSHIP"),
    ),
)
