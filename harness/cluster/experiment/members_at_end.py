"""Compares the nodes' lists of members with the roster, once a test's block is over and its cluster has recovered."""

from __future__ import annotations

from typing import Final

from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.effects import CAME_BACK
from kingslayer.history.op import STEP, TEST
from kingslayer.nemesis.member_lists import listed_again, wait_for_lists

POLLS_MAX: Final = 1500
"""The number of polls (30 s) for a restarted member to learn of the latest change."""


async def require_added(cluster: Cluster, added: set[str]) -> None:
    """Raise FaultError unless all running members list the nodes that a test has added.

    That is no anomaly, because a correct cluster may drop a member that was away.
    """
    serving = cluster.serving
    wanted = [name for name in serving if name in added]
    if wanted and not cluster.roster.why_may_not_serve:
        others = cluster.nodes.keys() - added.intersection(serving)
        await wait_for_lists(cluster, lambda: serving, wanted, ignored=others, polls_max=POLLS_MAX)


async def record_removed(cluster: Cluster, recorder: Recorder) -> None:
    """Record which of the removed nodes are members again by themselves. A checker judges that."""
    removed = cluster.must_stay_out
    if not (removed and cluster.serving):
        return

    came_back = await listed_again(cluster, removed, cluster.serving, needs_write=True)
    if came_back is not None:
        value = {"nodes": removed, "text": "have the removed nodes stayed out?"}
        recorder.record(TEST, "invoke", STEP, None, "members", value)
        recorder.record(TEST, "ok", STEP, None, "members", value | {CAME_BACK: came_back})
