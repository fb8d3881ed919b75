"""The plans of scenarios, and which scenarios fit a system."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.api.system_info import SystemInfo
from kingslayer.harness.cluster.driving.scenario import concerns, unmixed, why_unfit, workloads_of
from kingslayer.harness.cluster.planning.workload_choice import fitting_workloads
from kingslayer.harness.cluster.registry import make_system
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import FILES, scenario_in, shipped
from kingslayer.nemesis.scenarios.episodes import plan_scenario, roles
from kingslayer.nemesis.schedule.overlap import first_conflict
from tests.wording import gives

HEAD = '[scenario]\nmistake = "m"\nreaches = "r"\n'
MIX = "[mix]\nseconds = 2\ninterval_s = 0.5\noverlap = 2\n[[mix.faults]]\n"


def names(count):
    return [f"n{number}" for number in range(1, count + 1)]


def planned(name, count=5, time_limit_s=60, failover_s=1.0, seed=1):
    scenario = scenario_in([str(name)])
    return plan_scenario(scenario, str(name), names(count), time_limit_s, failover_s, Random(seed)).steps


@pytest.mark.parametrize("count", range(3, 10))
def test_each_side_needs_the_pivot_for_a_majority(count):
    """Every scenario can be planned, with episodes that do not overlap."""
    old, pivot, new = (roles(names(count))[role] for role in ("old-side", "pivot", "new-side"))
    assert [*old, *pivot, *new] == names(count)
    assert len(old) == len(new) < count / 2 < len(old) + len(pivot)
    for name in FILES:
        steps = planned(name, count)
        assert name not in FAMILIES
        if not shipped(name).facts.plays:  # those come once each, whatever the time limit
            assert steps[-1].episode > 1
            assert max(each.stop_s for each in steps) <= 60
        assert all(one.stop_s < other.start_s for one in steps for other in steps if one.episode < other.episode)


@pytest.mark.parametrize("failover_s", [0.1, 7, 60])
@pytest.mark.parametrize("name", [name for name in FILES if shipped(name).has_preset])
def test_a_scenario_fits_a_quick_and_a_slow_system(name, failover_s):
    """Its delays stay within what their families allow."""
    scenario = shipped(name)
    mix = scenario.mix
    draws_some_families = mix and (mix.swarm or mix.seconds / mix.interval_s < len(scenario.families()))
    seeds = range(40) if draws_some_families else [1]
    kinds = {each.kind for seed in seeds for each in planned(name, time_limit_s=1, failover_s=failover_s, seed=seed)}
    assert kinds == {*scenario.families()}


@pytest.mark.parametrize("failover_s", [0.75, 3, 10])
@pytest.mark.parametrize("count", [3, 4, 5])
def test_dense_plans_over_100_faults_a_minute(count, failover_s):
    """Most begin during another one, and none conflict."""
    steps = planned("dense", count, 120, failover_s)
    assert len(steps) > 100 * max(step.stop_s for step in steps) / 60
    assert sum(any(other.start_s < step.start_s < other.stop_s for other in steps) for step in steps) > len(steps) / 2
    assert first_conflict(steps) is None


def test_a_mix_has_only_what_is_possible_and_survived():
    """If that is nothing, the scenario does not fit."""
    frail, dense = SimpleNamespace(info=SystemInfo(survives=("pause", "power"))), shipped("dense")
    assert dense.without(unmixed(frail, {"power": "no disks"})).families() == ["pause"]
    assert why_unfit(dense, frail, 3, ["register"], {"power": "no root"}) == ""
    assert why_unfit(dense, frail, 3, ["register"], {"power": "no root", "pause": "no signals"})


@pytest.mark.parametrize("name", ["crash-loop", "crashes-in-functions"])
def test_each_fault_of_a_crash_loop_is_an_episode_of_its_own(name):
    """So it waits until the server serves again. The plan has about one in each second."""
    steps = planned(name, count=1)
    assert [step.episode for step in steps] == [*range(1, len(steps) + 1)]
    assert 45 <= len(steps) <= 75


def test_the_faults_of_a_run_come_during_one_activity():
    """A fault that cannot come during it comes during the usual work, and never during a third one."""
    pairs = set()
    for seed in range(40):
        steps = planned("crash-loop", count=1, seed=seed)
        (of_crashes,) = {step.params["during"] for step in steps if step.kind == "crash-point"}
        (of_disks,) = {step.params["during"] for step in steps if step.kind == "disk"}
        pairs.add((of_crashes, of_disks))
    shared = {(activity, activity) for activity in ("work", "defragment", "snapshot")}
    assert pairs == shared | {("compact", "work"), ("start", "work")}


def test_a_sweep_takes_each_combination_before_it_repeats_one():
    crashes = [step.params for step in planned("crash-in-election", time_limit_s=100) if step.kind == "crash-point"]
    assert len({(params["nth"], params["after"]) for params in crashes[:20]}) == 20


def test_times_are_in_failovers():
    """This includes times in a fault's parameters. One episode comes even if it ends after the time limit."""
    (short,), (long,) = (planned("late-messages", time_limit_s=1, failover_s=each) for each in (1, 3))
    assert long.stop_s - long.start_s == 3 * (short.stop_s - short.start_s)
    assert long.params["delay_ms"] == 3 * short.params["delay_ms"]


