"""What the suite does for its own tests: it keeps failed runs, refuses downloads, and tells luck from failure."""

from __future__ import annotations

import re
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import execnet
import pytest

from kingslayer import Cause
from tests.chance import Unlucky, bad_luck
from tests.support.real.inner_pytest import passed, run_pytest

WITH_A_RUN = """
import pytest
@pytest.mark.parametrize("passes", [True, False])
def test_it(tmp_path, passes):
    (tmp_path / "store/first").mkdir(parents=True)
    (tmp_path / "store/first/history.jsonl").write_text(str(passes))
    assert passes
"""
ENDINGS = """
import pytest
from kingslayer import AnomalyFound, Cause, Inconclusive
pytestmark = pytest.mark.soak
def test_passes(): ...
def test_misses():
    with pytest.raises(AnomalyFound): ...
def test_accuses(): raise AnomalyFound("lost update")
def test_finds_another_anomaly():
    with pytest.raises(AnomalyFound, match="stale read"): raise AnomalyFound("lost update")
def test_lacks_another_error():
    with pytest.raises(KeyError): ...
@pytest.mark.parametrize("cause", Cause)
def test_is_not_judged(cause):
    raise Inconclusive("why", cause=cause)
"""
DETECTS_LATE = """
import itertools, pytest
from kingslayer import AnomalyFound
runs = itertools.count()
@pytest.mark.soak({mark})
def test_it(tmp_path):
    (tmp_path / "store").mkdir()
    with pytest.raises(AnomalyFound):
        if next(runs) >= {misses}: raise AnomalyFound("lost update")
"""
SOAK_CONFTEST = """
pytest_plugins = ["tests.rates"]
def pytest_addoption(parser): parser.addoption("--rounds", type=int)
def pytest_configure(config): config.addinivalue_line("markers", "soak")
"""
SWALLOWS = """
import subprocess, sys
CRASH = '''
from pathlib import Path
from kingslayer.checkers import Linearizable
from tests.reports.stage import simulated
Linearizable.check = lambda *_: [][0]
assert simulated(Path(store), time_limit_s=1, nemesis=()).summary().verdict != "invalid"
'''
def test_in_another_process(tmp_path):
    subprocess.run([sys.executable, "-c", f"store = {str(tmp_path)!r}" + CRASH], check=True)
def test_in_this_process():
    exec(CRASH, {"store": "store"})
"""


def test_the_run_of_a_failed_test_is_kept(tmp_path: Path) -> None:
    """Its copy is outside of pytest's folders, and the report names it."""
    (tmp_path / "test_it.py").write_text(WITH_A_RUN)
    done = run_pytest(tmp_path, "-p", "tests.failed_runs")
    (kept,) = tmp_path.glob("build/failed/*/*/history.jsonl")
    assert kept.read_text() == "False"
    assert str(kept.parent) in done.stdout


def test_an_inner_session_removes_no_folders_of_earlier_sessions(tmp_path: Path, tmp_path_factory) -> None:
    """Its own are below this session's, so that its time does not depend on what the machine ran before."""
    (tmp_path / "test_it.py").write_text("def test_it(tmp_path): print(tmp_path)")
    assert f"{tmp_path_factory.getbasetemp()}/" in run_pytest(tmp_path, "-qs").stdout


def test_the_soak_counts_bad_luck_and_fails_for_all_else(tmp_path: Path) -> None:
    """Only a missed race or fault and too little evidence are no failure, and each round counts."""
    (tmp_path / "test_it.py").write_text(ENDINGS)
    (tmp_path / "conftest.py").write_text(SOAK_CONFTEST)
    done = run_pytest(tmp_path, "--rounds=5", "--tb=no")
    rates = dict(re.findall(r"^ +\d of 5 .*::test_(\S+) *(.*)$", done.stdout, re.MULTILINE))
    assert done.returncode == pytest.ExitCode.TESTS_FAILED
    assert {name: said for name, said in rates.items() if said != "(5 failed)"} == {
        "passes": "",
        "misses": "(5 race-missed)",
        "is_not_judged[too-few-operations]": "(5 too-few-operations)",
        "is_not_judged[fault-missed]": "(5 fault-missed)",
        "is_not_judged[undecided]": "(5 undecided)",
    }
    assert {"accuses", "finds_another_anomaly", "lacks_another_error", "is_not_judged[checker-crashed]"} < rates.keys()


@pytest.mark.parametrize(
    ("mark", "misses", "rounds", "rate", "code"),
    [("", 5, 1, "0 of 5", 1), ("", 4, 1, "1 of 5", 0), ("", 8, 10, "2 of 10", 1), ("rate=0.3", 8, 1, "1 of 9", 0)],
)
def test_the_soak_fails_for_a_rate_that_luck_does_not_explain(tmp_path, mark, misses, rounds, rate, code):
    """One round is enough for that, because a test that misses gets more runs."""
    (tmp_path / "test_it.py").write_text(DETECTS_LATE.format(mark=mark, misses=misses))
    (tmp_path / "conftest.py").write_text(SOAK_CONFTEST)
    done = run_pytest(tmp_path, f"--rounds={rounds}")
    assert (done.returncode, f" {rate} " in done.stdout) == (code, True), done.stdout


@pytest.mark.parametrize(("chosen", "error"), [("passes or misses", Unlucky), ("misses or accuses", AssertionError)])
def test_an_inner_session_is_unlucky_only_without_a_failure(tmp_path: Path, chosen: str, error: type) -> None:
    """An accusation is no bad luck, whatever the other tests of the session had."""
    (tmp_path / "test_it.py").write_text(ENDINGS)
    with pytest.raises(AssertionError) as raised:
        passed(tmp_path, tmp_path, "-o", "markers=soak", "-k", chosen)
    assert raised.type is error


def test_xdist_can_send_the_reason_of_a_miss() -> None:
    with pytest.raises(Unlucky) as raised:
        raise Unlucky("too few", Cause.TOO_FEW_OPERATIONS)
    assert execnet.loads(execnet.dumps(bad_luck(raised))) == "too-few-operations"


@pytest.mark.crashes_a_checker
@pytest.mark.parametrize(("plugins", "outcome"), [((), "2 passed"), (("-p", "tests.gate"), "2 failed")])
def test_a_crashed_checker_fails_a_test_that_would_pass(tmp_path: Path, plugins: tuple[str, ...], outcome: str) -> None:
    """A checker's crash fails the test, whether it happens in the test's process or in another one."""
    (tmp_path / "test_it.py").write_text(SWALLOWS)
    assert outcome in run_pytest(tmp_path, *plugins).stdout


def test_nothing_is_downloaded() -> None:
    """Neither this process nor one that it starts reaches a server that listens."""
    with socket.create_server(("127.0.0.2", 0)) as server:
        url = "http://{}:{}/".format(*server.getsockname())
        with pytest.raises(urllib.error.URLError) as raised:
            urllib.request.build_opener().open(url, timeout=5)
        assert isinstance(raised.value.reason, ConnectionRefusedError)
        fetch = f"import urllib.request; urllib.request.urlopen({url!r}, timeout=5)"
        assert b"ConnectionRefusedError" in subprocess.run([sys.executable, "-c", fetch], capture_output=True).stderr
