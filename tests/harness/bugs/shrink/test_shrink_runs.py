"""Shrinking: its statistics, the search against anomalies with known causes, and the test that it writes."""

from __future__ import annotations

import sys
import tomllib
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.rates import Rate, decide
from kingslayer.harness.bugs.shrink import changes
from kingslayer.harness.bugs.shrink.cases import BOOT_S, Case, length_s
from kingslayer.harness.bugs.shrink.guesses import guesses
from kingslayer.harness.bugs.shrink.result import evidence, explanation, lasting, measured
from kingslayer.harness.bugs.shrink.run import read_failure, shrink
from kingslayer.harness.bugs.shrink.shrinker import Shrinker, TrialResults
from kingslayer.harness.bugs.shrink.trials import Goal, tally_of
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.history.leaders import statuses
from kingslayer.history.onset import Onset
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig, Step, When
from kingslayer.text import progress
from tests import inner
from tests.wording import gives

CONFIG = RunConfig(system="memory", workload="lock", nemesis=("partition", "pause", "kill", "clock"), time_limit_s=90)
MIXED = Case(replace(CONFIG, nemesis=()), plan_run(CONFIG).steps)


def step(kind, start_s, stop_s, node="n2"):
    return Step(fault=0, kind=kind, start_s=start_s, stop_s=stop_s, params={"target": "one", "nodes": [node]})


def episode(*steps):
    return Case.repeating(MIXED.config, steps)


PAUSE = episode(step("pause", 0, 2))
BOTH = episode(step("kill", 0, 1), step("pause", 2, 4))


class Dice:
    """Trials whose tries are throws of dice. `chance` takes a case, and the number of earlier runs."""

    def __init__(self, chance, seed=0, seconds=1500, jobs=2):
        self.jobs, self.runs = jobs, 0
        self._chance, self._random, self._seconds, self._used_s = chance, Random(seed), seconds, 0

    def is_possible(self, case):
        return True

    def used(self):
        return self._used_s / self._seconds

    def run(self, cases):
        self._used_s += max(case.config.time_limit_s for case in cases) + BOOT_S
        for case in cases:
            hits = [at for at in range(1, case.tries + 1) if self._random.random() < self._chance(case, self.runs)]
            self.runs += 1
            tries = Rate(1, hits[0]) if hits else Rate(0, case.tries)
            yield case, TrialResults(tries, Rate(len(hits[:1]), 1), came_later=bool(hits) and hits[0] > 1)


def search(chance, cases, seed=0, **dice):
    shrinker = Shrinker(Dice(chance, seed, **dice), lambda _: None)
    shrinker.shrink(cases)
    return shrinker


def kinds(case):
    return [each.kind for each in case.steps]


@pytest.mark.parametrize("wanted", [0.2, 0.5, 0.8])
def test_wrong_decisions_are_rare(wanted):
    """A case that never shows the anomaly is never kept."""

    def kept(chance, seed):
        random, rate = Random(seed), Rate()
        while (answer := decide(rate, wanted, is_last=rate.tries == 32)) is None:
            rate = rate.plus(Rate(random.random() < chance, 1))
        return answer

    shares = [sum(kept(chance, seed) for seed in range(500)) / 500 for chance in (wanted, wanted / 4, 0)]
    assert shares[0] > 0.8
    assert shares[1] < 0.2
    assert shares[2] == 0


def test_a_low_rate_is_raised_before_anything_is_removed():
    """One pause in 12 shows the anomaly, but most long ones do. It needs three nodes, and no kill."""

    def chance(case, _):
        longest_s = max((length_s(each) for each in case.steps if each.kind == "pause"), default=0)
        return (case.config.nodes >= 3) * (0.7 if longest_s > 3 else 0.08 if longest_s else 0)

    found = [search(chance, [BOTH], seed).kept[-1] for seed in range(20)]
    assert sum((kinds(each), each.config.nodes, chance(each, 0)) == (["pause"], 3, 0.7) for each in found) >= 16


def test_a_change_that_never_shows_the_anomaly_is_not_tried_anew_after_each_other_change():
    """The anomaly needs three nodes and nothing else, so clients and seconds are removed while one node is tried."""
    tried = []

    def chance(case, _):
        tried.append(case.config.nodes)
        return case.config.nodes >= 3

    shrinker = search(chance, [Case(replace(MIXED.config, nodes=3, time_limit_s=16), ())], jobs=4)
    assert shrinker.is_minimal
    assert len(shrinker.kept) > 4
    assert shrinker.kept[-1].config.nodes == 3
    assert tried.count(1) <= 6  # five misses decide, and a round has two


