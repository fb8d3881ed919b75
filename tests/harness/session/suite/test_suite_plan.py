"""The plan of the suite, as data."""

import subprocess
import sys
from itertools import pairwise

from msgspec.structs import replace

from kingslayer.harness.cluster.configure import FAULT_S_MIN, configure
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.session.attempts import STRETCH, second_attempt
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.suite.catalog import HALVES, Catalog
from kingslayer.harness.session.suite.defaults import RunDefaults
from kingslayer.harness.session.suite.entry import Function
from kingslayer.harness.session.suite.plan import SuiteOptions, long_runs_early, plan_suite
from kingslayer.harness.session.suite.planned_run import MIX_S_MIN, RATE, SCRIPTS
from kingslayer.harness.session.suite.rules import has_missed
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.op import FINAL, RUN, WAIT, Op
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.scenarios import shipped
from kingslayer.promises import restart_situations
from kingslayer.workloads.scripts.options import SCRIPT_LENGTH


def plan_of(seed=1, **options):
    config = configure("coordinator", {"backend": "simulated", "nodes": 5, "seed": seed})
    testbed = Testbed.find(config)
    config = testbed.fill(config)
    return plan_suite(Catalog(testbed, config), SuiteOptions(RunDefaults(config), **options))


def short_runs(plan):
    return [plan.run_of(test) for test in plan.short]


