"""A plain class as the client of a primitive, in whole runs."""

import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer import AnomalyFound, UsageError, Workers
from kingslayer.addons.libraries.workers_check import planned_runs
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.testbeds import Testbed
from tests.addons.libraries import built_in_recipes as built_in
from tests.addons.libraries.recipes import Counter, FailingCounter, RacyCounter, counter
from tests.source import ROOT

pytestmark = [pytest.mark.real, pytest.mark.netns]

MAIN = "from kingslayer.harness.cli.main import main; main()"


def test_a_correct_library_in_memory_is_valid(tmp_path):
    assert Workers(Counter, no_errors=True, time_limit=2, seed=1, store=tmp_path).check(counter).verdict == "valid"


def test_threads_race_between_two_lines(tmp_path):
    with pytest.raises(AnomalyFound, match="It counts") as failure:
        Workers(RacyCounter, time_limit=2, seed=1, store=tmp_path).check(counter)
    assert str(failure.value).splitlines()[-1].startswith("next: ")


def test_an_exception_breaks_no_errors(tmp_path):
    with pytest.raises(AnomalyFound, match="error without a fault"):
        Workers(FailingCounter, no_errors=True, time_limit=2, seed=1, store=tmp_path).check(counter)


def test_a_command_finds_workers_whose_holds_end_with_a_killed_server(tmp_path):
    command = [sys.executable, "-c", MAIN, "run", "tests.addons.libraries.recipes:locks", f"--store={tmp_path}"]
    flags = ["--nemesis=kill", "--option=cycles=faults", "--time-limit=5", "--rate=100", "--seed=1"]
    done = subprocess.run([*command, *flags], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        ({"timeout": 1}, "timeout"),
        ({"faults": "kill"}, "server"),
        ({"processes": True}, "import"),
        ({"without": ["counter.cuonts"]}, "cuonts"),
    ],
)
def test_an_argument_that_would_have_no_effect_is_refused(arguments, named, tmp_path):
    with pytest.raises(UsageError, match=named):
        Workers(Counter, store=tmp_path, **arguments).check(counter)


def results_page_in(message):
    (line,) = (line for line in message.splitlines() if line.startswith("results: "))
    return Path(line.removeprefix("results: ")).read_text()


@pytest.mark.parametrize(
    ("library", "primitive", "promise"),
    [
        (built_in.QueueThatKeepsCompletedTasks, "tasks", "completed task"),
        pytest.param(built_in.LockThatAnyoneReleases, "lock", "holds a lock|keeps its lock", marks=pytest.mark.soak),
        pytest.param(built_in.ElectionThatAnyoneRenews, "election", "leads|leader", marks=pytest.mark.soak),
    ],
)
def test_a_bug_breaks_a_built_in_promise_and_the_failure_names_the_page(library, primitive, promise, tmp_path):
    with pytest.raises(AnomalyFound, match=promise) as failure:
        Workers(library, time_limit=2, seed=1, store=tmp_path).check(primitive)
    assert "broken" in results_page_in(str(failure.value))
    assert str(failure.value).splitlines()[-1].startswith("next: ")


@pytest.mark.soak
@pytest.mark.parametrize(
    ("library", "primitive"), [(built_in.Lock, "lock"), (built_in.Election, "election"), (built_in.Queue, "tasks")]
)
def test_a_correct_library_keeps_the_built_in_promises(library, primitive, tmp_path, capsys):
    assert Workers(library, seed=1, store=tmp_path).check(primitive).verdict == "valid"
    assert "test_races" in results_page_in(capsys.readouterr().err)


@pytest.mark.soak
def test_life_cycles_end_once_a_hold_has_provably_never_expired(tmp_path):
    """Each script would wait over a minute for its key."""
    with pytest.raises(AnomalyFound, match="late expiry"):
        Workers(built_in.LockThatNeverExpires, seed=1, store=tmp_path).check("lock")


@pytest.mark.soak
def test_a_command_finds_the_built_in_lock_by_the_methods_of_its_class(tmp_path):
    command = [sys.executable, "-c", MAIN, "run", f"{built_in.__name__}:locks", f"--store={tmp_path}"]
    flags = ["--time-limit=5", "--rate=100", "--seed=1"]
    done = subprocess.run([*command, *flags], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("faults", "last"),
    [((), "races"), (("kill", "pause"), "faults-under-load"), (("restarts",), None)],
)
def test_the_runs_are_the_suites_scripts_and_then_only_the_users_faults(faults, last):
    config = configure(
        "tests.addons.libraries.recipes:locks", {"workload": "session_lock", "seed": 7, "nemesis": faults}
    )
    runs = [run.config for run in planned_runs(Testbed.find(config), config, None)]

    assert [(run.nemesis, run.options["cycles"]) for run in runs[:2]] == [((), "all"), ((), "races")]
    assert [{*run.nemesis} for run in runs[2:]] == ([{*faults}] if faults else [])
    assert runs[-1].options.get("cycles") == last
    assert {run.seed for run in runs} == {7}
