"""Campaigns: every combination is run once for each seed, and the table tells the worst of each."""

from __future__ import annotations

import re
import signal
import subprocess
import time
from pathlib import Path

import msgspec
import pytest

from kingslayer.api.errors import UsageError
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import RecordedTest, Tolerance
from kingslayer.harness.session.sources.combinations import combinations
from kingslayer.harness.session.sources.rows import Series, in_order
from kingslayer.harness.session.views import rows as campaign
from kingslayer.harness.session.views.rows import Row
from kingslayer.history.verdict import Anomaly, OpCounts, Summary
from kingslayer.options.config import RunConfig
from tests import inner
from tests.harness.session.records import night_of
from tests.wording import gives

COMMAND = (*inner.COMMAND, "campaign")
BASE = {"seed": 4, "time_limit": 0.5}


def outcome(verdict: str, ok: int, *kinds: str, seed: int = 0) -> Outcome:
    """Return a run of register on memory."""
    anomalies = tuple(Anomaly(checker="c", kind=kind, summary=f"a {kind}") for kind in kinds)
    summary = Summary(verdict=verdict, anomalies=anomalies, ops=OpCounts(ok=ok))  # type: ignore[arg-type]
    return Outcome(RunConfig(system="memory", seed=seed), summary)


def test_every_combination_is_planned_once_for_each_seed() -> None:
    configs = combinations(["etcd:3.5.1", "memory"], ["register"], [(), ("pause", "kill")], BASE)
    configs = [request.config for request in in_order([Series(config, 2, 1.0) for config in configs], 4)]
    found = [(each.system, each.version, each.nemesis, each.seed) for each in configs]
    assert sorted(found) == [
        (*system, nemesis, seed)
        for system in (("etcd", "3.5.1"), ("memory", ""))
        for nemesis in ((), ("pause", "kill"))
        for seed in (4, 5)
    ]
    assert {each.time_limit_s for each in configs} == {0.5}


def test_without_a_choice_every_workload_that_fits_is_planned(wording) -> None:
    """A system gets the workloads that it has the facets for; an unknown one is an error before anything runs."""
    assert "register" in {each.workload for each in combinations(["memory"], [], [()], BASE)}
    with wording.raises(UsageError, "dance"):
        combinations(["memory"], ["dance"], [()], BASE)


def test_a_row_tells_the_worst_first_and_how_to_see_it_again(wording) -> None:
    """Verdicts are counted, the operations' median is shown, and the first run that was not valid can be replayed."""
    outcomes = [outcome("valid", 10), outcome("invalid", 30, "stale read", "stale read", seed=7), outcome("valid", 20)]
    (row,) = campaign.rows(outcomes)
    assert row == Row(
        system="memory", workload="register", nemesis="none", runs=3, verdicts={"invalid": 1, "valid": 2}, ok=20,
        faults=0, anomalies={"stale read": 2}, replay=outcomes[1].config.command(),
    )  # fmt: skip
    assert list(row.verdicts) == ["invalid", "valid"]
    wording(outcomes[1].line(), "memory", "register", "none", "seed 7", "invalid", 30, "a stale read")


@pytest.mark.parametrize(("verdicts", "code"), [("valid", 0), ("valid unknown", 3), ("unknown error", 4)])
def test_without_a_new_bug_the_worst_verdict_is_the_exit_code(verdicts: str, code: int) -> None:
    outcomes = [outcome(verdict, 10, seed=seed) for seed, verdict in enumerate(verdicts.split())]
    strict = {"tolerance": Tolerance.NONE}
    assert night_of(*outcomes, **strict).exit_code == code
    assert night_of(*outcomes, **strict, tests=(RecordedTest("a row", "not run"),)).exit_code == (code or 4)
    assert night_of(*outcomes, **strict, exit_code=None).exit_code == 130
    assert night_of(*outcomes, outcome("invalid", 10, "stale read", seed=9), **strict, exit_code=None).exit_code == 1


def test_a_campaign_runs_and_shows_its_table(tmp_path: Path) -> None:
    """The table has a row for each choice of faults, the runs are stored, and a bug gives exit code 1."""
    argv = [*COMMAND, "memory", "--workload", "register", "--nemesis", "none", "--nemesis", "kill", "--jobs", "2"]
    argv += ["--time-limit", "1", "--option", "bug=stale-reads", "--store", str(tmp_path)]
    argv += ["--facet", "lock=team"]
    done = inner.run([*argv, "--json"], capture_output=True, text=True, check=False)
    found = msgspec.json.decode(done.stdout, type=list[Row])
    assert [(row.nemesis, row.verdicts) for row in found] == [("none", {"invalid": 1}), ("kill", {"invalid": 1})]
    assert done.returncode == 1, done.stderr
    assert all("--facet lock=team" in row.replay for row in found)
    assert len(list(tmp_path.glob("memory-1-register/*/verdict.json"))) == 2
    (grid,) = tmp_path.glob("campaign-*.html")
    links = re.findall(r'class="pill invalid" href="(.*?)"', grid.read_text())
    assert {tmp_path / link for link in links} == {*tmp_path.glob("memory-1-register/*/report.html")}


@pytest.mark.parametrize("words", ["noop --workload register,lock", "memory --nemesis none --nemesis process"])
def test_no_run_starts_if_a_later_one_is_impossible(words: str, tmp_path: Path) -> None:
    """A facet or a fault that the last cell lacks is reported before the first cell runs."""
    done = inner.run([*COMMAND, *words.split(), "--store", str(tmp_path)], capture_output=True, text=True)
    assert (done.returncode, [*tmp_path.iterdir()]) == (2, [])
    assert gives(done.stderr, "no run")


def test_a_wrong_option_ends_the_campaign(tmp_path: Path) -> None:
    """A run that could not start is a usage error that names the option and the run, not a traceback."""
    argv = [*COMMAND, "memory", "--nemesis", "none", "--option", "bug=fire", "--store", str(tmp_path)]
    done = inner.run([*argv, "--workload", "register"], capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert gives(done.stderr, "bug=fire")
    assert gives(done.stderr, "no run", "memory register none")
    assert "Traceback" not in done.stderr


def test_ctrl_c_ends_the_campaign_with_what_there_is(tmp_path: Path) -> None:
    """The run that goes on is stopped, checked and stored; it is not in the table; the exit code is 130."""
    argv = [*COMMAND, "memory", "--workload", "register", "--nemesis", "none", "--seeds", "3", "--jobs", "1"]
    with subprocess.Popen(
        [*argv, "--time-limit", "600", "--store", str(tmp_path)], stdout=subprocess.PIPE, text=True
    ) as child:
        while not list(tmp_path.glob("memory-*/*/history.jsonl")):  # and not in a link that is in the making
            assert child.poll() is None
            time.sleep(0.01)
        child.send_signal(signal.SIGINT)
        output = child.communicate(timeout=30)[0]
    assert child.returncode == 130
    assert "memory" not in output
    assert len(list(tmp_path.glob("*/*/verdict.json"))) == 1
