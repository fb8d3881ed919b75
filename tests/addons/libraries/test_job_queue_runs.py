"""`JobQueue` on real processes: broken queues are found, their correct twins pass, and bad input gets one line."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from kingslayer import AnomalyFound, ContractError, Inconclusive, JobQueue, Server, UsageError, run_job, run_job_async
from kingslayer.addons.histories.check import check
from kingslayer.addons.libraries.jobs import subject
from kingslayer.addons.libraries.shared.faults import chosen, worker_faults
from kingslayer.nemesis import roles
from tests.addons.libraries import job_queue
from tests.source import ROOT
from tests.wording import gives

PROGRAM = [sys.executable, job_queue.__file__]


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the store and the locks of jobs in a temporary folder."""
    monkeypatch.chdir(tmp_path)


def queue(mode: str, submit=job_queue.submit, **more) -> JobQueue:
    """Return a test of our own queue."""
    server = Server(command=[*PROGRAM, "serve", "{port}", "{folder}", mode])
    usual = {"worker": [*PROGRAM, "work", "{address}", Path.cwd(), mode], "count": 2, "time_limit": 4, "seed": 1}
    return JobQueue(submit, server=server, **(usual | {"longest_job": 0.3} | more))


def processes_with(word: object) -> list[str]:
    """Return the ids of the processes that have a word in their command line."""
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            found += [pid] * (f"\0{word}\0".encode() in Path(f"/proc/{pid}/cmdline").read_bytes())
        except OSError:
            continue
    return found


def test_a_correct_queue_is_valid() -> None:
    """Jobs outlive workers that are killed and paused inside them, and the stored run gets the same verdict."""
    summary = queue("leases", faults="workers", interval=1.3).check("at least once", "never at the same time")
    stored, history = check(Path(summary.store), "", None, print)
    assert (stored.verdict, stored.proved) == ("valid", summary.proved)
    assert {each.kind for each in summary.faults if each.verified} == {"kill-worker", "pause-worker"}
    assert any(run.outcome == "fail" for run in history.operations(["run"]))
    assert processes_with(Path.cwd()) == []


def test_a_queue_that_forgets_loses_jobs_and_repeats_none() -> None:
    """A kill reaches the child in which the job runs, although that has a process group of its own."""
    with pytest.raises(AnomalyFound, match=r"^lost job") as raised:
        queue("forgets", faults="kill-worker", interval=1, patience=2).check("at least once", "at most once")
    assert gives(raised.value, "short")
    said = str(raised.value)
    assert "twice" not in said


@pytest.mark.soak
def test_a_graceful_stop_lets_jobs_end() -> None:
    """Only the main process gets SIGTERM, and it has time. This queue would lose a job that is cut short."""
    summary = queue("drains", faults="stop-worker", interval=1, patience=2).check("at least once", "at most once")
    assert [each.kind for each in summary.faults if each.verified][:3] == ["stop-worker"] * 3


@pytest.mark.soak
def test_a_worker_that_ignores_sigterm_accuses_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """The fault is not verified, and no kill makes the queue lose a job."""
    monkeypatch.setattr(roles, "GRACE_S", 0.0)
    deaf = ["sh", "-c", 'trap "" TERM; exec "$@"', "sh", *PROGRAM, "work", "{address}", Path.cwd(), "forgets"]
    with pytest.raises(Inconclusive) as caught:
        queue("forgets", worker=deaf, faults="stop-worker", interval=1).check("at least once")
    assert gives(caught.value, "SIGTERM")
    assert processes_with(Path.cwd()) == []


def test_a_graceful_stop_must_be_named(wording) -> None:
    """`all` and `workers` plan the same faults as in stored runs. Only a job queue can have it."""
    known = worker_faults(in_processes=True, is_async=False)
    assert chosen(["all", "workers"], known | {"stop-worker": ""}) == ["pause-worker", "kill-worker"]
    with wording.raises(UsageError, "JobQueue"):
        chosen(["stop-worker"], known)


