"""What a session says about an orchestrator before its first run."""

import pytest
from msgspec.structs import replace

from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.driving.scenario import UNREADABLE_STORE, why_unfit
from kingslayer.harness.cluster.driving.takeover import Takeover
from kingslayer.harness.cluster.planning import planner
from kingslayer.harness.cluster.planning.measurements import Measurements, Setup
from kingslayer.harness.cluster.registry import find_system
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.cluster.untestable import lacks
from kingslayer.harness.request import Request
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import RecordedRun, RecordedTest, SessionRecord
from kingslayer.harness.session.result import result_of
from kingslayer.harness.session.suite.catalog import Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.plan import SuiteOptions, long_runs_early, plan_suite
from kingslayer.harness.session.suite.scope import scope_of
from kingslayer.harness.session.suite.takeovers import planned_lengths_s
from kingslayer.harness.session.views.page import page_of
from kingslayer.harness.session.views.situations import situation_rows
from kingslayer.history import checks
from kingslayer.history.causes import Cause, Problem
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.scenarios import shipped
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig
from kingslayer.promises import store_situations

DESCRIPTION = """
{top}
[services.db]
system = "{store}"
[server]
start = "sleep 1000 {{db}} {peers}"
work_lines = ["working"]
"""
LEASE = 'lease = { key = "leader", ttl_s = 60 }'
WITH_RECORD = 'fencing = true\nlease = { key = "leader", ttl_s = 3, record = { command = "true" } }'


@pytest.fixture
def described(tmp_path):
    def described(top="", peers="", store="redis"):
        file = tmp_path / f"system{len([*tmp_path.iterdir()])}.toml"
        file.write_text(DESCRIPTION.format(top=top, peers=peers, store=store))
        return find_system(str(file))("dev", {})

    return described


def left_out(system):
    return [name for what, change in lacks(system, 2) if "`ttl_s`" in change for name in what.split(", ")]


def test_the_tests_that_need_a_stated_lease_are_named(described):
    assert left_out(described()) == ["renewal-fails"]
    assert {"renewal-fails", "leader-loses-store", "leader-hands-over"} <= {*left_out(described(peers="{peers}"))}
    assert left_out(described(LEASE, peers="{peers}")) == []


def test_fencing_is_untested_without_the_record_of_the_store(described):
    assert "`fencing = true`" in dict(lacks(described(LEASE), 2))["fencing"]
    assert "`fencing = true`" not in dict(lacks(described(f"fencing = true\n{LEASE}"), 2))["fencing"]
    assert "fencing" not in dict(lacks(described(WITH_RECORD), 2))


def test_a_session_leaves_it_to_the_promise_of_fencing_to_say_that_it_is_untested(described):
    assert "fencing" not in scope_of(described(f"fencing = true\n{LEASE}"), {}, 2).untested


def test_a_single_node_lacks_no_takeover(described):
    assert not [*lacks(described(), 1)]


def test_the_page_lists_what_the_description_leaves_untested(described, tmp_path):
    record = SessionRecord(system="mine", header="", scope=scope_of(described(LEASE), {}, 2))
    page = page_of(tmp_path, result_of(record))
    assert {"fencing", "a failover of db"} <= {what for what, _ in page.untested}


def suite_of(tmp_path, top):
    file = tmp_path / f"suite{len([*tmp_path.iterdir()])}.toml"
    file.write_text(DESCRIPTION.format(top=top, peers="", store="redis"))
    config = configure(str(file), {"backend": "netns", "nodes": 3, "seed": 1})
    config = replace(config, adapts=("time_limit",))
    testbed = Testbed.find(config)
    config = testbed.fill(config)
    return plan_suite(Catalog(testbed, config), SuiteOptions(RunDefaults(config)))


def test_the_planned_lengths_grow_with_the_stated_takeover(tmp_path):
    def total_s(top):
        plan = suite_of(tmp_path, top)
        return sum(planned_lengths_s(plan, plan.short).values())

    assert total_s("") == 0
    assert 0 < total_s(LEASE.replace("60", "3")) < total_s(LEASE.replace("60", "20")) < total_s(LEASE)
    assert total_s("failover_s = 60") > total_s("failover_s = 3") > 0


def test_the_runs_that_a_lease_makes_longest_start_first(tmp_path):
    plan = suite_of(tmp_path, LEASE)
    lengths_s = planned_lengths_s(plan, plan.short)
    first, *others = long_runs_early([plan.run_of(test) for test in plan.short], lengths_s)
    in_order_s = [lengths_s[run.test] for run in others]
    assert first.test == plan.short[0].id
    assert in_order_s == sorted(in_order_s, reverse=True)


@pytest.mark.parametrize("scenario", ["renewal-fails", "statement-fails-once"])
@pytest.mark.parametrize(("store", "why"), [("redis", ""), ("etcd", UNREADABLE_STORE)])
def test_the_suite_plans_no_fault_at_a_lease_that_it_cannot_read(scenario, store, why, described):
    assert why_unfit(shipped(scenario), described(LEASE, store=store), 2, ["leadership"], {}) == why


@pytest.mark.parametrize("has_shown", [False, True])
def test_the_page_asks_only_for_what_no_run_has_shown(has_shown, described):
    counts = {store_situations.NEW_LEADERS: 15, store_situations.LEASE_FAULTS: 2} if has_shown else {}
    summary = Summary.of_problem(Problem(Cause.FAULT_MISSED, "missed"), 1)
    summary = replace(summary, checks=(replace(checks.gap("scenario", "missed"), counts=counts),))
    outcome = Outcome(RunConfig(system="mine", nemesis=("renewal-fails",)), summary)
    test = RecordedTest("test_scenario[renewal-fails]", "skipped", runs=(RecordedRun(outcome, is_scenario=True),))
    record = SessionRecord(system="mine", header="", scope=scope_of(described(LEASE), {}, 2), tests=[test])

    needs = " ".join(row.needs for row in situation_rows(result_of(record))["mine"])
    assert ("a standby that takes over" in needs, "`key`" in needs) == (not has_shown, not has_shown)


@pytest.mark.parametrize(("store", "actions"), [("redis", 2), ("postgres", 3)])
def test_only_a_store_with_conflicts_gets_their_episode(described, store, actions):
    system = described(LEASE, store=store)
    config = RunConfig(system="mine", nodes=3, workload="leadership", nemesis=("statement-fails",), seed=1)
    config = replace(config, adapts=("time_limit",))
    topology = topology_of(system)
    setup = Setup(drafted=plan_run(config, topology=topology), info=info_of(system), omitted={})
    planned = planner.plan(Request(config), topology, Measurements(setup=setup, takeover=Takeover(60)))

    steps = planned.schedule.steps
    assert sorted(step.params["action"] for step in steps) == ["conflict", "lose", "refuse"][-actions:]
    assert [step.episode for step in steps] == [1, 2, 3][:actions]
    assert 0 < planned.config.time_limit_s - steps[-1].stop_s < 30
