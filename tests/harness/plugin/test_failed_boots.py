"""The suite goes on after a failed boot, unless no other test could boot."""

from pathlib import Path

import pytest

from kingslayer.harness.session import triage
from kingslayer.harness.session.record import read_record
from kingslayer.harness.session.result import result_of
from tests.harness.cluster.test_boot_crashes import ASSERTION, SYSTEM, Fragile, ends_with

pytest_plugins = ["pytester"]

LATEST = Path("store/latest-session")
SUITE = (
    "--cluster=3",
    f"--cluster-system={SYSTEM}",
    "--cluster-time-limit=4",
    "--cluster-seed=1",
    "--cluster-backend=simulated",
)


def verdicts():
    return [outcome.summary.verdict for outcome in result_of(read_record(LATEST.resolve())).outcomes]


def test_the_suite_goes_on_with_other_settings_and_a_mark_names_the_crash(pytester):
    """The first test draws the small batch."""
    tests = ["test_scenario[swarm-register]", "test_workload[register]"]
    words = (*SUITE, "--pyargs", *(f"kingslayer.workloads.suite::{test}" for test in tests))
    pytester.inline_run(*words).assertoutcome(failed=1, passed=1)
    assert verdicts() == ["invalid", "valid"]
    assert "server crashed" in (LATEST / "results.html").read_text()

    (finding,) = triage.new_findings(LATEST)
    [*triage.accept(finding, Path("regressions"), "T-1", print)]
    pytester.runpytest(*words).assert_outcomes(xfailed=1, passed=1)


@pytest.mark.parametrize(
    ("line", "code", "expected"), [(ASSERTION, -6, ["invalid"] * 3), ("unknown flag --batch", 2, ["error"])]
)
def test_the_suite_stops_if_the_users_own_settings_never_boot(pytester, monkeypatch, line, code, expected):
    ends_with(monkeypatch, line, code)
    monkeypatch.setattr(Fragile, "default_batch", "1")
    assert pytester.inline_run(*SUITE, "--cluster-nemesis=pause").ret == pytest.ExitCode.TESTS_FAILED
    assert verdicts() == expected