def test_faults_that_are_far_apart_stay():
    """No episode shows the anomaly. It needs two of 14 faults, three nodes and five clients."""

    def chance(case, _):
        has_faults = {2, 9} <= {each.fault for each in case.steps}
        return 0.8 * (has_faults and case.config.nodes >= 3 and case.config.concurrency >= 5)

    found = [search(chance, [PAUSE, MIXED], seed, seconds=20_000).kept[-1] for seed in range(5)]
    assert all(chance(each, 0) for each in found)
    assert [(len(each.steps), each.config.nodes, each.config.concurrency) for each in found].count((2, 3, 5)) >= 3


def test_a_lucky_case_is_taken_back():
    """With one node, the anomaly comes in the first runs and never again."""
    lucky = []

    def chance(case, _):
        if case.config.nodes == 1 and case.steps:
            lucky.append(case)
            return len(lucky) <= 2 * case.tries
        return bool(case.steps)

    shrinker = search(chance, [PAUSE])
    assert lucky
    assert (shrinker.kept[-1].config.nodes, shrinker.measured.runs) == (3, (10, 10))


def test_one_hit_is_enough_for_a_test():
    """The case needs many tries, and its header does not hide that the rate is that of the search."""
    shrinker = search(lambda _, runs: runs == 0, [PAUSE], jobs=1)
    assert shrinker.kept == [PAUSE]
    assert measured(PAUSE, evidence(shrinker, PAUSE), "").rate.luck(10) > 0.1
    assert gives(" ".join(explanation(MIXED, PAUSE, shrinker, is_stopped=False)), "search")


def test_the_header_says_what_matters(wording):
    """The header of a case names the trigger, the rate, what was removed, and what could not be."""
    shrinker = search(lambda case, _: "pause" in kinds(case) and case.config.nodes >= 3, [BOTH])
    lines = explanation(MIXED, shrinker.kept[-1], shrinker, is_stopped=False)
    wording("\n".join(lines), "pause", "10 of 10", "kill", "3 nodes", "1 node")


def test_the_header_names_a_fault_that_only_raises_the_rate():
    """Otherwise a reader would look for a bug that needs both faults."""
    shrinker = Shrinker(Dice(lambda *_: 1), lambda _: None)
    alone = BOTH.having(BOTH.steps[1:])
    list(shrinker._run([alone]))
    shrinker.kept, shrinker.dropped = [BOTH], {next(changes.fewer_faults(BOTH)).words: alone}
    assert any(gives(line, "also", "kill", "1 of 1") for line in explanation(MIXED, BOTH, shrinker, is_stopped=False))


@pytest.mark.parametrize(("measured_s", "test_s"), [(8, 24), (30, 40), (60, 60)])
def test_a_test_without_faults_has_time_for_a_slower_machine(measured_s, test_s):
    """A case has spare time, so that it does not end before the operation that shows the anomaly."""
    case = Case(MIXED.config, ()).changed(system="etcd", backend="netns", time_limit_s=measured_s)
    assert lasting(case, TrialResults(Rate(10, 10), Rate(10, 10))).config.time_limit_s == test_s


def test_an_anomaly_of_the_first_episode_needs_more_runs():
    """More episodes would be no more chances."""
    tally = TrialResults(Rate(4, 22), Rate(4, 10))
    rates = [measured(PAUSE, tally._replace(came_later=came_later), "") for came_later in (False, True)]
    assert [(found.unit, found.rate) for found in rates] == [("run", (4, 10)), ("episode", (4, 22))]


AWAITED = replace(step("kill", 1, 6, "moment"), when=When(moment="log line", pattern='a "b"\\d', lasts_s=1.5))


@pytest.mark.parametrize("case", [MIXED, Case(MIXED.config, (AWAITED,)), Case(MIXED.config, ())])
def test_the_file_of_a_case_gives_its_faults(case, tmp_path):
    """Only the numbers of the faults are new."""
    (tmp_path / "faults.toml").write_text(case.schedule())
    assert plan_run(replace(case.config, schedule=str(tmp_path / "faults.toml"))).steps == case.steps


@pytest.mark.parametrize("case", [BOTH, episode(*MIXED.steps[:3]), episode(step("pause", 0, 0.7), AWAITED)])
def test_changed_episodes_are_planned_as_often_as_they_say(case, tmp_path):
    """Few changes are impossible, such as those that let two faults of one node overlap."""
    every, refused = [case, *changes.stronger(case), *(each.case for each in changes.smaller(case))], 0
    for each in every:
        (tmp_path / "faults.toml").write_text(each.schedule())
        try:
            steps = plan_run(replace(each.config, schedule=str(tmp_path / "faults.toml"))).steps
        except UsageError:
            refused += 1
        else:
            assert len(steps) == each.tries * len(each.steps)
    assert refused <= len(every) // 5


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """A run that loses writes when the leader is cut off, among faults that do not matter."""
    options, faults = {"bug": "split-brain"}, ("partition", "pause", "kill")
    config = RunConfig(system="memory", nodes=3, nemesis=faults, time_limit_s=12, interval_s=2, rate=30, seed=1)
    return testbeds.run(replace(config, options=options), tmp_path_factory.mktemp("store"), has_report=False)


