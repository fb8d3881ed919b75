"""The end of a session in the terminal."""

import errno
import logging
import os
import time
from pathlib import Path
from xml.etree import ElementTree

import pytest

from kingslayer.harness.plugin.downloads import Downloads
from kingslayer.harness.session.views import files
from tests.harness.plugin.test_manners import BUG, MEMORY, REGISTER, SUITE
from tests.wording import gives

pytest_plugins = ["pytester"]


def test_a_green_session_ends_on_one_screen(pytester):
    """Each primitive has one line, and nobody is told to change a built-in system."""
    lines = pytester.runpytest(*MEMORY, "--cluster-nemesis=pause").outlines
    ending = lines[next(number for number, line in enumerate(lines) if "[100%]" in line) + 1 :]
    assert len(ending) <= 24
    for primitive in ("Register", "Lock", "Election", "Tasks"):
        assert sum(line.startswith(primitive) and "held" in line for line in ending) == 1
    assert not [line for line in ending if "redelivery_s" in line or "available" in line]
    assert any(line.endswith("results.html") for line in ending)


@pytest.mark.parametrize(("words", "proofs"), [([], 1), (["-v"], 3)])
def test_a_red_session_proves_a_bug_once(pytester, words, proofs):
    """JUnit's file keeps each proof."""
    matrix = ["--cluster-matrix", "--cluster-nemesis=pause,kill,partition", "-k", "register and not txn"]
    result = pytester.runpytest(*MEMORY, BUG, *matrix, "--junitxml=junit.xml", "-rN", *words)
    assert result.parseoutcomes()["failed"] == 3
    assert sum("AnomalyFound:" in line for line in result.outlines) == proofs
    assert Path("junit.xml").read_text().count("errors.AnomalyFound:") == 3
    assert sum(line.startswith("next: kingslayer") for line in result.outlines) == 1


CRASHING = """
from kingslayer.clusters.systems.memory.system import Memory

class Crashing(Memory):
    log_patterns = {}
    panics = []

    async def boot(self, nodes):
        await super().boot(nodes)
        for panic in self.panics.pop(0):
            nodes[0].log(f"thread 'main' panicked at src/{panic}.rs:1:5:\\nit is broken")
"""


def with_panics(pytester, *panics):
    """Run one test of the suite for each list of words, in which a server panics with each of them."""
    pytester.makepyfile(crashing=CRASHING.replace("[]", repr(list(panics))))
    pytester.syspathinsert()
    tests = [f"{SUITE}::test_workload[{name}]" for name in ("register", "set", "append")[: len(panics)]]
    return pytester.runpytest(
        *MEMORY, "--cluster-system=crashing:Crashing", "--cluster-nemesis=none", "--pyargs", *tests
    )


def test_a_run_that_also_has_a_new_bug_is_no_repeat(pytester):
    result = with_panics(pytester, ["log"], ["log", "cache"], ["log", "cache"])
    _, second, third = (str(report.longrepr) for report in result.reprec.getfailures())
    assert gives(second, "cache")
    assert ("same bug" in second, "same bug" in third) == (False, True)


def test_a_bug_that_no_test_reports_fails_the_session(pytester):
    """The run is in the journal, as one is that has started ahead of a test which a fixture then skips."""
    pytester.makeconftest("""
        import pytest
        from kingslayer.harness.plugin.suite_tests import SuiteTests

        @pytest.fixture(autouse=True)
        def skip_after_the_run(monkeypatch):
            def skip(*_, **__):
                pytest.skip("not today")

            monkeypatch.setattr(SuiteTests, "hand_in", skip)
    """)
    result = pytester.runpytest(*MEMORY, BUG, "--pyargs", REGISTER, "--junitxml=junit.xml")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    assert any(line.startswith("found: ") for line in result.outlines)
    (failure,) = ElementTree.parse("junit.xml").findall("*/*/failure")
    assert gives(failure.text, "stale read")


def test_an_experiment_is_not_told_to_shrink(pytester):
    """Two kinds of faults fit its anomaly. `shrink` would tell them apart, but refuses an experiment."""
    pytester.makepyfile("""
        def test_it(experiment):
            with experiment("register", load=False) as run:
                assert run.eventually(lambda: run.client("n1").write("x", 1))
                run.pause("n2").heal()
                run.kill("n1").heal()
                run.wait_for_recovery()
                run.eventually(lambda: run.client("n1").read("x"))
    """)
    output = pytester.runpytest(*MEMORY, "--cluster-system=tests.harness.evidence_systems:Forgetful").stdout.str()
    assert gives(output, "several faults fit")
    assert "kingslayer shrink" not in output


def test_a_session_that_cannot_write_its_page_does_not_pass(pytester, monkeypatch):
    def full_disk(*_):
        raise OSError(errno.ENOSPC, "disk full")

    monkeypatch.setattr(files, "write", full_disk)
    result = pytester.runpytest(*MEMORY, "--pyargs", REGISTER)
    assert (result.ret, result.parseoutcomes()["passed"]) == (4, 1)
    assert any("disk full" in line for line in result.outlines)
    assert not any(line.startswith("Passed.") for line in result.outlines)


def test_a_slow_step_is_named_ever_less_often(capfd, monkeypatch):
    """Five minutes give three lines, each with another age."""
    handler = Downloads()
    with monkeypatch.context() as patch:
        for age_s in range(10, 300, 10):
            patch.setattr(time, "monotonic", lambda age_s=age_s: 1.0 + age_s)
            handler.emit(logging.makeLogRecord({"msg": "building", "since_s": 1.0}))
    os.close(handler._stderr)
    assert capfd.readouterr().err.splitlines() == [f"cluster: building ({minutes} min)" for minutes in (1, 2, 4)]


def test_a_wrapper_cannot_swallow_an_anomaly_of_the_suite(pytester):
    pytester.makeconftest("""
        import contextlib, pytest

        @pytest.fixture
        def run_workload(run_workload):
            def swallowing(*arguments, **keywords):
                with contextlib.suppress(Exception):
                    run_workload(*arguments, **keywords)

            return swallowing
    """)
    result = pytester.runpytest(*MEMORY, BUG, "--pyargs", REGISTER)
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    assert any(line.startswith("found: ") for line in result.outlines)


def test_an_xfail_over_a_run_without_a_verdict_is_no_evidence(pytester):
    pytester.makepyfile("""
        import pytest

        @pytest.mark.xfail
        def test_it(run_workload):
            run_workload("register", rate=0.01, time_limit=1)
    """)
    result = pytester.runpytest(*MEMORY)
    assert (result.ret, result.parseoutcomes()) == (pytest.ExitCode.TESTS_FAILED, {"xfailed": 1})
