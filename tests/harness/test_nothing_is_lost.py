"""The first law: the exit code is 0 if and only if a mark names each anomaly, or its test has caught it.

These tests use only the commands and the files of the manual, so that they hold for any design behind those.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import textwrap
from itertools import product
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests import inner
from tests.source import ROOT
from tests.support.generated.chosen_bugs import BUGS, FATAL_KEY, PANICS, SYSTEM, WRONG_VALUE, plan_of

SESSIONS = settings(max_examples=max(4, settings().max_examples // 6))
"""Each example is a whole session, with several processes."""
SECONDS_PER_SESSION = 30
"""The limit only ends a hang, so it grows with the series."""

pytestmark = [pytest.mark.timeout(max(900, SESSIONS.max_examples * SECONDS_PER_SESSION))]

NONE = frozenset()
bug_sets = st.frozensets(st.sampled_from(BUGS), max_size=2)

TEST_MARKS = {
    **{name: f'"panic", cause="panic: cannot {name}"' for name in PANICS},
    WRONG_VALUE: f'"{WRONG_VALUE}"',
}
FILE_MARKS = {
    **{name: f'bug = {{ promises = ["cluster.no_crash"], cause = "panic: cannot {name}" }}' for name in PANICS},
    WRONG_VALUE: 'bug = { promises = ["register.linearizable"] }',
}
WIDE_MARKS = (
    'kind = "panic"',
    f'kind = "{WRONG_VALUE}"',
    'kind = "panic"\nworkloads = ["register"]',
    'bug = { promises = ["cluster.no_crash"] }',
    'bug = { promises = ["cluster.no_crash"], message = "panic: cannot defrag" }',
)
"""Each session has these marks, too. They cannot tell one bug from another, so they must excuse nothing."""

ENDINGS = {
    "returns": "pass",
    "skips": "pytest.skip('no')",
    "xfails": "pytest.xfail('no')",
    "asserts": "assert False",
    "raises": "raise KeyError",
}
FAILING = ("asserts", "raises")
"""A test with such an ending always has pytest's xfail, so that only an anomaly can fail it."""
SHAPES = {
    "after a run": "run_workload(**SHORT, options=OPTIONS)\nENDING",
    "over a run": "try:\n    run_workload(**SHORT, options=OPTIONS)\nfinally:\n    ENDING",
    "in a check": "def check(run):\n    ENDING\nrun_workload(**SHORT, options=OPTIONS, checks=check)",
    "in a block": "with experiment(options=OPTIONS):\n    ENDING",
    "in a fixture's block": "in_fixture(OPTIONS)\nENDING",
    "in a subtest": "with experiment(options=OPTIONS), subtests.test():\n    ENDING",
    "around a block": "with subtests.test(), experiment(options=OPTIONS):\n    ENDING",
    "after a catch": "with suppress(AnomalyFound), experiment(options=OPTIONS):\n    pass\nENDING",
}
HEAD = """
from contextlib import ExitStack, suppress
import pytest
from kingslayer import AnomalyFound

SHORT = {"time_limit": 0.3, "rate": 100, "nemesis": "none"}

@pytest.fixture
def in_fixture(experiment):
    with ExitStack() as stack:
        yield lambda options: stack.enter_context(experiment(options=options))

def test_plain(run_workload):
    run_workload(**SHORT)
"""


class Drawn(NamedTuple):
    """A user's test with one run."""

    bugs: frozenset
    shape: str
    ending: str
    marks: frozenset = NONE
    has_xfail: bool = False

    def source(self, number):
        lines = [f"@pytest.mark.expect_anomaly({TEST_MARKS[name]})" for name in sorted(self.marks)]
        if self.has_xfail or self.ending in FAILING:
            lines.append("@pytest.mark.xfail")
        body = SHAPES[self.shape].replace("ENDING", ENDINGS[self.ending])
        body = body.replace("OPTIONS", repr({"plan": plan_of([self.bugs])}))
        lines.append(f"def test_{number}(run_workload, experiment, in_fixture, subtests):")
        return "\n".join([*lines, textwrap.indent(body, "    ")])

    def uncovered(self, known):
        return NONE if self.shape == "after a catch" else self.bugs - self.marks - known


