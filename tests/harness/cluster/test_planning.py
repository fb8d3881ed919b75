"""The plan of a run, as a function of what was asked, the topology and the measurements."""

import math
from dataclasses import dataclass, replace

import pytest

from kingslayer.api.system_info import SystemInfo
from kingslayer.api.topology import Topology
from kingslayer.harness.cluster.driving.takeover import Takeover
from kingslayer.harness.cluster.planning.measurements import Holds, Measurements, Setup
from kingslayer.harness.cluster.planning.plan import Adapts
from kingslayer.harness.cluster.planning.planner import plan
from kingslayer.harness.request import Request
from kingslayer.nemesis.scenarios.over_store import ANY_ORCHESTRATOR
from kingslayer.nemesis.schedule.file import dump
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig

REPLICATED = Topology()
NO_FACTS = SystemInfo()


@dataclass
class Question:
    request: Request
    setup: Setup

    def plan(self, topology, **measured):
        return plan(self.request, topology, Measurements(setup=self.setup, **measured))

    def but(self, **setup):
        return Question(self.request, replace(self.setup, **setup))


def asked(nemesis, info=NO_FACTS, **settings):
    usual = {"system": "etcd", "backend": "netns", "nodes": 3, "seed": 1, "adapts": ("time_limit",)}
    config = RunConfig(nemesis=(nemesis,), **usual | settings)
    return Question(Request(config), Setup(drafted=plan_run(config), info=info, promises_failover=True))


def first_length_s(planned):
    first = planned.schedule.steps[0]
    return round(first.stop_s - first.start_s, 2)


def test_the_same_values_give_the_same_plan():
    question = asked("leader-wakes-alone")
    assert question.plan(REPLICATED, failover_s=1) == question.plan(REPLICATED, failover_s=1)
    assert question == asked("leader-wakes-alone")


def test_a_scenario_counts_in_measured_failovers():
    quick, slow = (asked("leader-wakes-alone").plan(REPLICATED, failover_s=seconds) for seconds in (1, 4))
    assert (quick.failover_s, slow.failover_s) == (1.5, 6)
    assert first_length_s(slow) == pytest.approx(4 * first_length_s(quick), rel=0.01)
    assert slow.config.time_limit_s >= slow.schedule.steps[-1].stop_s


def test_a_leader_without_a_successor_counts_only_against_a_promise():
    question = asked("leader-wakes-alone")
    assert question.plan(REPLICATED, failover_s=math.inf).no_successor_s
    assert not question.but(promises_failover=False).plan(REPLICATED, failover_s=math.inf).no_successor_s
    assert not question.but(omitted=["pause"]).plan(REPLICATED, failover_s=math.inf).no_successor_s


def test_an_unknown_leader_gets_an_episode_for_each_node():
    question = asked("leader-wakes-alone", nodes=5, time_limit_s=1, adapts=())
    aimed = question.plan(REPLICATED)
    blind = question.plan(REPLICATED, is_leader_unknown=True)
    assert blind.schedule.steps[-1].episode >= 5 > aimed.schedule.steps[-1].episode
    assert blind.length_if_aimed == (aimed.config.time_limit_s, len(aimed.schedule.steps))


def test_a_fault_waits_longer_for_a_write_if_old_holds_may_block_it():
    def within_s(grace_s):
        planned = asked("leader-stays-dead").plan(REPLICATED, holds=Holds(grace_s=grace_s))
        return planned.schedule.steps[0].write_within_s

    assert within_s(20) == within_s(0) + 20


def test_the_episodes_of_an_orchestrator_outlast_its_takeover():
    planned = asked("leader-loses-store").plan(ANY_ORCHESTRATOR, takeover=Takeover(10))
    assert first_length_s(planned) == 13
    assert planned.failover_s == 15


def test_a_declared_failover_time_is_not_scaled():
    question = asked("leader-loses-store", SystemInfo(failover_s=10))
    assert question.plan(ANY_ORCHESTRATOR, takeover=Takeover(10)).failover_s == 10


@pytest.mark.parametrize(("interval_s", "waits"), [(2, True), (0.5, False)])
def test_random_faults_wait_for_a_recovery_unless_they_are_dense(interval_s, waits):
    assert bool(asked("kill", interval_s=interval_s).plan(REPLICATED).schedule.waits) == waits


@pytest.mark.parametrize(
    ("topology", "omitted", "zones"),
    [(ANY_ORCHESTRATOR, [], {True, False}), (ANY_ORCHESTRATOR, ["service-cut"], {None}), (REPLICATED, [], {None})],
)
def test_only_nodes_without_peers_lose_their_store_in_a_partition(topology, omitted, zones):
    planned = asked("partition").but(omitted=omitted).plan(topology)
    assert {step.params.get("zones") for step in planned.schedule.steps} == zones


def test_in_virtual_time_nothing_adapts_after_the_plan():
    assert asked("kill", backend="simulated").plan(REPLICATED).config.adapts == ()


def test_only_the_values_that_the_user_left_open_adapt():
    assert asked("kill", adapts=("rate",)).plan(REPLICATED).adapts == Adapts(rate=True)
    assert asked("kill", adapts=("rate",), backend="simulated").plan(REPLICATED).adapts == Adapts()


def test_an_anomaly_does_not_end_the_faults_before_the_users_time_limit():
    assert asked("kill").plan(REPLICATED).faults_last_s == 0
    assert asked("kill", adapts=(), time_limit_s=30).plan(REPLICATED).faults_last_s == 30


def test_a_replay_adds_nothing_and_skips_nothing(tmp_path):
    first = asked("kill").plan(REPLICATED)
    dump(first.schedule, tmp_path / "schedule.json")
    replay = asked("kill", schedule=str(tmp_path / "schedule.json")).plan(REPLICATED)

    assert replay.schedule == first.schedule
    assert (first.fills_fault_defaults, first.may_go_overtime) == (True, True)
    assert (replay.fills_fault_defaults, replay.may_go_overtime, replay.faults_last_s) == (False, False, None)
