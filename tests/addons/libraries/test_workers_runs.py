"""Whole runs of `Workers` in processes, under faults and with callbacks: planted bugs are found, their twins pass."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from kingslayer import AnomalyFound, Inconclusive, UsageError, Workers
from kingslayer.addons.histories.check import check
from kingslayer.addons.serve import listing
from kingslayer.clusters.agent.processes import state_of
from kingslayer.harness.run.store import RunFolder
from tests.addons.libraries.file_libraries import Elector, Guarded, Lease, Queue, RecordLock
from tests.wording import gives

TIMEOUT_S = 0.4
InProcesses = partial(Workers, count=3, processes=True, seed=1)
InVirtualTime = partial(Workers, virtual_time=True)


@pytest.fixture(autouse=True)
def store_is_temporary(tmp_path, monkeypatch):
    """Keep the store in a temporary folder."""
    monkeypatch.chdir(tmp_path)


def latest():
    return RunFolder(Path("store/latest").resolve())


class Memory:
    """An async lock in memory, with a bug if one is named."""

    def __init__(self, bug=""):
        self.bug, self.owner, self.since_s, self.confused = bug, None, 0.0, []

    def connect(self, worker):
        async def acquire():
            if self.owner and not (self.bug == "ends" and time.monotonic() > self.since_s + 0.4):
                self.since_s = time.monotonic()
                return worker in self.confused
            self.owner, self.since_s = worker, time.monotonic()
            try:
                await asyncio.sleep(0)
            except asyncio.CancelledError:
                self.owner = self.owner if self.bug == "leaks" else None
                self.confused += [worker] * (self.bug == "confused")
                raise
            return True

        async def release():
            self.owner = None if self.owner == worker else self.owner

        if self.bug == "newcomer":
            self.owner = None
        return SimpleNamespace(acquire=acquire, release=release)


def test_a_long_hold_shows_a_lock_that_ends():
    """This one ends only if nobody has asked for it for a while."""
    with pytest.raises(AnomalyFound, match="double grant"):
        InVirtualTime(Memory("ends").connect, count=3, time_limit=3, seed=1).check_lock()


def test_a_newcomer_starts_during_a_hold():
    """The report speaks of workers and the library, and it and the list of runs name the test."""
    with pytest.raises(AnomalyFound, match="double grant") as raised:
        InVirtualTime(Memory("newcomer").connect, count=2, time_limit=2, seed=1).check_lock()
    said = " ".join(str(raised.value).split())
    assert gives(said, "library", "promise")
    assert gives(said, "w2", "started")
    page = (latest().path / "report.html").read_text()
    assert "worker w2 got" in page
    assert "(through" not in page
    assert "A new leader" not in page
    assert "::test_a_newcomer_starts_during_a_hold</title>" in page.replace(" · kingslayer", "")
    assert listing.read(latest()).system.endswith("::test_a_newcomer_starts_during_a_hold")


def test_a_cancelled_acquire_must_leave_nothing():
    """The fault is verified and in the history."""
    summary = InVirtualTime(Memory().connect, count=3, faults="all", time_limit=1, seed=1).check_lock()
    assert {(fault.kind, fault.verified) for fault in summary.faults} == {("cancel", True)}
    with pytest.raises(AnomalyFound, match=r"(?s)stuck.*cancelled\s+at\s+test_workers_runs.py"):
        InVirtualTime(Memory("leaks").connect, count=3, faults="cancel", time_limit=1, patience=1, seed=1).check_lock()


def test_an_object_stays_in_use_after_a_cancel():
    """This one takes every answer for a yes from then on."""
    with pytest.raises(AnomalyFound, match="double grant"):
        InVirtualTime(
            Memory("confused").connect, count=3, faults="cancel", interval=0.3, time_limit=1.5, seed=1
        ).check_lock()


def test_processes_judge_a_record_lock_rightly(tmp_path):
    """Threads share it, and the message says so; it comes free when a worker is killed."""
    lock = partial(RecordLock, tmp_path)
    with pytest.raises(AnomalyFound) as caught:
        Workers(lock, count=3, time_limit=0.5).check_lock()
    assert gives(caught.value, "POSIX", "processes=True")
    summary = InProcesses(lock, refusals=BlockingIOError, faults="all", time_limit=2.5).check_lock()
    assert {fault.kind for fault in summary.faults if fault.verified} == {"pause-worker", "kill-worker"}


@pytest.mark.soak
def test_a_lock_of_threads_hides_nothing_in_processes(tmp_path):
    """Each process imports the module anew."""
    with pytest.raises(AnomalyFound, match="double grant"):
        InProcesses(partial(Guarded, tmp_path), time_limit=2).check_lock()


@pytest.mark.soak
def test_a_kill_comes_between_two_requests(tmp_path):
    """A lock that is taken in one step and given its expiry in another is stuck; the stored run says the same."""
    lock = partial(Lease, tmp_path, TIMEOUT_S, "two steps")
    with pytest.raises(AnomalyFound, match=r"(?s)stuck.*kill-worker\s+w\d\s+inside\s+acquire"):
        InProcesses(lock, timeout=TIMEOUT_S, faults="kill", time_limit=2, patience=2).check_lock()
    again, _ = check(latest().path, "", None, print)
    assert again.anomalies == latest().summary().anomalies


@pytest.mark.soak
def test_an_elector_is_judged_by_its_deadline(tmp_path):
    """A paused leader has a successor, and must be told so when it goes on."""
    options = {"timeout": TIMEOUT_S, "faults": "pause", "count": 2}
    with pytest.raises(AnomalyFound, match="two leaders at once"):
        InProcesses(partial(Elector, tmp_path, TIMEOUT_S, "deaf"), time_limit=5, **options).check_leader()


def test_an_async_campaign_is_cancelled_when_its_worker_dies():
    """Its callbacks may be awaited, or made tasks."""
    turn = asyncio.Lock()

    async def campaign(started, stopped):
        async with turn:
            await asyncio.create_task(started())
            try:
                await asyncio.Event().wait()
            finally:
                await stopped()

    workers = Workers(lambda _: SimpleNamespace(campaign=campaign), count=2, time_limit=1, virtual_time=True, seed=1)
    assert workers.check_leader().verdict == "valid"


def test_unknown_outcomes_are_told_unless_they_are_named_as_refusals():
    """A refusal is named by its class, or by a part of its message."""
    inner = threading.Lock()

    def acquire():
        if not inner.acquire(blocking=False):
            raise TimeoutError("it is held")
        return True

    workers = partial(Workers, lambda _: SimpleNamespace(acquire=acquire, release=inner.release), time_limit=0.3)
    with pytest.warns(UserWarning, match=r"acquire .*unknown.*TimeoutError.*refusals"):
        workers(count=16).check_lock()
    assert workers(refusals=[KeyError, "Is held"]).check_lock().ops.info == 0


def test_a_worker_that_hangs_is_named_and_nobody_is_accused():
    """Its process is killed."""
    hanging = SimpleNamespace(acquire=partial(time.sleep, 1000), release=print)
    with pytest.raises(Inconclusive, match=r"(?s)w\d\s+hangs\b.{0,40}acquire"):
        InProcesses(lambda _: hanging, count=2, time_limit=0.1, patience=2).check_lock()


def test_a_class_that_cannot_be_sent_gets_one_line():
    """The line says what to do."""
    inner = threading.Lock()
    with pytest.raises(UsageError, match=r"^lambda [^\n]*\(.*lock.*\)[^\n]*$"):
        InProcesses(lambda _: inner).check_lock()


KILLED = """
import os, signal, subprocess
from kingslayer import Workers