tests = st.builds(Drawn, bug_sets, st.sampled_from([*SHAPES]), st.sampled_from([*ENDINGS]), bug_sets, st.booleans())


def run_in(folder, known, *argv):
    """Run a command in a project whose known.toml marks these bugs."""
    entries = [*WIDE_MARKS, *(FILE_MARKS[name] for name in sorted(known))]
    text = "".join(f'[[finding]]\nsystem = "{SYSTEM}"\nversion = "*"\n{entry}\n' for entry in entries)
    (folder / "known.toml").write_text(text)
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    argv = [str(Path(sys.executable).with_name(argv[0])), *argv[1:]]
    return inner.run(argv, cwd=folder, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def named_in(text):
    return {name for name in BUGS if name in text}


def failed_in(junit):
    cases = ElementTree.parse(junit).iter("testcase")
    return {case.get("name") for case in cases if {"failure", "error"} & {child.tag for child in case}}


def check_page(page, new):
    """The banner has the colour of the result, and the table of new bugs has exactly these."""
    text = page.read_text()
    assert ('class="verdict invalid"' in text) == bool(new)
    tables = re.findall(r"<h2>New bugs.*?</section>", text, re.DOTALL)
    assert named_in("".join(tables)) == new


def check_pytest(drawn, known, *options, tail=""):
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        sources = [test.source(number) for number, test in enumerate(drawn)]
        (folder / "test_it.py").write_text("\n\n".join([HEAD, *sources, tail]))
        words = ["--cluster=3", f"--cluster-system={SYSTEM}", "--cluster-seed=1", "--junitxml=junit.xml", *options]
        done = run_in(folder, known, "pytest", "test_it.py", "--tb=line", *words)

        failing = {f"test_{number}" for number, test in enumerate(drawn) if test.uncovered(known)}
        new = set().union(*(test.uncovered(known) for test in drawn))
        assert failed_in(folder / "junit.xml") == failing, done.stdout
        assert done.returncode == (1 if new else 0), done.stdout
        found = [line for line in done.stdout.splitlines() if line.startswith("found:")]
        assert named_in("".join(found)) == new, done.stdout
        check_page(folder / "store/latest-session/results.html", new)


@SESSIONS
@given(st.lists(tests, min_size=1, max_size=5), bug_sets)
def test_pytest_fails_exactly_for_the_anomalies_that_nothing_covers(drawn, known):
    check_pytest(drawn, known)


@pytest.mark.parametrize("marks", [NONE, frozenset(["defrag"])], ids=["unmarked", "marked"])
def test_no_ending_of_a_test_changes_what_its_anomaly_means(marks):
    bugs = frozenset(["defrag"])
    check_pytest([Drawn(bugs, shape, ending, marks) for shape, ending in product(SHAPES, ENDINGS)], NONE)


def test_the_workers_of_xdist_lose_nothing():
    drawn = [Drawn(frozenset(PANICS), shape, "skips", frozenset(["defrag"]), has_xfail=True) for shape in SHAPES]
    check_pytest(drawn, NONE, "-n2")


def test_a_later_exit_with_the_code_zero_takes_nothing_back():
    tail = "def test_last(): pytest.exit('done', returncode=0)"
    check_pytest([Drawn(frozenset(["defrag"]), "in a block", "returns")], NONE, tail=tail)


FAILS_ON_A_BROKEN_SERVER = """
import pytest

@pytest.mark.parametrize("ending", ["asserts", "times out", "raises"])
def test_it(experiment, ending):
    with experiment(options={options!r}) as run:
        client = run.client("n1")
        with run.pause("n3"):
            assert client.write({key!r}, 1) or ending != "asserts"
            if ending == "times out":
                run.eventually(lambda: client.write("x", 1), within_s=0.1)
            raise KeyError
"""


def test_a_run_that_is_cut_short_after_its_failed_test_keeps_all_that_it_has_seen(tmp_path):
    """The server never recovers, and the run does not wait for it. Its history and its logs are still judged."""
    bugs = frozenset(["defrag", WRONG_VALUE])
    text = FAILS_ON_A_BROKEN_SERVER.format(options={"plan": plan_of([bugs])}, key=FATAL_KEY)
    (tmp_path / "test_it.py").write_text(text)
    done = run_in(tmp_path, NONE, "pytest", "test_it.py", "--tb=line", "--cluster=3", f"--cluster-system={SYSTEM}")

    assert done.returncode == 1, done.stdout
    verdicts = [*tmp_path.glob("store/*/2*/verdict.json")]
    assert len(verdicts) == 3, done.stdout
    for verdict in verdicts:
        assert named_in(json.dumps(json.loads(verdict.read_text())["anomalies"])) == bugs
        events = map(json.loads, verdict.with_name("history.jsonl").read_text().splitlines())
        assert [(event["f"], event["type"]) for event in events if event["f"] in ("final", "end")] == [("end", "fail")]


RUN = ("--workload=register", "--nemesis=none", "--nodes=3", "--time-limit=0.5", "--rate=100", "--jobs=1", "--seed=0")
NIGHT = """
seed = 0
[[runs]]
systems = ["{system}"]
workloads = ["register"]
faults = ["none"]
time_limit = 0.5
rate = 100
seeds = {count}
options = {{ plan = "{plan}" }}
"""
run_lists = st.lists(bug_sets, min_size=1, max_size=4)
SOME_MARKED = example([frozenset(["defrag"]), NONE, frozenset(["compact", WRONG_VALUE])], frozenset(PANICS))
ALL_MARKED = example([frozenset(["defrag"]), NONE, frozenset([WRONG_VALUE])], frozenset(["defrag", WRONG_VALUE]))


def check_batch(folder, done, new):
    results = folder / "store/latest-night"
    assert done.returncode == (1 if new else 0), done.stdout
    assert named_in("".join(line for line in done.stdout.splitlines() if line.startswith("NEW:"))) == new, done.stdout
    assert bool(failed_in(results / "junit.xml")) == bool(new)
    check_page(results / "results.html", new)


@SESSIONS
@given(run_lists, bug_sets)
@SOME_MARKED
@ALL_MARKED
def test_a_night_fails_exactly_for_the_anomalies_without_a_mark(runs, known):
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "night.toml").write_text(NIGHT.format(system=SYSTEM, count=len(runs), plan=plan_of(runs)))
        done = run_in(folder, known, "kingslayer", "campaign", "night.toml")
        check_batch(folder, done, set().union(*runs) - known)


@SESSIONS
@given(run_lists, bug_sets)
@SOME_MARKED
@ALL_MARKED
def test_a_campaign_from_flags_fails_exactly_for_the_anomalies_without_a_mark(runs, known):
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        words = [SYSTEM, *RUN, f"--seeds={len(runs)}", f"--option=plan={plan_of(runs)}"]
        check_batch(folder, run_in(folder, known, "kingslayer", "campaign", *words), set().union(*runs) - known)


@settings(SESSIONS, max_examples=max(2, SESSIONS.max_examples // 2))
@given(run_lists, bug_sets)
@SOME_MARKED
@ALL_MARKED
def test_a_hunt_fails_exactly_for_the_anomalies_without_a_mark(runs, known):
    """Time decides how many runs a hunt has, so its journal says which bugs they had."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        done = run_in(folder, known, "kingslayer", "hunt", SYSTEM, *RUN, "--for=5s", f"--option=plan={plan_of(runs)}")

        lines = (folder / "store/latest-night/runs.jsonl").read_text().splitlines()
        seeds = [json.loads(line)["outcome"]["config"]["seed"] for line in lines]
        assert seeds, done.stdout
        check_batch(folder, done, set().union(*(runs[seed % len(runs)] for seed in seeds)) - known)
