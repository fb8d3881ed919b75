"""The suite on several real clusters at a time, beside a repository's own tests."""

import json
import signal
import socket
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

from kingslayer.harness.request import Request
from kingslayer.harness.session.ahead import Ahead
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.sources.source import Listed
from kingslayer.options.config import RunConfig
from kingslayer.platforms.processes import family
from tests.clusters.systems.described.test_plain_servers import described
from tests.support.generated.replicated import FOLDER
from tests.support.real.judged import COMMAND
from tests.support.real.own_cache import environment
from tests.support.real.waiting import until_now

pytestmark = [pytest.mark.real, pytest.mark.netns]


@contextmanager
def session(folder, *options, chosen="[register] or [set]"):
    """Run pytest on a server that keeps everything in memory."""
    system = described(folder)[0]
    argv = [COMMAND.with_name("pytest"), "--cluster=1", f"--cluster-system={system}", "--cluster-backend=netns"]
    argv += ["--cluster-jobs=2", "--cluster-seed=1", "--cluster-rate=50", "--junitxml=junit.xml", "-k", chosen]
    with subprocess.Popen([*argv, *options], cwd=folder, env=environment(folder, system)) as process:
        try:
            yield process
        finally:
            process.kill()


def results(folder):
    """Return what each test has besides its properties, such as a failure."""
    cases = ElementTree.parse(folder / "junit.xml").iter("testcase")
    return {case.get("name"): [part.tag for part in case if part.tag != "properties"] for case in cases}


def wait_for_both(folder, text, count=1):
    def has_come():
        return sum(path.read_text().count(text) >= count for path in folder.glob("store/*/2*/history.jsonl")) == 2

    until_now(has_come, "both runs are under way", 90)


def test_unit_tests_keep_their_network(tmp_path):
    """A unit test has its network although an earlier test in the file starts the cluster."""
    with socket.create_server(("127.0.0.1", 0)) as service:
        unit = f"def test_unit(): __import__('socket').create_connection({service.getsockname()}).close()"
        (tmp_path / "test_own.py").write_text(f"def test_nodes(cluster): cluster.boot()\n{unit}")
        options = ("--cluster-nemesis=none", "--cluster-time-limit=2")
        with session(tmp_path, *options, chosen="test_own or [register] or [set]") as process:
            assert process.wait() == 0
    assert [*results(tmp_path).values()] == [[]] * 4


def test_ctrl_c_reports_what_every_running_test_has_found(tmp_path):
    """The test that has not begun is skipped."""
    options = ("--cluster-nemesis=kill", "--cluster-time-limit=600", "--cluster-interval=2")
    with session(tmp_path, *options, chosen="[register] or [append] or [lock]") as process:
        wait_for_both(tmp_path, '"f":"heal"', 6)
        process.send_signal(signal.SIGINT)
        assert process.wait() == pytest.ExitCode.INTERRUPTED
    assert [*results(tmp_path).values()] == [["failure"], ["failure"], ["skipped"]]


def test_the_page_has_the_runs_whose_tests_were_never_reached(tmp_path):
    """With -x, pytest ends at the first failure, when the other run has found its bug already."""
    options = ("--cluster-nemesis=kill", "--cluster-time-limit=600", "--cluster-interval=2", "--timeout=999", "-x")
    with session(tmp_path, *options, chosen="[register] or [append]") as process:
        wait_for_both(tmp_path, '"f":"heal"', 4)
        process.send_signal(signal.SIGALRM)
        assert process.wait() == 1
    page = (tmp_path / "store/latest-session/results.html").read_text()
    assert [run.name in page for run in tmp_path.glob("store/*/2*")] == [True, True]


def test_a_timeout_ends_its_run_with_the_logs(tmp_path):
    """With -x, the other run ends in order, too."""
    with session(tmp_path, "--cluster-nemesis=none", "--cluster-time-limit=600", "--timeout=999", "-x") as process:
        wait_for_both(tmp_path, '"f":"read"', 30)
        process.send_signal(signal.SIGALRM)
        assert process.wait() == 1
    assert "report.html" in (tmp_path / "junit.xml").read_text()
    assert len([*tmp_path.glob("store/*/2*/nodes/n1/server.log")]) == 2


def test_no_cluster_outlives_a_killed_session(tmp_path):
    """Its processes notice that their parent is gone."""
    with session(tmp_path, "--cluster-nemesis=none", "--cluster-time-limit=600") as process:
        wait_for_both(tmp_path, '"f":"read"')
        started = [Path(f"/proc/{pid}/exe") for pid in family("", -1, [process.pid])]
    assert len(started) > 4
    until_now(lambda: not any(map(Path.exists, started)), "all processes have ended", 90)


