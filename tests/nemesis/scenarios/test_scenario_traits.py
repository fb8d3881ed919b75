"""Scenarios choose their workloads by the traits of primitives."""

from kingslayer import workloads
from kingslayer.harness.cluster.driving.scenario import workloads_of
from kingslayer.harness.cluster.registry import find_system
from kingslayer.nemesis.scenarios import FILES, shipped
from kingslayer.nemesis.scenarios.traits import ranked
from kingslayer.primitives.operation import Operation
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.registry import OWN


def test_a_workload_that_is_named_before_its_trait_ranks_higher():
    assert ranked(["election", "expiring", "set"]) == ["election", "lock", "task-claim", "lease", "set"]


def test_each_entry_of_a_shipped_scenario_is_a_trait_or_a_workload():
    for facts in (shipped(name).facts for name in FILES):
        assert {*ranked((*facts.workloads, *facts.also, *facts.short_suite))} <= workloads.every().keys()


def test_a_primitive_of_a_user_gets_each_scenario_once_and_displaces_no_workload(monkeypatch):
    monkeypatch.setitem(OWN, "permits", Primitive("permits", {"take": Operation("ttl_s")}))
    system = find_system("memory")
    for scenario in map(shipped, FILES):
        usual = workloads_of(scenario, system, ["register", "lock"])
        assert workloads_of(scenario, system, ["register", "lock", "permits"]) == [*usual, "permits"]
        assert workloads_of(scenario, system, ["permits"]) == ["permits"]
        assert "permits" in scenario.facts.seeing()
