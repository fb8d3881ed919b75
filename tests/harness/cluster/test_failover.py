"""A cluster that promises failovers must have them, whatever its workload is and whatever it reports."""

from dataclasses import replace

import pytest

from kingslayer import Definite, NodeStatus, NotLeader
from kingslayer.api.errors import ErrorReply
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.history.causes import Cause
from tests.core_workloads import CORE_WORKLOADS
from tests.harness.evidence_systems import Intercepted, now_s
from tests.harness.silent import Silent

SCENARIO = "leader-stays-dead"


class FixedLeader(Intercepted):
    """Only n1 ever leads and serves."""

    info = replace(Memory.info, available=True, failover_s=1)

    async def boot(self, nodes):
        self.first = nodes[0]
        await super().boot(nodes)

    async def status(self, node):
        await super().status(node)
        return NodeStatus(role="leader" if node.name == "n1" else "follower", term=1)

    async def call(self, name, method, *args):
        if method.__self__._node.name != "n1":
            raise NotLeader
        return await method(*args)


class WithoutStatus(FixedLeader):
    status = None


class Proxies(WithoutStatus):
    """Nothing shows that n1 leads: the others pass requests on to it."""

    async def call(self, name, method, *args):
        if self.first.dead():
            raise ErrorReply("502")
        return await method(*args)


class OnlyStatesItsTime(FixedLeader):
    info = replace(Memory.info, failover_s=1)


class PromisesNothing(FixedLeader):
    info = Memory.info


class WaitsForOldLocks(WithoutStatus):
    """It is correct: after n1's death, it grants nothing for as long as the longest lock so far."""

    longest_s = alive_s = 0.0

    async def call(self, name, method, *args):
        if not self.first.dead():
            self.alive_s = now_s()
        elif now_s() < self.alive_s + self.longest_s:
            raise Definite("old locks may be valid")
        if "acquire" in name:
            self.longest_s = max(self.longest_s, args[1])
        return await method(*args)


def play(store, system, workload="register", scenario=SCENARIO):
    name = system if isinstance(system, str) else f"{__name__}:{system.__name__}"
    values = {"backend": "simulated", "nodes": 3, "seed": 1, "rate": 30.0, "workload": workload, "nemesis": (scenario,)}
    return testbeds.run(configure(name, values), store, Silent()).summary


@pytest.mark.parametrize("workload", CORE_WORKLOADS)
@pytest.mark.parametrize(
    ("system", "kinds"),
    [
        (FixedLeader, {"outage", "no successor"}),
        (WithoutStatus, {"outage"}),
        (Proxies, {"outage"}),
        (OnlyStatesItsTime, {"no successor"}),
    ],
)
def test_a_cluster_that_never_fails_over_is_invalid(system, kinds, workload, tmp_path):
    """The leader stays dead for long enough to prove it."""
    summary = play(tmp_path, system, workload)
    assert {anomaly.kind for anomaly in summary.anomalies} == kinds, summary.reasons


@pytest.mark.parametrize(
    ("system", "workload"), [*(("coordinator", name) for name in CORE_WORKLOADS), (WaitsForOldLocks, "lock")]
)
def test_a_cluster_that_fails_over_is_valid(system, workload, tmp_path):
    """The run counts the failover."""
    summary = play(tmp_path, system, workload)
    assert summary.verdict == "valid", summary.reasons
    assert any(check.counts.get("failovers") for check in summary.checks)


@pytest.mark.parametrize("scenario", ["leader-wakes-alone", "successor-writes-once"])
@pytest.mark.parametrize(("system", "cause"), [(FixedLeader, Cause.UNDECIDED), (PromisesNothing, Cause.FAULT_MISSED)])
def test_a_scenario_without_a_successor_is_not_valid(system, cause, scenario, tmp_path):
    """The suite may skip it only if the system does not promise failovers."""
    summary = play(tmp_path, system, scenario=scenario)
    assert (summary.verdict, summary.cause) == ("unknown", cause)
