"""Which runs a hunt chooses. None is done."""

import dataclasses
from pathlib import Path

import pytest

from kingslayer import workloads
from kingslayer.api.errors import ContractError, UsageError
from kingslayer.harness.bugs.published import why_unpromised
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.registry import find_system
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.session.hunt import sources_of
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.sources.further import FurtherRuns, SwarmRuns
from kingslayer.harness.session.sources.source import Listed
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.schedule.run_plan import families_of
from kingslayer.options.config import RunConfig
from tests.harness.session.planned import chosen, hunt_of
from tests.source import ROOT
from tests.wording import gives

OF_PAUSES = {name for name in scenarios.FILES if scenarios.shipped(name).families() == ["pause"]}


def families_in(configs):
    """Return the families that these runs plan. Raise if one of the runs is not possible."""
    testbed = testbeds.Testbed.find(configs[0])
    schedules = (testbed.prepare(config, Quiet()).schedule for config in configs)
    return {name for schedule in schedules for name in families_of(schedule)}


def all_runs(tests):
    """Return some swarm runs, and two runs of each test of the suite."""
    of_suite = [tests.plan.run_of(test, offset).config for test in tests.of_suite for offset in (0, 1)]
    return [*chosen(tests, 30), *of_suite]


def state_facts(monkeypatch, **facts):
    memory = find_system("memory")
    monkeypatch.setattr(memory, "info", dataclasses.replace(memory.info, **facts))


def test_all_workloads_scenarios_and_families_have_their_turn():
    """Some runs have no faults."""
    tests = hunt_of("coordinator", backend="simulated")
    configs = chosen(tests, 150)
    assert {config.workload for config in configs} == {*tests.plan.catalog.workloads}
    assert {config.nodes for config in configs} == {1, 3, 4, 5}
    assert () in {config.nemesis for config in configs}
    assert {"partition", "power", "membership", "rolling-restart"} <= families_in(configs)
    assert {"blackout", "wrong-clocks", "old-leader-leads-again"} <= {test.scenario for test in tests.of_suite}


def test_the_values_of_the_user_prevail_and_the_seed_decides_the_rest():
    values = {"backend": "simulated", "rate": 7.0, "nodes": 4, "concurrency": 5, "options": {"entries": "200"}}
    configs = all_runs(hunt_of("coordinator", **values))
    assert {(run.rate, run.nodes, run.concurrency, run.options["entries"]) for run in configs} == {(7, 4, 5, "200")}
    assert all_runs(hunt_of("coordinator", **values)) == configs != all_runs(hunt_of("coordinator", seed=2, **values))


@pytest.mark.parametrize(
    ("faults", "values", "played", "families"),
    [
        (("blackout",), {}, {"blackout"}, set()),
        (("pause",), {}, OF_PAUSES, {"pause"}),
        (("pause", "blackout"), {}, {"blackout", *OF_PAUSES}, {"pause"}),
        (("pause",), {"nodes": 1}, {"leases-under-pauses"}, {"pause"}),
        (("partition",), {"nodes": 2}, {"even-split", "leader-in-minority"}, {"partition"}),
        (("mine.toml",), {}, {"mine.toml"}, set()),
        (("none",), {}, set(), set()),
    ],
)
def test_named_faults_decide_the_scenarios(faults, values, played, families, tmp_path, monkeypatch):
    """A hunt has those that are named, and those that need only the named families and fit its nodes."""
    monkeypatch.chdir(tmp_path)
    Path("mine.toml").write_text(scenarios.FILES["blackout"].read_text())
    tests = hunt_of("coordinator", ("lease", "register", "watch"), faults, backend="simulated", **values)
    assert {name for config in chosen(tests, 30) for name in config.nemesis} == played | families
    assert not tests.of_suite


@pytest.mark.parametrize("family", ["partition", "rolling-restart"])
def test_no_cluster_is_too_small_for_a_named_family(family):
    assert families_in(chosen(hunt_of("memory", faults=(family,)), 30)) == {family}


