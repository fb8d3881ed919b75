"""Hunts: what they choose, how they group findings, how they resume, and the tests with which they end."""

import dataclasses
import json
import subprocess
import sys
from itertools import chain, pairwise, repeat
from pathlib import Path
from random import Random

import pytest
from click.testing import CliRunner
from kingslayer.harness.session.hunt.plan import Hunt, HuntPlan
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.api.errors import ClusterError, ContractError, UsageError
from kingslayer.harness.bugs.shrink.run import Shrunk
from kingslayer.harness.cli.main import cli
from kingslayer.harness.cluster.registry import find_system
from kingslayer.harness.session import batch
from kingslayer.harness.session.hunt import run
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.headroom import Headroom, MachineLoad, look
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.suite.swarm import draw_faults, swarm
from kingslayer.harness.session.unshrunk import Tried, groups
from kingslayer.history.causes import Cause, Problem
from kingslayer.history.verdict import Anomaly, Circumstances, Summary
from kingslayer.nemesis import FAMILIES, scenarios
from kingslayer.nemesis.schedule.run_plan import families_of, plan_run
from kingslayer.options.config import RunConfig
from tests.source import ROOT
from tests.wording import gives

pytestmark = pytest.mark.slow

LATEST = Path("store/latest-night")
OF_PAUSES = [name for name in scenarios.FILES if scenarios.shipped(name).families() == ["pause"]]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    """An empty working folder, and a clock by which each run takes one second."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(RunJournal, "now_s", lambda journal: len(journal.outcomes))
    monkeypatch.setattr(batch, "median", lambda seconds: 0)  # of the real lengths of runs


def chosen(hunt, count, *, follows_suite=False):
    """Return the first runs of a hunt; by default only its swarm runs."""
    hunt_plan = HuntPlan(hunt, ExecutorConfig(1))
    hunt_plan.follows_suite &= follows_suite
    return [hunt_plan.nth_run(1, number, Path()).config for number in range(count)]


NO_BOOT = Summary.of_problem(Problem(Cause.BOOT_FAILED, "n1 did not start"))
NO_KILL = Summary.of_problem(Problem(Cause.REFUSED, "no kill with memory: no", "kill"))


def answer(monkeypatch, *results):
    """Let runs end as "valid", "error", or with kinds of anomalies; "!" adds Ctrl-C. Return their configurations.

    An anomaly such as "panic@defrag" has a place.
    """
    configs = []

    def one(workers, config):
        result = results[len(configs) % len(results)]
        configs.append(config)
        if result.endswith("!"):
            workers.stop()
        if result == "refused":
            return Outcome(config, NO_KILL, is_refused=True)
        if (result := result.rstrip("!")) in ("valid", "error"):
            return Outcome(config, Summary(verdict=result) if result == "valid" else NO_BOOT)
        parts = (each.partition("@") for each in result.split(","))
        anomalies = tuple(Anomaly(checker="", kind=kind, summary="", logged=at, place=at) for kind, _, at in parts)
        return Outcome(config, Summary(verdict="invalid", anomalies=anomalies, store=f"runs/{config.seed}"))

    monkeypatch.setattr(LocalExecutor, "run", one)
    return configs


def hunt(seconds, *workloads):
    """Hunt in the system memory."""
    files = {"to": Path("regressions"), "known_file": Path("known.toml")}
    return run.run_hunt(
        Hunt("memory", workloads, values={"seed": 0}),
        seconds,
        Path("store"),
        print,
        executor=ExecutorConfig(1),
        **files,
    )


def test_all_workloads_scenarios_and_families_have_their_turn():
    """Some faults overlap and some wait for a moment. What the user has given holds, and the seed decides the rest."""
    given = Hunt("coordinator", values={"backend": "simulated", "rate": 7.0, "options": {"entries": "200"}})
    configs, hunt_plan = chosen(given, 300), HuntPlan(given, ExecutorConfig(1))
    swarms = [plan_run(each) for each in configs if each.schedule]
    assert {each.workload for each in configs} == {*hunt_plan.workloads}
    assert {name for each in configs if not each.schedule for name in each.nemesis} == {*hunt_plan.scenarios}
    assert {"blackout", "split-votes", "wrong-clocks"} <= {*hunt_plan.scenarios}
    assert {name for each in swarms for name in families_of(each)} == {*hunt_plan.families} - {"none"}
    assert {"partition", "power", "membership"} <= {*hunt_plan.families}
    assert "damage" not in hunt_plan.families
    assert {"settled", "became leader"} <= {step.when.moment for each in swarms for step in each.steps if step.when}
    timed = [[step for step in each.steps if not step.when] for each in swarms]
    assert any(one.stop_s > other.start_s for steps in timed for one, other in pairwise(steps))
    assert {(each.rate, each.options["entries"]) for each in configs} == {(7, "200")}
    assert {each.nodes for each in configs} == {1, 3, 4, 5}
    assert chosen(given, 3) == configs[:3]


@pytest.mark.parametrize(
    ("faults", "values", "played", "families"),
    [
        (("blackout",), {}, ["blackout"], []),
        (("pause",), {}, OF_PAUSES, ["pause"]),
        (("pause", "blackout"), {}, ["blackout", *OF_PAUSES], ["pause"]),
        (("pause",), {"nodes": 1}, ["leases-under-pauses"], ["pause"]),
        (("partition",), {"nodes": 2}, ["even-split", "leader-in-minority"], ["partition"]),
        (("mine.toml",), {}, ["mine.toml"], []),
    ],
)
def test_named_faults_decide_the_scenarios(faults, values, played, families):
    """A hunt has those that are named, and those that need only the named families and fit its nodes."""
    Path("mine.toml").write_text(scenarios.FILES["blackout"].read_text())
    given = Hunt("coordinator", ("lease", "watch"), faults, {"backend": "simulated", **values})
    hunt_plan = HuntPlan(given, ExecutorConfig(1))
    assert ([*hunt_plan.scenarios], hunt_plan.families) == (played, families)
    assert {name for each in chosen(given, 20) for name in each.nemesis} == {*played, *families}


def test_every_other_run_follows_the_plan_of_the_suite():
    """So a hunt has the suite's conditions, and then goes on to further ones. It keeps to the faults that it names."""
    given = Hunt("coordinator", ("register",), values={"backend": "simulated", "rate": 7.0})
    configs = chosen(given, 80, follows_suite=True)
    planned = {(*config.nemesis, config.options["conditions"][:3]) for config in configs[::2]}
    assert {("large-log", "yes"), ("leader-under-fire", "yes"), ("leader-under-fire", "few")} <= planned
    assert [(config.seed, config.rate) for config in configs] == [(seed, 7) for seed in range(1, 81)]
    assert not any("conditions" in config.options for config in configs[1::2])

    named = replace(given, faults=("kill",))
    assert chosen(named, 6, follows_suite=True) == chosen(named, 6)