@pytest.mark.parametrize(("strict", "result"), [((), "skipped"), (("--cluster-strict",), "failure")])
def test_a_miss_is_reported_if_the_budget_prevents_its_second_attempt(tmp_path, strict, result):
    """This server writes no file, so it reaches no failpoint. A sweep would restart it, and lose its data."""
    options = ("--cluster-budget=1s", "--cluster-time-limit=3", "--cluster-option=conditions=no", *strict)
    with session(tmp_path, *options, chosen="crash-in-rare-write or function-point") as process:
        assert process.wait() == 1
    assert results(tmp_path)["test_scenario[crash-in-rare-write-register]"] == [result]
    assert "second attempt" in (tmp_path / "junit.xml").read_text()


def test_a_wrapper_of_run_workload_decides_what_runs(tmp_path):
    """The suite cannot know its arguments ahead."""
    wrapper = "def run_workload(run_workload): return lambda name, nemesis: run_workload(name, time_limit=2)"
    (tmp_path / "conftest.py").write_text(f"import pytest\n@pytest.fixture\n{wrapper}")
    with session(tmp_path) as process:
        assert process.wait() == 0
    assert [*results(tmp_path).values()] == [[]] * 2


@contextmanager
def ahead(requests, store, jobs, is_late=lambda: False):
    pool = ExecutorConfig(jobs).pool(store, print, reuses=True)
    with pool, closing(Ahead(Session(RunJournal(None, 1)), Listed(requests, is_late), pool)) as runs:
        yield runs


def test_a_run_that_cannot_be_planned_fails_alone(tmp_path):
    wrong = [Request(RunConfig(system="etcd", backend="netns", nemesis=(name,))) for name in ("first", "second")]
    with ahead(wrong, tmp_path, 1) as runs:
        assert all(run.config.nemesis[0] in runs.wait_for(run).outcomes[0].why() for run in wrong)
    assert not runs.pool.has_signal


def test_ctrl_c_while_the_clusters_are_removed_is_remembered(tmp_path, monkeypatch):
    """Otherwise the session would go on with further seeds."""
    monkeypatch.setattr(LocalExecutor, "close", lambda _: signal.raise_signal(signal.SIGINT))
    with ahead([], tmp_path, 1) as runs:
        pass
    assert runs.pool.has_signal


def test_a_timeout_cancels_a_run_that_waits_for_a_cluster(tmp_path):
    """The first run would last for hours."""
    endless = RunConfig(system="memory", backend="simulated", time_limit_s=99999)
    first, second = (Request(replace(endless, seed=seed)) for seed in (1, 2))
    with ahead([first, second], tmp_path, 1) as runs:
        runs.cancel(second)
        assert runs.wait_for(second).outcomes == []


@contextmanager
def shared_session(folder):
    """Run two workloads through one failover."""
    system = str(FOLDER / "all.toml")
    argv = [COMMAND.with_name("pytest"), "--cluster=3", f"--cluster-system={system}", "--cluster-backend=netns"]
    argv += ["--cluster-seed=1", "--cluster-option=conditions=killed", "--junitxml=junit.xml"]
    argv += ["-k", "leader-under-fire-lock or leader-under-fire-election"]
    with subprocess.Popen(argv, cwd=folder, env=environment(folder, system)) as process:
        try:
            yield process
        finally:
            process.kill()


def test_workloads_share_a_cluster_and_keep_their_tests(tmp_path):
    with shared_session(tmp_path) as process:
        assert process.wait() == 0
    assert [*results(tmp_path).values()] == [[]] * 2
    records = [json.loads(path.read_text()) for path in tmp_path.glob("store/*/2*/run.json")]
    assert sorted(name for record in records for name in record["shared_with"]) == ["election", "lock"]


def test_ctrl_c_ends_each_run_on_a_shared_cluster(tmp_path):
    with shared_session(tmp_path) as process:
        wait_for_both(tmp_path, '"f":"inject"')
        process.send_signal(signal.SIGINT)
        assert process.wait() == pytest.ExitCode.INTERRUPTED
    summaries = [json.loads(path.read_text()) for path in tmp_path.glob("store/*/2*/verdict.json")]
    assert [summary["interrupted"] for summary in summaries] == [True, True]


def group_with_a_wrong_option():
    common = {"system": str(FOLDER / "all.toml"), "backend": "netns", "nodes": 3, "time_limit_s": 3, "rate": 50}
    configs = [
        RunConfig(**common, workload="lock"),
        RunConfig(**common, workload="election", options={"ttl_s": "soon"}),
    ]
    return [Request(config, group="one") for config in configs]


def test_a_shared_run_without_a_verdict_gets_a_cluster_of_its_own(tmp_path):
    right, wrong = group_with_a_wrong_option()
    with ahead([right, wrong], tmp_path, 2) as runs:
        assert [outcome.summary.verdict for outcome in runs.wait_for(right).outcomes] == ["valid"]
        assert "ttl_s=soon" in runs.wait_for(wrong).outcomes[0].why()


def test_the_error_of_a_shared_run_stands_if_the_budget_is_over(tmp_path):
    group = group_with_a_wrong_option()
    with ahead(group, tmp_path, 1, is_late=lambda: True) as runs:
        assert all("ttl_s=soon" in runs.wait_for(run).outcomes[0].why() for run in group)