def test_swarm_runs_get_half_of_the_time_and_then_comes_the_suite():
    """The short suite is first. Further runs use up the rest."""
    tests = hunt_of("memory")
    now_s = 0
    session = Session(RunJournal(None, 1, clock=lambda: now_s), seconds=100)
    sources = [*sources_of(tests, session, lambda: False)]
    assert [*map(type, sources)] == [SwarmRuns, Listed, FurtherRuns]
    assert [request.test for request in sources[1].take()] == [tests.plan.short[0].id]

    now_s = 49
    assert not any(source.is_late() for source in sources)
    now_s = 50
    assert [source.is_late() for source in sources] == [True, False, False]


def test_a_scenario_gets_its_workloads_and_small_settings():
    """A scenario in a hunt keeps its own timeout, and has enough nodes."""
    configs = chosen(hunt_of("coordinator", faults=("voter-restarts",), backend="simulated"), 20)
    assert {config.workload for config in configs} <= {*scenarios.shipped("voter-restarts").facts.seeing()}
    assert {config.options["entries"] for config in configs} == {"10", "20"}
    assert {config.op_timeout_s for config in configs} == {RunConfig(system="").op_timeout_s}
    assert {config.nodes for config in configs} == {3, 4, 5}


@pytest.mark.parametrize("survived", ["pause", "partition"])
def test_a_system_gets_only_the_faults_that_it_survives(monkeypatch, survived):
    """The user may ask for others."""
    state_facts(monkeypatch, survives=(survived,))
    assert families_in(all_runs(hunt_of("memory"))) - {"idle", "grow"} == {survived}
    assert families_in(chosen(hunt_of("memory", faults=("common",)), 10)) - {"idle"} == {survived}
    assert families_in(chosen(hunt_of("memory", faults=("kill",)), 10)) == {"kill"}


@pytest.mark.parametrize(("member", "value"), [("failover_s", "30 s"), ("survives", "pause"), ("survives", ["nap"])])
def test_a_wrong_member_of_a_system_is_named(monkeypatch, member, value):
    """A wrong fact is the system's mistake, and no run begins."""
    state_facts(monkeypatch, **{member: value})
    with pytest.raises(ContractError, match=member):
        hunt_of("memory")


@pytest.mark.netns
def test_nats_flushes_if_it_can_and_has_no_power_failure_if_it_cannot():
    new = all_runs(hunt_of("nats:2.15.1", backend="netns"))
    assert {(config.options["fsync"], "reads" in config.options) for config in new} == {("on", False)}
    assert {"log", "queue"} <= {config.workload for config in new}
    assert "power" in families_in(new)
    assert "power" not in families_in(all_runs(hunt_of("nats:2.9.10", backend="netns")))


@pytest.mark.netns
def test_redis_has_no_failover_unless_the_user_names_the_fault():
    """A group of faults that leaves nothing is a mistake, and no hunt without faults."""
    configs = all_runs(hunt_of("redis:7.0.15", backend="netns"))
    assert not [name for name in families_in(configs) - {"idle", "grow"} if why_unpromised(configs[0], name)]
    assert families_in(chosen(hunt_of("redis:7.0.15", faults=("kill",), backend="netns"), 5)) == {"kill"}
    with pytest.raises(UsageError) as caught:
        hunt_of("redis:7.0.15", faults=("common",), backend="netns")
    assert gives(caught.value, "redis", "common")


@pytest.mark.netns
def test_a_described_system_can_be_hunted():
    """A described system gets the workloads of its facets, and no option of the hunt's."""
    configs = chosen(hunt_of(str(ROOT / "examples/described/kingslayer.toml"), backend="netns"), 9)
    assert len(configs) == 9
    assert all({*config.options} <= {*workloads.find(config.workload)({}).options} for config in configs)