def test_the_swarm_has_a_head_start_on_a_system_that_it_has_recipes_for(monkeypatch):
    """The first runs are those of a hunt without the suite's plan. That plan then begins with its first test."""
    given = Hunt("coordinator", ("register",), values={"backend": "simulated"})
    first_of_plan = chosen(given, 1, follows_suite=True)[0]
    aimed = replace(swarm(), head_start=3, regressions=[swarm().regressions[0] | {"bugs": ["Coordinator 1"]}])
    monkeypatch.setattr("kingslayer.harness.session.hunt.plan.swarm", lambda: aimed)

    configs = chosen(given, 7, follows_suite=True)
    assert configs[:3] == chosen(given, 3)
    assert ["conditions" in config.options for config in configs[3:]] == [True, False, True, False]
    assert (configs[3].nemesis, configs[3].seed) == (first_of_plan.nemesis, 4)


def test_a_scenario_gets_its_workloads_and_small_settings():
    """A scenario in a hunt keeps its own timeout, and has enough nodes."""
    configs = chosen(Hunt("coordinator", faults=("voter-restarts",), values={"backend": "simulated"}), 20)
    assert {each.workload for each in configs} <= {*scenarios.shipped("voter-restarts").facts.first_choices()}
    assert {each.options["entries"] for each in configs} == {"10", "20"}
    assert {each.op_timeout_s for each in configs} == {RunConfig(system="").op_timeout_s}
    assert {each.nodes for each in configs} == {3, 4, 5}


def test_each_regression_names_its_bugs_and_only_what_exists():
    """A misspelt name would silently never have its turn."""
    recipes = [swarm().general.but(each) for each in swarm().regressions]
    assert all(each.bugs and each.faults for each in recipes)
    assert {name for each in recipes for name in each.faults} <= {*FAMILIES}
    names = {name for each in recipes for name in each.workloads} | ({*swarm().turns} - {*FAMILIES, *scenarios.FILES})
    assert all(workloads.find(name) for name in names)


def test_a_regression_gives_a_run_its_settings_and_parameters():
    """One node is cut off for long, with the shortest log."""
    configs = chosen(Hunt("coordinator", ("watch",), ("partition",), {"backend": "simulated"}), 10)
    lag = next(each for each in configs if each.rate == 900)
    (step,) = plan_run(lag).steps
    assert (step.kind, step.params["shape"], lag.options["entries"]) == ("partition", "one", "20")
    assert step.stop_s - step.start_s > lag.time_limit_s / 3


