"""Which runs of the suite share a cluster."""

import pytest
from msgspec.structs import replace

from benchmarks.generated.controls import OVER_STORE
from kingslayer.clusters.systems.described.system import system_class
from kingslayer.harness.session.attempts import needs_own_cluster
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import Function, SuiteTest
from kingslayer.harness.session.suite.plan import Draw, SuiteOptions, plan_suite
from kingslayer.harness.session.suite.sharing import group_of, grouped, with_shared_rate
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from tests.harness.session.suite.test_suite_plan import plan_of, short_runs


def groups(reruns=None, **changes):
    simulated = plan_of()
    config = replace(simulated.options.defaults.config, **{"backend": "netns", **changes})
    plan = plan_suite(simulated.catalog, SuiteOptions(RunDefaults(config), reruns=reruns or {}))
    runs = short_runs(plan)
    assert sum(map(len, grouped(runs))) == len(runs)
    return {group[0].config.nemesis[0]: group for group in grouped(runs) if len(group) > 1}


def test_only_failovers_and_walks_are_shared():
    assert {faults: {run.config.workload for run in group} for faults, group in groups().items()} == {
        "leader-under-fire": {"register", "lock", "election", "lease", "task-claim"},
        "quorum-walk": {"register", "lock"},
    }


@pytest.mark.parametrize(
    "changes",
    [
        {"backend": "simulated"},
        {"nodes": 1},
        {"options": {"keys": "1"}},
        {"client_processes": 2},
        {"options": {"conditions": "killed+large"}},
        {"options": {"conditions": "7"}},
    ],
    ids=str,
)
def test_nothing_is_shared_where_that_could_change_a_verdict(changes):
    assert not groups(**changes)


def test_nodes_over_a_database_share_no_cluster():
    """The database may lose only its last write, which another workload's write would flush."""
    run, *_ = groups()["leader-under-fire"]
    test = next(test for test in plan_of().tests if test.id == run.test)
    over_database = system_class(str(OVER_STORE / "cache.toml"))()
    assert group_of(test, plan_of().catalog.system, run.config)
    assert not group_of(test, over_database, run.config)


def test_a_rerun_with_another_seed_runs_alone():
    failed, *others = groups()["leader-under-fire"]
    assert groups({failed.test: Draw(7)})["leader-under-fire"] == others


def test_reruns_with_drawn_conditions_run_alone():
    """With `--lf`, several further runs of one group come back with the same seed. Only a host would grow its state."""
    failed = groups()["leader-under-fire"]
    assert "leader-under-fire" not in groups({run.test: Draw(8, script_length=2) for run in failed})


def test_the_rate_is_divided_unless_the_user_has_set_it():
    configs = [run.config for run in groups()["leader-under-fire"]]
    assert [config.rate for config in with_shared_rate(configs)] == [40] * 5
    fixed = [replace(config, adapts=()) for config in configs]
    assert with_shared_rate(fixed) == fixed


def test_other_scenarios_have_no_group():
    run, *_ = groups()["leader-under-fire"]
    assert not group_of(
        SuiteTest(Function.SCENARIO, "", "register", "crash-in-rare-write"), plan_of().catalog.system, run.config
    )


@pytest.mark.parametrize(
    ("has_verdict", "cause", "runs_again"),
    [(True, None, False), (False, Cause.BOOT_FAILED, False), (False, Cause.TOO_FEW_OPERATIONS, True)],
)
def test_a_shared_run_without_a_verdict_runs_again_alone(has_verdict, cause, runs_again):
    """The other workloads cannot have caused a failed boot."""
    summary = Summary(verdict="valid" if has_verdict else "unknown", cause=cause)
    assert needs_own_cluster(Outcome(RunConfig(system="etcd"), summary)) is runs_again