@pytest.mark.parametrize(
    ("text", "fact"),
    [
        ("", "fault"),
        ("rest = 0\n", "rest"),
        ('[[fault]]\nkind = "kill"\nwhen = "election"\nlasts = 1\n', "until"),
        ('[[fault]]\nkind = "kill"\nat = 0\nlasts = 1\nparams = { nodes = ["king"] }\n', "king"),
        ('[[fault]]\nkind = "kill"\nat = 0\nlasts = 1\nparams = { nodes = ["leader"] }\n', "old-leader"),
        ('[[fault]]\nkind = "kill"\nat = 0\nlasts = 0\n', "[[fault]] 1"),
        ('[[fault]]\nkind = "flood"\nat = 0\nlasts = 1\n', "flood"),
        ('[[fault]]\nkind = "kill"\nat = 0\nlasts = 1\nsweep = { target = [] }\n', "sweep"),
        ('[[fault]]\nkind = "kill"\nat = 0\nlasts = 1\nfixed_end = true\n', "fixed_end"),
        (MIX + 'kind = "kill"', "lasts_s"),
        (MIX.replace("[mix]", '[mix]\nduring = ["lunch"]', 1) + 'kind = "kill"\nlasts = [1, 2]', "lunch"),
        (MIX + 'kind = "flood"\nlasts = [1, 2]', "flood"),
        (MIX + 'kind = "kill"\nlasts = [1, 2]\nparams = { colour = 1 }', "[mix]"),
    ],
)
def test_a_wrong_file_is_refused(text, fact, tmp_path):
    """The message names the mistake."""
    (tmp_path / "own.toml").write_text(HEAD + text)
    with pytest.raises(UsageError) as raised:
        planned(tmp_path / "own.toml")
    assert gives(raised.value, fact)


def test_a_scenario_that_does_not_fit_says_what_it_needs():
    plain, frail = SimpleNamespace(), SimpleNamespace(info=SystemInfo(survives=("kill",)))
    assert why_unfit(shipped("blackout"), plain, 3, ["register"], {}) == ""
    assert gives(why_unfit(shipped("split-votes"), plain, 2, ["register"], {}), "3 nodes")
    assert gives(why_unfit(shipped("blackout"), plain, 3, ["watch"], {}), "register")
    assert gives(why_unfit(shipped("blackout"), plain, 3, ["register"], {"power": "no root"}), "power", "no root")
    assert gives(why_unfit(shipped("blackout"), frail, 3, ["register"], {}), "power", "survives")
    assert gives(why_unfit(shipped("damaged-log"), plain, 3, ["register"], {}), "detects_damage")
    assert why_unfit(shipped("successor-dies"), plain, 3, ["task-claim"], {}) == ""


def test_replicas_over_a_service_get_no_scenario_about_consensus(tmp_path):
    """There is one reason for all of them. It ends when the nodes have a leader and data of their own."""
    text = '[services.db]\nstart = "db"\nready = 1\n[client]\nprogram = "c"\n[server]\nstart = "s {db}"\nready = 1\n'
    about_consensus = [shipped(name) for name in FILES if shipped(name).facts.consensus]
    (file := tmp_path / "replicas.toml").write_text(text)
    replicas = make_system(str(file), "", {})
    (why,) = {why_unfit(each, replicas, 3, ["lock"], {}) for each in about_consensus}
    assert gives(why, "leader", "service")
    assert [concerns(shipped("commit-answer-lost"), each) for each in (replicas, SimpleNamespace())] == [True, False]
    file.write_text('survives = ["power", "partition"]\n' + text + 'leader_lines = ["elected"]')
    assert why_unfit(shipped("leader-in-minority"), make_system(str(file), "", {}), 3, ["lock"], {}) == ""


def test_a_general_store_gets_only_the_best_workloads():
    """Its suite would otherwise take five times as long."""
    etcd = make_system("etcd", "", {})
    assert workloads_of(shipped("blackout"), etcd, fitting_workloads(etcd)) == ["register"]
