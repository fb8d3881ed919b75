"""A plain class as the client of a primitive, in whole runs."""

import subprocess
import sys

import pytest

from kingslayer import AnomalyFound, UsageError, Workers
from tests.real.recipes import Counter, FailingCounter, RacyCounter, counter
from tests.source import ROOT

pytestmark = pytest.mark.netns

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
    command = [sys.executable, "-c", MAIN, "run", "tests.real.recipes:locks", f"--store={tmp_path}"]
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