class Lock:
    def __init__(self, worker):
        self.release = print

    def acquire(self):
        child = subprocess.Popen(["sleep", "1000"])
        with open("pids", "a") as file:
            print(os.getppid(), os.getpid(), child.pid, file=file)
        os.kill(os.getpid(), signal.SIGSTOP)

def test_lock():
    Workers(Lock, count=2, processes=True, time_limit=1000, patience=1000).check_lock()
"""


def test_nothing_is_left_after_kill_9_of_pytest(tmp_path):
    """A stopped worker and its child end too; the test's module need not be on sys.path."""
    (tmp_path / "inner").mkdir()
    (tmp_path / "inner" / "test_killed.py").write_text(KILLED)
    pids = tmp_path / "pids"
    command = [sys.executable, "-m", "pytest", "--import-mode=importlib", "inner"]
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    with subprocess.Popen(command, env=environment, start_new_session=True) as process:
        while not (pids.exists() and pids.read_text()):
            assert process.poll() is None
            time.sleep(0.05)
        os.killpg(process.pid, signal.SIGKILL)
    while any(state_of([int(pid)]) != "dead" for pid in pids.read_text().split()):
        time.sleep(0.05)


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(2, 6))])
def test_a_correct_queue_is_valid_under_all_faults(tmp_path, seed):
    """Each family that hits workers comes."""
    queue = partial(Queue, tmp_path, TIMEOUT_S, "")
    summary = InProcesses(queue, timeout=TIMEOUT_S, faults="all", time_limit=3.6, seed=seed).check_claims()
    assert {fault.kind for fault in summary.faults} == {"pause-worker", "kill-worker", "cancel"}


@pytest.mark.soak
def test_a_task_must_come_back_after_a_kill_inside_its_claim(tmp_path):
    """Kills take the four sites of the queue in turn, so one kill is not enough. Its twin is the correct queue."""
    queue = partial(Queue, tmp_path, TIMEOUT_S, "two steps")
    with pytest.raises(AnomalyFound, match="lost task"):
        InProcesses(queue, timeout=TIMEOUT_S, faults="kill", time_limit=6, interval=1, patience=2).check_claims()