def test_planning_needs_no_pytest():
    code = (
        f"import sys, {__name__} as tests; assert tests.short_runs(tests.plan_of()); assert 'pytest' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


def test_the_seed_alone_decides_the_runs():
    assert short_runs(plan_of(1)) == short_runs(plan_of(1)) != short_runs(plan_of(2))


def test_the_short_suite_has_only_tests_that_fit():
    plan = plan_of()
    assert any(test.why_unfit for test in plan.tests)
    assert not any(test.why_unfit for test in plan.short)
    assert len({test.id for test in plan.tests}) == len(plan.tests)


def scenarios_on(nodes, seed=1, **options):
    """Return the scenarios of the short suite and of all tests, for a service that is no general store."""
    config = configure("coordinator", {"backend": "simulated", "nodes": nodes, "seed": seed})
    testbed = Testbed.find(config)
    config = testbed.fill(config)
    catalog = Catalog(testbed, config)
    catalog.is_store = False
    plan = plan_suite(catalog, SuiteOptions(RunDefaults(config), **options))
    return [test.scenario for test in plan.short], {test.scenario for test in plan.tests}


def test_a_single_node_plays_restarts_in_halves_that_displace_no_test():
    halves = HALVES["restarts"]
    short, full = scenarios_on(1)
    assert {*halves} <= {*short}
    assert "restarts" not in full

    with_whole, _ = scenarios_on(1, selection="restarts-lock")
    assert "restarts" in with_whole
    assert sorted(name for name in short if name not in halves) == sorted(n for n in with_whole if n != "restarts")
    assert scenarios_on(3)[1] & {"restarts", *halves} == {"restarts"}


def test_the_halves_have_the_faults_and_the_options_of_the_whole():
    """The second half begins with the last fault of the first."""
    for name, halves in HALVES.items():
        whole = shipped(name)
        first, second = ([replace(fault, at=0, optional=True) for fault in shipped(half).faults] for half in halves)
        assert first[-1] == second[0]
        assert first + second[1:] == [replace(fault, at=0) for fault in whole.faults]
        assert all(
            replace(shipped(half).facts, suite=True, mistake=whole.facts.mistake) == whole.facts for half in halves
        )


def test_the_short_suite_plays_each_pair_of_restarts_that_is_a_situation_and_no_other():
    for nodes in (1, 3):
        short, _ = scenarios_on(nodes)
        played = [shipped(name).faults for name in {*short} & {"restarts", *HALVES["restarts"]}]
        pairs = {(first.kind, second.kind) for faults in played for first, second in pairwise(faults)}
        assert pairs == {(first.family, second.family) for first, second in restart_situations.BY_ENDINGS}


def test_a_rerun_repeats_the_further_run_that_failed():
    """Its mix of faults, its conditions and its scripts are the same in a session with another seed."""
    night = plan_of(1)
    further = {test.id: night.run_of(test, 2).config for test in night.tests if not test.why_unfit}
    rerun = plan_of(99, reruns={test: night.options.draw_of(test, 2) for test in further})
    assert {test.id: rerun.run_of(test).config for test in rerun.tests if test.id in further} == further


def test_each_further_run_goes_on_to_other_conditions():
    plan = plan_of(7)
    test = next(test for test in plan.short if test.scenario == "leader-under-fire")
    assert [plan.run_of(test, offset).config.options["conditions"] for offset in range(4)] == [
        "yes",
        "few-8",
        "few-9",
        "few-10",
    ]


def after_a_miss(request):
    return second_attempt(request, Outcome(request.config, Summary(verdict="unknown", cause=Cause.FAULT_MISSED)))


def test_only_a_scenario_gets_a_second_attempt_and_no_third():
    plan = plan_of()
    runs = {test.function: plan.run_of(test) for test in plan.short}
    retry = after_a_miss(runs[Function.SCENARIO])
    assert retry.config.time_limit_s > runs[Function.SCENARIO].config.time_limit_s
    assert after_a_miss(retry) is None
    assert after_a_miss(runs[Function.LIFE_CYCLES]) is None


def test_the_swarm_runs_of_a_night_differ_and_get_no_second_attempt():
    plan = plan_of()
    test = next(test for test in plan.short if test.scenario == "swarm")
    further = [plan.run_of(test, offset) for offset in range(1, 5)]
    assert len({str(run.drawn) for run in further}) > 1
    assert [after_a_miss(run) for run in further] == [None] * 4
    assert after_a_miss(plan.run_of(test)) is not None


def test_only_a_swarm_run_with_a_drawn_load_may_starve():
    plan = plan_of()
    swarm = next(test for test in plan.short if test.scenario == "swarm")
    drawn = plan.run_of(swarm, seed_offset=1)
    assert {cause for cause in Cause if has_missed(drawn, cause)} == {Cause.FAULT_MISSED, Cause.TOO_FEW_OPERATIONS}
    assert {cause for cause in Cause if has_missed(plan.run_of(swarm), cause)} == {Cause.FAULT_MISSED}


def test_a_swarm_run_may_not_starve_on_a_healed_cluster_unless_the_machine_is_busy():
    plan = plan_of()
    drawn = plan.run_of(next(test for test in plan.short if test.scenario == "swarm"), seed_offset=1)

    def is_excused(f, event_type, value):
        history = History([Op(0, 0, RUN, event_type, f, None, None, value)])
        return has_missed(drawn, Cause.TOO_FEW_OPERATIONS, history)

    in_vain = {"what": "a successful write", "waited_s": 60.0}
    assert not is_excused(WAIT, "info", in_vain)
    assert not is_excused(FINAL, "ok", {"cut_off": True})
    assert is_excused(WAIT, "info", in_vain | {"machine": "a flush took 2 s"})
    assert is_excused(FINAL, "ok", None)


def test_a_long_run_starts_early():
    """Only the first run stays ahead of it, and the others keep their order."""
    run = short_runs(plan_of())[0]
    runs = [replace(run, config=replace(run.config, time_limit_s=seconds)) for seconds in (8, 16, 10, 30, 12)]
    assert [run.config.time_limit_s for run in long_runs_early(runs)] == [8, 30, 16, 12, 10]


def test_a_run_whose_faults_wait_for_scripts_begins_early():
    assert long_runs_early(short_runs(plan_of()))[1].config.nemesis == ("leader-under-fire",)


def test_a_second_attempt_has_the_next_seed_and_keeps_its_longer_time():
    run = next(run for run in short_runs(plan_of()) if run.may_miss)
    for backend, stretch in (("simulated", 1), ("netns", STRETCH)):
        config = replace(run.config, backend=backend)
        retry = after_a_miss(replace(run, config=config)).config
        assert (retry.seed, retry.stretch) == (config.seed + 1, stretch)
        assert {*config.adapts} - {*retry.adapts} == {"time_limit"}


def test_each_run_gets_the_time_the_rate_and_the_scripts_of_its_test():
    plan = plan_of()
    for test in (test for test in plan.tests if not test.why_unfit):
        config = plan.run_of(test).config
        if test.scenario:
            facts = shipped(test.scenario).facts
            assert config.time_limit_s == (facts.suite_s or plan.options.defaults.config.time_limit_s)
            assert config.rate == min(plan.options.defaults.config.rate, facts.suite_rate or RATE)
        else:
            assert config.time_limit_s == max(MIX_S_MIN, len(config.nemesis) * FAULT_S_MIN)
            assert config.options.get("cycles", "") == SCRIPTS.get(test.function, "")


def test_rare_faults_may_miss():
    plan = plan_of()
    assert plan.run_of(next(test for test in plan.tests if test.name == "rolling-restart")).may_miss


def test_a_further_run_names_the_options_that_it_adds():
    plan = plan_of(7)
    test = next(test for test in plan.short if test.scenario == "leader-under-fire" and test.workload == "lock")
    assert plan.run_of(test, 1).drawn["options"][SCRIPT_LENGTH] == "2"
