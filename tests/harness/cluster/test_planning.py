"""The plan of a run, as a function of what was asked, the topology and the measurements."""

import math
from dataclasses import replace

import pytest

from kingslayer.api.system_info import SystemInfo
from kingslayer.api.topology import Topology
from kingslayer.harness.cluster.driving.takeover import Takeover
from kingslayer.harness.cluster.planning.planner import Asked, Holds, Measurements, plan
from kingslayer.nemesis.scenarios.over_store import ANY_ORCHESTRATOR
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig

REPLICATED = Topology()
NO_FACTS = SystemInfo()


def asked(nemesis, info=NO_FACTS, **settings):
    usual = {"system": "etcd", "backend": "netns", "nodes": 3, "seed": 1, "adapts": ("time_limit",)}
    config = RunConfig(nemesis=(nemesis,), **usual | settings)
    return Asked(config=config, draft=plan_run(config), info=info, promises_failover=True)


def first_length_s(planned):
    first = planned.schedule.steps[0]
    return round(first.stop_s - first.start_s, 2)


def test_the_same_values_give_the_same_plan():
    question = asked("leader-wakes-alone")
    assert plan(question, REPLICATED, Measurements(failover_s=1)) == plan(
        question, REPLICATED, Measurements(failover_s=1)
    )
    assert question == asked("leader-wakes-alone")


def test_a_scenario_counts_in_measured_failovers():
    quick, slow = (
        plan(asked("leader-wakes-alone"), REPLICATED, Measurements(failover_s=seconds)) for seconds in (1, 4)
    )
    assert (quick.failover_s, slow.failover_s) == (1.5, 6)
    assert first_length_s(slow) == pytest.approx(4 * first_length_s(quick), rel=0.01)
    assert slow.config.time_limit_s >= slow.schedule.steps[-1].stop_s


def test_a_leader_without_a_successor_counts_only_against_a_promise():
    question = asked("leader-wakes-alone")
    never = Measurements(failover_s=math.inf)
    assert plan(question, REPLICATED, never).no_successor_s
    assert not plan(replace(question, promises_failover=False), REPLICATED, never).no_successor_s
    assert not plan(replace(question, omitted=["pause"]), REPLICATED, never).no_successor_s


def test_an_unknown_leader_gets_an_episode_for_each_node():
    question = asked("leader-wakes-alone", nodes=5, time_limit_s=1, adapts=())
    aimed = plan(question, REPLICATED, Measurements())
    blind = plan(question, REPLICATED, Measurements(is_leader_unknown=True))
    assert blind.schedule.steps[-1].episode >= 5 > aimed.schedule.steps[-1].episode
    assert blind.length_if_aimed == (aimed.config.time_limit_s, len(aimed.schedule.steps))


def test_a_fault_waits_longer_for_a_write_if_old_holds_may_block_it():
    def within_s(grace_s):
        planned = plan(asked("leader-stays-dead"), REPLICATED, Measurements(holds=Holds(grace_s=grace_s)))
        return planned.schedule.steps[0].write_within_s

    assert within_s(20) == within_s(0) + 20


def test_the_episodes_of_an_orchestrator_outlast_its_takeover():
    planned = plan(asked("leader-loses-store"), ANY_ORCHESTRATOR, Measurements(takeover=Takeover(10)))
    assert first_length_s(planned) == 13
    assert planned.failover_s == 15


def test_a_declared_failover_time_is_not_scaled():
    question = asked("leader-loses-store", SystemInfo(failover_s=10))
    assert plan(question, ANY_ORCHESTRATOR, Measurements(takeover=Takeover(10))).failover_s == 10


@pytest.mark.parametrize(("interval_s", "waits"), [(2, True), (0.5, False)])
def test_random_faults_wait_for_a_recovery_unless_they_are_dense(interval_s, waits):
    assert bool(plan(asked("kill", interval_s=interval_s), REPLICATED, Measurements()).schedule.waits) == waits


@pytest.mark.parametrize(
    ("topology", "omitted", "zones"),
    [(ANY_ORCHESTRATOR, [], {True, False}), (ANY_ORCHESTRATOR, ["service-cut"], {None}), (REPLICATED, [], {None})],
)
def test_only_nodes_without_peers_lose_their_store_in_a_partition(topology, omitted, zones):
    planned = plan(replace(asked("partition"), omitted=omitted), topology, Measurements())
    assert {step.params.get("zones") for step in planned.schedule.steps} == zones


def test_in_virtual_time_nothing_adapts_after_the_plan():
    assert plan(asked("kill", backend="simulated"), REPLICATED, Measurements()).config.adapts == ()
