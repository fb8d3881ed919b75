"""The swarm runs of a night under pytest, as data."""

import dataclasses
import shlex
import subprocess
import sys

import msgspec
import pytest
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.registry import find_system
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.sources.further import SwarmRuns
from kingslayer.harness.session.suite import swarm
from kingslayer.harness.session.suite.entry import SWARM
from kingslayer.harness.session.suite.plan import swarm_tests
from kingslayer.harness.session.suite.rules import SuiteRules, has_missed
from kingslayer.harness.session.suite.under_test import UnderTest
from kingslayer.history.causes import Cause, Problem
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.scenarios import shipped
from kingslayer.options.config import RunConfig
from tests.harness.session.planned import swarm_runs

PRINTS_THE_PLAN = """
import msgspec
from kingslayer.harness.plugin.further_seeds import FurtherSeeds
from kingslayer.harness.plugin.items import entry_of

def pytest_collection_finish(session):
    (item,) = session.items
    (plugin,) = (each for each in session.config.pluginmanager.get_plugins() if isinstance(each, FurtherSeeds))
    config = plugin._cluster.under_test.plan.run_of(entry_of(item)).config
    (session.config.rootpath / "planned.json").write_bytes(msgspec.json.encode(config))
"""


def night(system="coordinator", backend="simulated", nodes=5, **values):
    values |= {"backend": backend, "nodes": nodes, "seed": 1}
    config = configure(system, values)
    return UnderTest(testbeds.Testbed.find(config), config, values)


def requests_of(under_test, count):
    return swarm_runs(under_test.plan, swarm_tests(under_test.plan), count)


@pytest.mark.netns
def test_a_night_draws_sizes_loads_workloads_and_scenarios():
    """Each of these runs is possible, and none fails the night by a miss."""
    etcd = night("etcd", "netns")
    requests = requests_of(etcd, 120)
    configs = [request.config for request in requests]
    assert {config.nemesis for config in configs} == {(name,) for name in swarm.SCENARIOS}
    assert {config.workload for config in configs} == {*etcd.catalog.workloads}
    assert {config.nodes for config in configs} == {*swarm.SIZES}
    assert {config.rate for config in configs} >= {*swarm.RATES}
    assert {config.concurrency for config in configs} >= {*swarm.CLIENTS}
    assert {config.op_timeout_s for config in configs} == {*swarm.TIMEOUTS_S}
    assert all(etcd.testbed.prepare(config, Quiet()).schedule.steps for config in configs)
    assert all(has_missed(request, Cause.FAULT_MISSED) for request in requests)


def test_the_suite_itself_has_only_the_scenario_swarm():
    assert {test.scenario for test in night().plan.tests} & {*swarm.SCENARIOS} == {SWARM}


def test_the_weights_name_only_what_exists():
    """A misspelt name would silently never have its turn."""
    assert all(map(shipped, swarm.SCENARIOS))
    assert {*swarm.WORKLOADS} <= {*workloads.every()}


@pytest.mark.parametrize(
    ("nodes", "nodes_min", "sizes"),
    [(1, 1, {1}), (2, 1, {1, 2}), (3, 1, {1, 3}), (7, 1, {1, 3, 4, 5, 7}), (5, 2, {3, 4, 5}), (5, 4, {4, 5})],
)
def test_a_size_is_between_the_least_of_the_system_and_that_of_the_session(nodes, nodes_min, sizes, monkeypatch):
    memory = find_system("memory")
    monkeypatch.setattr(memory, "info", dataclasses.replace(memory.info, nodes_min=nodes_min))
    assert {request.config.nodes for request in requests_of(night("memory", nodes=nodes), 250)} == sizes


def test_a_long_absence_has_the_load_that_fills_a_log():
    configs = [request.config for request in requests_of(night(), 40) if request.config.nemesis == ("long-absence",)]
    assert {(config.nodes, config.rate, config.concurrency) for config in configs} == {(3, 900, 60)}


def test_a_drawn_option_yields_to_one_of_the_user_that_it_cannot_be_combined_with():
    configs = [request.config for request in requests_of(night(options={"watches": "long"}), 40)]
    assert {config.options.get("compactions", "behind") for config in configs} == {"behind"}


def test_a_scenario_that_the_servers_refuse_is_dropped_for_all_workloads():
    """This also holds after an interruption."""
    plan = night().plan
    journal = RunJournal(None, 1)
    source = SwarmRuns(plan, swarm_tests(plan), journal, lambda: False)
    (request,) = source.take()
    refusal = Outcome(request.config, Summary.of_problem(Problem(Cause.REFUSED, "no", "disk")), is_refused=True)
    source.learn(request, [refusal])
    journal.add(request, refusal)

    for chooser in (source, SwarmRuns(plan, swarm_tests(plan), journal, lambda: False)):
        assert request.config.nemesis not in {chooser.take()[0].config.nemesis for _ in range(40)}


@pytest.mark.netns
@pytest.mark.parametrize("scenario", swarm.SCENARIOS)
def test_the_command_that_a_swarm_run_prints_plans_the_same_run(scenario, tmp_path):
    """The command fixes the drawn load, so only what the run may still adapt differs."""
    etcd = night("etcd", "netns")
    request = [request for request in requests_of(etcd, 60) if request.config.nemesis == (scenario,)][-1]
    command = SuiteRules(etcd.plan, RunJournal(None, 1), (), etcd.given, is_strict=False).replay(request)

    (tmp_path / "pytest.ini").touch()
    (tmp_path / "prints_the_plan.py").write_text(PRINTS_THE_PLAN)
    words = [sys.executable, "-m", *shlex.split(command), "--collect-only", "-p", "prints_the_plan"]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr

    planned = msgspec.json.decode((tmp_path / "planned.json").read_bytes(), type=RunConfig)
    assert replace(planned, adapts=()) == replace(request.config, adapts=())
    assert {*planned.adapts} == {*request.config.adapts} - {*request.drawn}