def test_a_mixed_run_becomes_a_test_that_fails_only_with_the_bug(stored, tmp_path, monkeypatch):
    """One fault is left. To save time, the runs are few and short."""
    monkeypatch.setattr("kingslayer.harness.bugs.shrink.shrinker.FINAL_RUNS", 0)
    monkeypatch.setattr("kingslayer.harness.bugs.shrink.shrinker.smaller", changes.fewer_faults)
    found = shrink(stored.folder.path, tmp_path, print, kind="", minutes=1000, jobs=1)
    assert [each.split()[0] for each in found.faults] == ["partition"]
    assert found.bug.faults == ("partition",)
    (tmp_path / "fixed.case.toml").write_text(found.test.read_text().replace('bug = "split-brain"', ""))
    done = inner.run([sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True)
    assert "1 failed, 1 passed" in done.stdout, done.stdout


def test_a_guess_aims_at_roles(tmp_path):
    """The node that led in the failed run is n1 in the episode, whatever its name was."""
    schedule = tmp_path / "faults.toml"
    config = RunConfig(system="memory", nodes=3, time_limit_s=12, rate=30, schedule=str(schedule))
    config = replace(config, options={"bug": "split-brain"})
    kill = '[[fault]]\nkind = "kill"\nat = 1\nlasts = 3\nparams = { target = "leader" }\n'
    schedule.write_text(kill)
    before = statuses(testbeds.run(config, tmp_path, has_report=False).history)
    leader = [each.node for each in before if each.role == "leader" and each.end_ns < 6e9][-1]
    others = [each for each in config.node_names() if each != leader]
    cut = f'[[fault]]\nkind = "partition"\nat = 6\nlasts = 4\nparams = {{ shape = "one", order = {[leader, *others]} }}'
    schedule.write_text(kill + cut)
    failed = testbeds.run(config, tmp_path, has_report=False)
    first = read_failure(failed.folder.path, "", print).guesses[0]
    assert leader != "n1"
    assert [(each.kind, each.params["order"][0], length_s(each)) for each in first.steps] == [("partition", "n1", 4)]


def test_a_loss_that_is_noticed_late_makes_each_family_in_between_a_guess(stored):
    """Each comes early and on all nodes, although the nearest fault is of one family only."""
    history, last = stored.history, stored.history.faults[-1]
    failed = Case(replace(stored.record.config, nemesis=()), stored.record.schedule.steps)
    early = guesses(failed, history, Onset(0, last.end_ns, None, (last,)))[:7]
    alone = [case.name_of(case.steps[0]) for case in early if len(case.steps) == 1]
    assert {"kill (all nodes)", "pause (all nodes)"} <= {*alone}
    assert any(each.startswith("partition") for each in alone)


def test_the_first_guess_for_a_drawn_episode_has_its_planned_times(stored):
    """It also has the faults that came after the anomaly."""
    history, first = stored.history, stored.history.faults[0]
    steps = tuple(replace(step, episode=1 + number // 2) for number, step in enumerate(stored.record.schedule.steps))
    config = replace(stored.record.config, nemesis=(), options={"conditions": "leader+alone"})

    guess = guesses(Case(config, steps), history, Onset(0, first.end_ns, None, (first,)))[0]
    planned_s = [step.start_s - steps[0].start_s for step in steps[:2]]
    assert [step.start_s for step in guess.steps] == pytest.approx(planned_s, abs=0.002)


def test_another_panic_is_a_miss(stored):
    """Its kind and its message are the same, but not its place."""

    def runs(place):
        anomaly = Anomaly(checker="", kind="panic", summary="", logged="panic: nil", place=place)
        outcome = Outcome(CONFIG, replace(stored.summary, anomalies=(anomaly,)))
        bug = Bug(promises=("cluster.no_crash",), kinds=("panic",), message="panic: nil", place="defrag")
        return tally_of(Case(CONFIG, ()), Goal(bug, 0), outcome).runs

    assert (runs("defrag"), runs("apply")) == ((1, 1), (0, 1))


def test_without_time_for_a_search_the_run_is_only_measured(stored, tmp_path, monkeypatch):
    """The test has the name of the run's system, and replaces no earlier one."""
    monkeypatch.setattr(LocalExecutor, "run", lambda _, config: Outcome(config, stored.summary))
    record = stored.folder.path / "run.json"
    record.write_text(record.read_text().replace('"memory-1-register"', '"My KV-1-register"'))
    first, second = (shrink(stored.folder.path, tmp_path, print, kind="", minutes=0, jobs=1).test for _ in "12")
    assert first.name.startswith("my-kv-1-register")
    assert second.name == first.name.replace(".case", "-2.case")
    assert gives(first.read_text(), "10 of 10", "5 faults")


def test_a_terminal_shows_a_bar_during_the_runs(stored, tmp_path, monkeypatch):
    """The check of the stored run ends its own step, which must not end the bar."""
    written = []
    monkeypatch.setattr(progress, "_write", written.append)
    monkeypatch.setattr(Shrinker, "shrink", lambda *_: progress._LINE.show())
    with progress.shown(60):
        shrink(stored.folder.path, tmp_path, print, kind="", minutes=1, jobs=1)
    assert gives(written[0], "[", "of 60 s", "shrinking")


def test_a_wrong_kind_is_refused(stored, tmp_path):
    """The message names the kinds that the run has."""
    with pytest.raises(UsageError) as caught:
        shrink(stored.folder.path, tmp_path, print, kind="other", minutes=0, jobs=1)
    assert stored.summary.anomalies[0].kind in caught.value.hint


def test_runs_that_cannot_be_judged_end_the_search(stored, tmp_path, monkeypatch):
    """The error says why."""
    monkeypatch.setattr(LocalExecutor, "run", lambda _, config: Outcome.of_error(config, "no port"))
    with pytest.raises(ClusterError, match="no port"):
        shrink(stored.folder.path, tmp_path, print, kind="", minutes=1000, jobs=1)


def test_ctrl_c_keeps_the_best_case_so_far(stored, tmp_path, monkeypatch):
    """The signal comes when the search first tries fewer clients."""

    def run(executor, config):
        if config.concurrency < 20:
            executor.stop()
        return Outcome(config, stored.summary if plan_run(config).steps else Summary(verdict="valid", store="-"))

    monkeypatch.setattr(LocalExecutor, "run", run)
    found = shrink(stored.folder.path, tmp_path, print, kind="", minutes=1000, jobs=1)
    assert found.is_stopped
    assert gives(found.test.read_text(), "stopped", "concurrency = 20")


@pytest.mark.parametrize(("run_s", "runs", "is_hit"), [(10, 4, True), (15, 3, True), (50, 1, True), (10, 4, False)])
def test_no_run_starts_after_the_budget(run_s, runs, is_hit, stored, tmp_path: Path, monkeypatch):
    """Each run has a line with its nodes. If the anomaly came again there is a test, and otherwise none."""
    done, lines = [], []
    summary = stored.summary if is_hit else replace(stored.summary, verdict="valid", anomalies=())
    clock = SimpleNamespace(monotonic=lambda: run_s * len(done))
    for module in ("bugs.shrink.trials", "session.pool.pool"):
        monkeypatch.setattr(f"kingslayer.harness.{module}.time", clock)
    monkeypatch.setattr(LocalExecutor, "run", lambda _, tried: done.append(tried) or Outcome(tried, summary))
    found = shrink(stored.folder.path, tmp_path, lines.append, kind="", minutes=40 / 60, jobs=1)
    assert len(done) == len([line for line in lines if line.split()[0] == "run" and gives(line, "3 nodes")]) == runs
    assert bool(found.test) == is_hit


def test_an_anomaly_that_does_not_come_again_leaves_the_whole_run(stored, tmp_path, monkeypatch):
    """The case claims no hit, so that clean replays never call the bug fixed."""
    clean = replace(stored.summary, verdict="valid", anomalies=())
    done = []
    clock = SimpleNamespace(monotonic=lambda: 20 * len(done))
    for module in ("bugs.shrink.trials", "session.pool.pool"):
        monkeypatch.setattr(f"kingslayer.harness.{module}.time", clock)
    monkeypatch.setattr(LocalExecutor, "run", lambda _, tried: done.append(tried) or Outcome(tried, clean))
    found = shrink(stored.folder.path, tmp_path, print, kind="", minutes=3, jobs=1, keeps_rare=True)
    assert found.test is None

    written = tomllib.loads(found.whole_run.read_text())
    assert written["found"]["hits"] == 0
    assert gives(found.whole_run.read_text(), f"0 of {len(done)} runs")
    assert len(written["fault"]) == len(read_failure(stored.folder.path, "", print).case.steps) > 0


def test_no_run_starts_that_would_end_after_the_budget(stored, tmp_path, monkeypatch):
    """Each run waits 100 s for a stuck cluster, so only two fit into four minutes."""
    done = []
    for module in ("bugs.shrink.trials", "session.pool.pool"):
        monkeypatch.setattr(f"kingslayer.harness.{module}.time", SimpleNamespace(monotonic=lambda: 100 * len(done)))
    monkeypatch.setattr(
        LocalExecutor, "run", lambda _, tried: done.append(tried) or Outcome(tried, stored.summary, 100)
    )
    assert shrink(stored.folder.path, tmp_path, print, kind="", minutes=4, jobs=1).test
    assert len(done) == 2