@pytest.mark.parametrize(
    ("work", "others"), [("defragment", ()), ("compact", ("disk",)), ("start", ("disk", "function-point"))]
)
def test_the_failpoints_of_a_run_are_in_one_work(work, others):
    """Those that cannot come during it come during the usual work, and never during a third one."""
    names, config = ("crash-point", "function-point", "disk"), RunConfig(system="etcd", nodes=1, interval_s=1)
    recipe = swarm().general.but({"during": [work], "families": [9]})
    steps = draw_faults(recipe, "disk", names, config, Random(1)).steps
    wanted = {(name, "work" if name in others else work) for name in names}
    assert {(step.kind, step.params["during"]) for step in steps} == wanted


def state_facts(monkeypatch, **facts):
    memory = find_system("memory")
    monkeypatch.setattr(memory, "info", dataclasses.replace(memory.info, **facts))


def test_the_leader_is_away_for_longer_than_a_failover_takes(monkeypatch):
    """A system that names the faults that it survives gets no others, unless the user asks."""
    state_facts(monkeypatch, failover_s=30, survives=("pause",))
    steps = [step for each in chosen(Hunt("memory"), 80) if each.schedule for step in plan_run(each).steps]
    assert {step.kind for step in steps} == {"pause"}
    assert "leader" in {step.params["target"] for step in steps if step.stop_s - step.start_s > 30}
    assert HuntPlan(Hunt("memory", faults=("kill",)), ExecutorConfig(1)).families == ["kill"]


@pytest.mark.parametrize(("member", "value"), [("failover_s", "30 s"), ("survives", "pause"), ("survives", ["nap"])])
def test_a_wrong_member_of_a_system_is_named(monkeypatch, member, value):
    """A wrong fact is the system's mistake, and no run begins."""
    state_facts(monkeypatch, **{member: value})
    with pytest.raises(ContractError, match=member):
        HuntPlan(Hunt("memory"), ExecutorConfig(1))


@pytest.mark.netns
def test_catch_ups_are_repeated_on_three_nodes():
    """The log is short, and watches outlast the pause."""
    configs = chosen(Hunt("coordinator", ("watch",), ("lag",), {"backend": "netns"}), 2)
    config = next(each for each in configs if "watches" in each.options)
    assert (config.nodes, config.options) == (3, {"watches": "long", "entries": "20"})
    assert [step.kind for step in plan_run(config).steps] == ["lag"] * 19


@pytest.mark.netns
def test_only_what_is_promised_is_chosen():
    """NATS flushes if it can, and has no power failure if it cannot. Redis has no failover, unless the user asks."""
    values = {"backend": "netns"}
    new, old, redis = (
        HuntPlan(Hunt(name, values=values), ExecutorConfig(1))
        for name in ("nats:2.15.1", "nats:2.9.10", "redis:7.0.15")
    )
    configs = [new.nth_run(1, number, Path()).config for number in range(6)]
    assert {(each.options["fsync"], "reads" in each.options) for each in configs} == {("on", False)}
    assert {"log", "queue"} <= {*new.workloads} - {*redis.workloads}
    assert "power" not in (*new.left_out, *old.families)
    assert {"partition", "kill", "pause"} <= {*redis.left_out} - {*redis.families}
    assert HuntPlan(Hunt("redis:7.0.15", faults=("kill",), values=values), ExecutorConfig(1)).families == ["kill"]


@pytest.mark.netns
def test_a_described_system_can_be_hunted():
    """A described system gets the workloads of its facets, and no option of the hunt's."""
    described = Hunt(str(ROOT / "examples/described/kingslayer.toml"), values={"backend": "netns"})
    assert all({*each.options} <= {*workloads.find(each.workload)({}).options} for each in chosen(described, 9))


def test_findings_are_grouped_and_each_group_is_tried_once(monkeypatch):
    """A kind that only comes with another one needs no test, nor does a known one. Ctrl-C loses no finished test."""
    Path("known.toml").write_text('[[finding]]\nsystem = "memory"\nversion = "1"\nbug = { kinds = ["denied"] }')
    configs = answer(monkeypatch, "stale read", "stale read,lost update", "denied", "valid", "stuck")
    kinds = []

    def shrink(*_, kind, **__):
        kinds.append(kind.kinds[0])
        return Shrunk(["often"], Path(f"{kind.kinds[0]}.py"), is_stopped=len(kinds) == 2)

    monkeypatch.setattr(batch, "shrink", shrink)
    assert not hunt(10, "register").is_finished
    results = hunt(10, "register")
    assert (len(configs), kinds) == (9, ["stuck", "stale read", "stale read"])  # the rare one comes first
    assert [(each.kinds, each.test) for each in results.tried] == [
        (("stuck",), "stuck.py"),
        (("stale read", "lost update"), "stale read.py"),
    ]
    assert (results.exit_code, results.is_finished, [each.kind for each in results.known]) == (1, True, ["denied"])


