"""The primitive `watch`: a stream of all changes below a prefix."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Watch
from kingslayer.primitives.built_in import BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation, Role
from kingslayer.promises.code import Code
from kingslayer.promises.data import OF_REVISIONS
from kingslayer.promises.row import Promise

WATCH_DELIVERY: Final = Promise(
    name="watch.delivery",
    sentence="A watch delivers each change once, and in order",
    situation="a change of a watched key",
    count="delivered_changes",
    broken_by=(
        "missed change",
        "out of order",
        "delivered twice",
        "before its start",
        "of another prefix",
        "after its cancel",
        "wrong value",
        "watches disagree",
        "change never made",
        "refused without compaction",
        *OF_REVISIONS,
    ),
)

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
    promises=(WATCH_DELIVERY,),
    workloads={"watch": Code("kingslayer.workloads.data.watch:WatchWorkload")},
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_watch"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_watch"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_WATCH"),
    ),
)
