"""Hunts: how they group findings, how they resume, and the tests with which they end."""

import json
import sys
from itertools import chain, repeat
from pathlib import Path

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.harness.bugs.shrink.run import Shrunk
from kingslayer.harness.cli.main import cli
from kingslayer.harness.session import budget, new_bugs
from kingslayer.harness.session.hunt import run_hunt
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.headroom import Headroom, MachineLoad, look
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.suite.hunted import Hunt
from kingslayer.harness.session.unshrunk import Tried, groups
from kingslayer.history.causes import Cause, Problem
from kingslayer.history.verdict import Anomaly, Circumstances, Summary
from kingslayer.options.config import RunConfig
from tests import inner
from tests.wording import gives

LATEST = Path("store/latest-night")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    """An empty working folder, and a clock by which each run takes one second."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(RunJournal, "now_s", lambda journal: len(journal.outcomes))
    monkeypatch.setattr(budget, "median", lambda seconds: 0)  # of the real lengths of runs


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


def hunt(seconds, *workloads, faults=()):
    """Hunt in the system memory."""
    files = {"to": Path("regressions"), "known_file": Path("known.toml")}
    return run_hunt(
        Hunt("memory", workloads, faults, {"seed": 0}),
        seconds,
        Path("store"),
        print,
        executor=ExecutorConfig(1),
        **files,
    )


def test_findings_are_grouped_and_each_group_is_tried_once(monkeypatch):
    """A kind that only comes with another one needs no test, nor does a known one. Ctrl-C loses no finished test."""
    Path("known.toml").write_text('[[finding]]\nsystem = "memory"\nversion = "1"\nbug = { kinds = ["denied"] }')
    configs = answer(monkeypatch, "stale read", "stale read,lost update", "denied", "valid", "stuck")
    kinds = []

    def shrink(*_, kind, **__):
        kinds.append(kind.kinds[0])
        return Shrunk(["often"], Path(f"{kind.kinds[0]}.py"), is_stopped=len(kinds) == 2)

    monkeypatch.setattr(new_bugs, "shrink", shrink)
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
    monkeypatch.setattr(new_bugs, "shrink", lambda *_, **__: Shrunk(["often"], Path("test.py")))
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

    monkeypatch.setattr(new_bugs, "shrink", shrink)
    monkeypatch.setattr(RunJournal, "now_s", lambda journal: len(journal.outcomes) + sum(spent_s))
    monkeypatch.setattr(budget.Budget, "run_s", lambda _: 2)  # a bug gets the time of four runs
    results = hunt(100, "register")
    assert (sum(results.verdicts.values()), spent_s) == (88, [8, 4])
    assert [bool(each.test) for each in results.tried] == [True, True, False]
    assert f"kingslayer shrink {results.tried[2].store}" in results.tried[2].rates[0]


def test_jobs_double_while_their_clusters_only_wait():
    load = MachineLoad(0.0, 0.0, 1e12)
    room = Headroom(2, lambda: load)
    jobs = []
    for _ in range(4):
        load = MachineLoad(load.time_s + 5, load.busy_s + 5 * room.jobs / 20, 1e12)
        jobs.append(room.slots())
    assert jobs == [4, 8, 16, 16]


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
    assert (hunt(5).exit_code, after[0], len(after)) == (0, before[2], 3)
    assert not [config for config in after if config in before[:2]]


def test_a_family_that_the_user_has_named_must_be_possible(monkeypatch):
    """Only the running servers may show that it is not. The same command then says so again."""
    configs = answer(monkeypatch, "refused")
    for _ in range(2):
        with pytest.raises(UsageError) as caught:
            hunt(5, faults=("kill",))
        assert gives(caught.value.message, "kill", "memory")
    assert configs[0] == configs[1]


def test_the_run_that_shows_a_family_to_be_impossible_is_no_error(monkeypatch, capsys):
    """The user reads why the family is left out."""
    configs = answer(monkeypatch, "refused", *["valid"] * 19)
    results = hunt(20)
    assert (results.verdicts, results.exit_code) == ({"valid": 19}, 0)
    assert configs[0].nemesis not in [config.nemesis for config in configs[1:]]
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
    said = inner.run(argv, capture_output=True, text=True).stdout
    assert ("1 failed" in said, tried["kinds"][0] in said) == (True, True), said
