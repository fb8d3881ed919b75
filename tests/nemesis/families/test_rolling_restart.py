"""Rolling restarts: the order of kills and starts, what is told of them, and servers that do not come back."""

from __future__ import annotations

import pytest

from kingslayer.api.errors import FaultError, UsageError
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.nemesis import family
from kingslayer.options.config import RunConfig
from kingslayer.reports.faults import fault_text
from tests import virtual_time
from tests.harness.virtual_runs import run

ROLLING = family("rolling-restart")


def roll(count, change=lambda cluster: None):
    """Roll a cluster with its leader first in the order. Return that order, the result, and who was dead at starts."""

    async def story():
        cluster = Cluster(MemoryBackend("test"), Memory(), [f"n{number + 1}" for number in range(count)])
        await cluster.up([])
        await cluster.boot()
        leader = await cluster.leader()
        order = sorted(cluster.names, key=lambda name: name != leader)
        starts, restart = [], cluster.restart

        async def dead():
            return {order.index(name) for name in order if await cluster.nodes[name].state() == "dead"}

        async def noted(name):
            starts.append((order.index(name), await dead()))
            await restart(name)

        cluster.restart = noted
        change(cluster)
        fault = ROLLING.make(cluster, {"order": order})
        try:
            found = await fault.inject() | await fault.verify()
        finally:
            await fault.heal()
            assert not await dead()
            await cluster.down()
        return order, found, starts

    return virtual_time.run(story())


@pytest.mark.parametrize(
    ("count", "first", "second", "last"),
    [(3, {1, 2}, {0, 2}, {0}), (4, {1, 2}, {0, 2}, {0}), (5, {1, 2}, {0, 2, 3, 4}, {0, 4})],
)
def test_the_successor_restarts_while_others_stay_behind(count, first, second, last):
    """Those return only when the leader is dead, so they must catch up from the successor."""
    order, found, starts = roll(count)
    assert starts[:2] == [(1, first), (2, second)]
    assert (found["successor"], found["behind"][0], "note" in found) == (order[1], order[2], False)
    assert found["states"] == {order[at]: "dead" for at in last}
    assert set(found["nodes"]) == {order[at] for at in first | second}


def test_a_server_that_does_not_serve_is_named(wording):
    """The fault goes on without it, and leaves the verdict to the checker of recovery."""

    async def why_silent(name):
        return "not ready" if name == "n2" else ""

    found = roll(3, lambda cluster: setattr(cluster, "why_silent", why_silent))[1]
    wording(found["note"], "n2", 20)


def test_a_server_that_survives_its_kill_is_an_error(wording):
    """What was killed before is healed."""

    async def ignore(number):
        pass

    with wording.raises(FaultError, "n3"):
        roll(3, lambda cluster: setattr(cluster.nodes["n3"], "signal", ignore))


@pytest.mark.parametrize(
    "params", [{"order": ["n1", "n2"]}, {"order": ["n1", "n2", "n2"]}, {"order": ["n1", "n2", "n3"], "gap_s": -1}]
)
def test_wrong_parameters_are_refused(params, wording):
    """The order has three different nodes, and the gap is a time."""
    with wording.raises(UsageError, "rolling-restart"):
        ROLLING.check(params, ["n1", "n2", "n3"])


def test_a_correct_system_is_valid_and_the_report_names_the_parts(tmp_path, wording):
    """Each fault is verified."""
    config = RunConfig(system="memory", nodes=3, nemesis=("rolling-restart",), time_limit_s=15, interval_s=6, rate=20)
    summary, history = run(config, tmp_path)
    assert (summary.verdict, [each.verified for each in history.faults]) == ("valid", [True, True])
    fault = history.faults[0]
    successor, (behind,), leader = (fault.params[name] for name in ("successor", "behind", "leader"))
    wording(fault_text(fault), "rolling-restart", successor, behind, leader)