def test_a_known_panic_hides_no_other(monkeypatch):
    """Each place is a finding with a test of its own. `triage` writes entries that are as precise."""
    answer(monkeypatch, "panic@defrag", "panic@defrag,panic@compact", "panic@apply,stuck", "valid")
    monkeypatch.setattr(batch, "shrink", lambda *_, **__: Shrunk(["often"], Path("test.py")))
    Path("known.toml").write_text('[[finding]]\nsystem = "memory"\nversion = "1"\nkind = "panic"\nlogged = "defrag"')
    results = hunt(8)
    assert [(each.logged, each.hits) for each in results.known] == [("defrag", 4)]
    assert [(each.kinds, each.place) for each in results.tried] == [
        (("panic",), "compact"),
        (("panic",), "apply"),
        (("stuck",), ""),
    ]
    assert CliRunner().invoke(cli, ["triage", "--yes"]).exit_code == 0
    answer(monkeypatch, "panic@compact", "panic@apply,stuck", "panic@snapshot", "valid")
    assert [each.title for each in hunt(4).new] == ["memory 1: panic in snapshot"]


def test_a_run_without_the_faults_of_a_shrunk_one_has_another_cause():
    """A run with other faults gets a test of its own, although its anomaly has the same kind."""

    def seen(seed, *faults):
        anomaly = Anomaly(checker="", kind="stale read", summary="", circumstances=Circumstances((), faults, faults))
        summary = Summary(verdict="invalid", anomalies=(anomaly,), store=str(seed))
        return Outcome(RunConfig(system="memory", seed=seed), summary).sightings(())

    sightings = [*seen(1, "pause", "kill"), *seen(2, "pause", "kill"), *seen(3, "pause")]
    (first,) = groups(sightings)
    shrunk = replace(Tried.of(first, []), bug=replace(first.bug, faults=("kill", "pause")))
    assert [group.example.summary.store for group in groups(sightings, [shrunk])] == ["3"]
    assert groups(sightings, [Tried.of(first, [])]) == []


def test_shrinking_gets_only_the_time_that_is_left(monkeypatch):
    """The finding for which none is left names the command that shrinks it later."""
    answer(monkeypatch, "stale read", "stuck", "denied", "valid")
    spent_s = []

    def shrink(*_, minutes, **__):
        spent_s.append(60 * minutes)
        return Shrunk(["often"], Path("test.py"))

    monkeypatch.setattr(batch, "shrink", shrink)
    monkeypatch.setattr(RunJournal, "now_s", lambda journal: len(journal.outcomes) + sum(spent_s))
    monkeypatch.setattr(batch.Batch, "run_s", lambda _: 2)  # a bug gets the time of four runs
    results = hunt(100, "register")
    assert (sum(results.verdicts.values()), spent_s) == (88, [8, 4])
    assert [bool(each.test) for each in results.tried] == [True, True, False]
    assert f"kingslayer shrink {results.tried[2].store}" in results.tried[2].rates[0]


def test_jobs_grow_while_cpus_are_idle_and_fall_after_a_stall():
    """Each job takes a quarter of a CPU here. Without free memory, no job is added."""
    load = MachineLoad(0.0, 0.0, 1e12)
    room = Headroom(2, lambda: load)

    def after(looks, others=0.0, free_bytes=1e12):
        nonlocal load
        for _ in range(looks):
            load = MachineLoad(load.time_s + 5, load.busy_s + 5 * min(2, room.jobs / 4 + others), free_bytes)
            room.slots()
        return room.jobs

    assert (after(9, free_bytes=0), after(9), after(9, others=2), after(9)) == (2, 6, 2, 6)
    for _ in range(3):  # these runs have seen the same stall
        room.stalled(20)
    assert (after(9), after(9)) == (5, 6)

    room.stalled(20)
    after(5)
    room.stalled(20)
    assert room.jobs == 4
    assert min(look()) > 0


