"""Which tests a session runs by default, and how the others stay within reach."""

import re
from pathlib import Path

from msgspec.structs import replace

from kingslayer.harness.session.record import read_record
from kingslayer.harness.session.result import result_of
from kingslayer.harness.session.suite.entry import LEFT, UNFIT
from kingslayer.harness.session.suite.selection import FREE_PLACES_MIN
from kingslayer.harness.session.views.situations import situation_rows, unreached
from kingslayer.promises.situations import large_restarts, skewed_failovers, stale_leader_asked
from tests.core_workloads import CORE_WORKLOADS

pytest_plugins = ["pytester"]

COORDINATOR = ("--cluster=5", "--cluster-system=coordinator", "--cluster-backend=simulated")
SUITE = "kingslayer.workloads.suite"
ONE = ("--cluster=1", "--cluster-system=memory", "--cluster-rate=30", "--cluster-seed=1")


def collected(pytester, *words, seed=1):
    said = pytester.runpytest(*COORDINATOR, f"--cluster-seed={seed}", "--collect-only", "-q", *words).stdout.str()
    return re.findall(rf"^{SUITE}::(.*)", said, re.MULTILINE)


def test_seeds_rotate_only_the_end_of_the_short_suite(pytester):
    """The suite begins with the life cycles, and has walks, and the faults on the leader for each core workload."""
    sessions = [collected(pytester, seed=seed) for seed in range(3)]
    (always,) = {tuple(tests[:-FREE_PLACES_MIN]) for tests in sessions}
    assert always[0].startswith("test_life_cycles")
    assert {f"test_scenario[leader-under-fire-{name}]" for name in CORE_WORKLOADS} <= {*always}
    assert {f"test_scenario[quorum-walk-{name}]" for name in ("register", "lock", "membership")} <= {*always}
    simulated = ("large-log", "large-snapshot", "disk-recovers", "members-change")
    assert {f"test_scenario[{name}-register]" for name in simulated} <= {*always}
    assert all("test_scenario[leader-stays-dead-register]" in tests for tests in sessions)
    assert len({tuple(tests[-FREE_PLACES_MIN:]) for tests in sessions}) > 1


def test_each_test_of_the_full_suite_can_be_selected(pytester):
    """The option, a budget, a keyword or its id selects a test. Shards by keyword add up to the full suite."""
    short, full = collected(pytester), collected(pytester, "--cluster-full")
    left = next(test for test in full if test not in short and "scenario" in test)
    assert len(full) > 2 * len(short)
    assert {*collected(pytester, "--cluster-budget=1h")} >= {*full}
    assert collected(pytester, "--pyargs", f"{SUITE}::{left}") == [left]
    assert {*collected(pytester, "-k", "register"), *collected(pytester, "-k", "not register")} >= {*full}


def test_a_failed_test_is_repeated_also_if_the_seed_leaves_it_out(pytester):
    """--lf repeats a failed test, whichever tests the new seed chooses."""
    left = min({*collected(pytester, "--cluster-full")} - {*collected(pytester)})
    (cache := Path(".pytest_cache/v/cache")).mkdir(parents=True, exist_ok=True)
    (cache / "lastfailed").write_text(f'{{"{SUITE}::{left}": true}}')
    assert collected(pytester, "--lf") == [left]


def test_what_is_left_out_takes_one_line_and_is_on_the_page(pytester):
    """Most scenarios need more than one node."""
    result = pytester.runpytest(*ONE, "--cluster-time-limit=1", "--maxfail=0")
    whys = [case.why for case in read_record(Path("store/latest-session").resolve()).tests if case.state == "not run"]
    unfit = sum(why.startswith(UNFIT) for why in whys)
    assert unfit > 20
    assert LEFT in whys
    assert sum("--cluster-full" in line for line in result.outlines) == 1
    assert not [line for line in result.outlines if line.startswith("SKIPPED") and UNFIT in line]
    assert "--cluster-full" in Path("store/latest-session/results.html").read_text()


def test_the_page_shows_each_situation_as_reached_or_says_what_it_needs(pytester):
    """Only the situations of the one selected test are reached, and the others fail nothing."""
    words = ("--cluster=3", "--cluster-seed=1", "--cluster-rate=30", "--cluster-option=conditions=killed+ahead")
    pytester.runpytest(*COORDINATOR, *words, "-k", "leader-under-fire-register").assert_outcomes(passed=1)
    (rows,) = situation_rows(result_of(read_record(Path("store/latest-session").resolve()))).values()
    assert {row.sentence: row.reached for row in rows if not row.needs} == {skewed_failovers.sentence: {"register": 1}}
    assert all(row.sentence in Path("store/latest-session/results.html").read_text() for row in rows)


def test_a_single_server_is_not_said_to_lack_a_cut_off_leader(pytester):
    """Only the line at the top of the page leaves the situations of replicas out."""
    words = ("--cluster-time-limit=1", "-k", "leader-under-fire-register")
    pytester.runpytest(*ONE, *words)
    record = replace(read_record(Path("store/latest-session").resolve()), is_whole=True)
    (rows,) = situation_rows(result_of(record)).values()
    assert not rows[0].reached
    assert rows[0].sentence == stale_leader_asked.sentence

    (line,) = unreached(result_of(record))
    assert large_restarts.sentence in line[0]


def test_a_simulated_test_has_the_same_history_alone(pytester):
    """The test before it draws random delays, too."""
    for store, tests in (("both", ["register", "set"]), ("alone", ["set"])):
        ids = (f"{SUITE}::test_workload[{each}]" for each in tests)
        words = ("--cluster-seed=7", "--cluster-rate=30", "--cluster-time-limit=2", "--cluster-nemesis=pause")
        pytester.runpytest(*COORDINATOR, *words, f"--cluster-store={store}", "--pyargs", *ids)
    both, alone = (next(Path(store).glob("*-set/2*/history.jsonl")).read_bytes() for store in ("both", "alone"))
    assert both == alone