@pytest.mark.soak
def test_a_paused_job_runs_twice_at_once() -> None:
    """Its lease ends, and nothing guards the job. The report speaks of jobs and workers."""
    with pytest.raises(AnomalyFound, match="job ran twice"):
        queue("unguarded", faults="pause-worker", patience=1).check("at most once", "never at the same time")
    summary, _ = check(Path("store/latest"), "", None, print)
    assert {each.kind for each in summary.anomalies} == {"job ran twice", "job ran twice at once"}
    assert "submitted" in Path("store/latest/report.html").read_text()


def test_a_worker_that_ends_is_started_again() -> None:
    """Each worker here ends after one job, which is async."""
    once = "import asyncio, sys, time, kingslayer; from tests.addons.libraries.job_queue import ask\n"
    once += "while not (job := ask(sys.argv[1], 'take', 30)): time.sleep(0.05)\n"
    once += "asyncio.run(kingslayer.run_job_async(job))"
    worker = ["env", f"PYTHONPATH={ROOT}", sys.executable, "-c", once, "{address}"]
    assert queue("forgets", worker=worker, time_limit=4, longest_job=0.01).check("at least once").verdict == "valid"


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ({"worker": "no-such-program"}, UsageError, "'no-such-program'"),
        ({"worker": "sh -c 'echo no broker; exit 3'"}, ContractError, r"\b3\b.*no broker"),
        ({"worker": ""}, UsageError, "empty"),
        ({"submit": lambda job: None}, ContractError, "submit .*TypeError"),
        ({"submit": lambda job, address: 1 / 0}, ContractError, "submit .*ZeroDivisionError"),
        ({"submit": lambda job, address: run_job(job)}, ContractError, r"\bworkers\b"),
        ({"faults": "cancel"}, UsageError, "'cancel'"),
        ({"longest_job": 0}, UsageError, "longest_job=0"),
    ],
)
def test_bad_input_accuses_nobody(arguments, error, message) -> None:
    """Bad input gets one line."""
    with pytest.raises(error, match=message) as raised:
        queue("leases", **({"worker": "sleep 100"} | arguments)).check("at least once")
    assert "\n" not in raised.value.message


def test_workers_that_run_no_job(monkeypatch: pytest.MonkeyPatch) -> None:
    """A queue that never ran a job has lost none: the test is wrong."""
    monkeypatch.setattr(subject, "START_S", 0.5)
    with pytest.raises(ContractError) as caught:
        JobQueue(lambda job: None, "sleep 100").check("at least once")
    assert gives(caught.value, "run_job", "worker")


def test_wrong_promises_and_jobs(wording) -> None:
    """Each is refused with what is possible."""
    with wording.raises(UsageError, "exactly once", "at least once"):
        queue("leases").check("exactly once")
    with wording.raises(UsageError):
        queue("leases").check()
    with wording.raises(ValueError, "run_job", "hello"):
        asyncio.run(run_job_async("hello"))


def test_nothing_outlives_the_test_process(tmp_path: Path) -> None:
    """After `kill -9`, no worker is left, and no child of one, although they are paused."""
    script = f"from {__name__} import *; queue('leases', faults='pause-worker', time_limit=600).check('at least once')"
    with subprocess.Popen([sys.executable, "-c", script], env=os.environ | {"PYTHONPATH": str(ROOT)}) as test:
        try:
            while not any('"paused"' in path.read_text() for path in tmp_path.glob("store/*/*/history.jsonl")):
                assert test.poll() is None
                time.sleep(0.05)
            assert processes_with(tmp_path)
        finally:
            test.kill()
    while processes_with(tmp_path):
        time.sleep(0.05)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(25))
def test_correct_queues_under_all_faults(seed: int) -> None:
    """Each promise holds under the faults of workers, of links and of the server."""
    mode, *promises = ("leases", "at least once", "never at the same time") if seed % 3 else ("forgets", "at most once")
    summary = queue(mode, faults="all", count=3, interval=1, time_limit=10, patience=3, seed=seed).check(*promises)
    assert len(summary.faults) > 3