def test_a_hunt_resumes(monkeypatch):
    """A resumed hunt repeats only the run that was stopped, with the same choices."""
    before = answer(monkeypatch, "valid", "valid", "valid!")
    assert hunt(5).exit_code == 130
    after = answer(monkeypatch, "valid")
    assert (hunt(5).exit_code, after[0], [each.seed for each in after]) == (0, before[2], [2, 3, 4])


def test_a_family_that_the_servers_refuse_is_dropped():
    """The family stays if the user has asked for it."""
    hunt_plan = HuntPlan(Hunt("memory"), ExecutorConfig(1))
    refused = Outcome(hunt_plan.base, NO_KILL, is_refused=True)
    hunt_plan.learn(refused)
    assert hunt_plan.families == ["partition", "pause", "rolling-restart", "none"]
    with pytest.raises(UsageError) as caught:
        HuntPlan(Hunt("memory", faults=("kill",)), ExecutorConfig(1)).learn(refused)
    assert gives(caught.value.message, "kill", "memory")


def test_the_run_that_shows_a_family_to_be_impossible_is_no_error(monkeypatch, capsys):
    """The user reads why the family is left out."""
    answer(monkeypatch, "refused", "valid", "valid", "valid")
    assert hunt(3).verdicts == {"valid": 3}
    assert "  no kill with memory: no\n" in capsys.readouterr().out


def test_such_a_run_keeps_its_anomaly(monkeypatch):
    anomalies = (Anomaly(checker="", kind="stale read", summary=""),)
    invalid = replace(NO_KILL, verdict="invalid", anomalies=anomalies, store="runs/1")
    summaries = chain([invalid], repeat(Summary(verdict="valid")))
    answer(monkeypatch, "valid")
    monkeypatch.setattr(LocalExecutor, "run", lambda _, config: Outcome(config, next(summaries)))
    assert [finding.kind for finding in hunt(3).new] == ["stale read"]


def test_errors_are_no_pass(monkeypatch):
    """A few do not count, and the results say why. If there is nothing else, the hunt does not use up its time."""
    answer(monkeypatch, "valid", "valid", "error")
    assert hunt(6).exit_code == 0
    answer(monkeypatch, "valid", "error", "error")
    results = hunt(6)
    assert (results.exit_code, len(results.untested)) == (4, 1)
    assert gives(results.unjudged[0], "4 runs", "boot-failed", "n1 did not start")
    answer(monkeypatch, "error")
    with pytest.raises(ClusterError) as caught:
        hunt(1000)
    assert gives(caught.value, 8, "runs")


@pytest.mark.parametrize(
    ("words", "facts"),
    [
        ("--for 10", ["--for", 10]),
        ("--for 0s", ["--for", "0s"]),
        ("--workload lock,nope", ["nope"]),
        ("--nemesis nope", ["nope"]),
        ("--nemesis clock", ["clock", "memory"]),
        ("--nemesis storm.toml", ["storm.toml"]),
        ("--option nope=1", ["nope"]),
        ("--to /dev/null/tests", ["/dev/null/tests"]),
        ("--nemesis blackout", ["power", "memory"]),
        ("--nemesis split-votes --nodes 1", ["split-votes", 3]),
    ],
)
def test_mistakes_are_told_before_the_first_run(words, facts, wording):
    """Nothing is stored."""
    done = CliRunner().invoke(cli, ["hunt", "memory", *words.split()])
    assert isinstance(done.exception, UsageError | SystemExit)
    wording(done.output + str(done.exception), *facts)
    assert not [*Path().iterdir()]


@pytest.mark.slow
def test_a_hunt_ends_with_a_test_that_fails_for_the_bug():
    """Nothing is faked but the clock. Of the runs, only the invalid ones stay."""
    words = (
        "--for 4s --option bug=lease-never-ends --workload lease --rate 20 --concurrency 3 --nodes 3 --jobs 1 --seed 1"
    )
    done = CliRunner().invoke(cli, ["hunt", "memory", *words.split(), "--time-limit", "12", "--nemesis", "none"])
    results = json.loads((LATEST / "results.json").read_text())
    assert results["is_finished"], done.output
    tried = results["tried"][0]  # a late read and a late renewal are two triggers
    assert f"test: {tried['test']}" in done.stdout
    assert len([*Path("store").glob("memory-*/*")]) == results["verdicts"]["invalid"]
    assert all(json.loads(line)["outcome"]["processor_s"] for line in (LATEST / "runs.jsonl").read_text().splitlines())
    argv = [sys.executable, "-m", "pytest", "-p", "no:hypothesispytest", tried["test"]]
    said = subprocess.run(argv, capture_output=True, text=True).stdout
    assert ("1 failed" in said, tried["kinds"][0] in said) == (True, True), said
