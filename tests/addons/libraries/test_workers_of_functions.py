"""`Workers` on real functions: planted bugs are found, their correct twins pass, and bad input gets one line."""

from __future__ import annotations

import asyncio
import itertools
import math
import signal
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kingslayer import AnomalyFound, ContractError, Inconclusive, UsageError, Workers
from kingslayer.addons.histories.check import check
from kingslayer.harness.run import runner
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.stored_runs import report
from tests.wording import gives

InVirtualTime = partial(Workers, virtual_time=True)


@pytest.fixture(autouse=True)
def no_thread_is_left(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Keep the store in a temporary folder, and check that all workers end."""
    monkeypatch.chdir(tmp_path)
    yield
    for thread in threading.enumerate():
        if thread.name == "kingslayer worker":
            thread.join(10)
            assert not thread.is_alive()


class Queue:
    """A correct queue with plain methods, and without `fail`."""

    def __init__(self, tasks: list[str], worker: str) -> None:
        self.tasks, self.thread = tasks, threading.current_thread()

    def submit(self, task: str) -> None:
        self.tasks.append(task)

    def claim(self) -> str | None:
        try:
            return self.tasks.pop()
        except IndexError:
            return None

    def complete(self, task: str) -> None:
        assert threading.current_thread() is self.thread


def queue(**methods: Any) -> Any:
    """Return how to connect to a new queue with some other methods."""
    return partial(type("Queue", (Queue,), methods), [])


def test_a_task_may_come_back_as_bytes():
    """Many client libraries return text as bytes."""
    connect = queue(claim=lambda self: (task := Queue.claim(self)) and task.encode())
    assert Workers(connect, time_limit=1).check_claims().verdict == "valid"


class Lease:
    """A lock and an election with async methods, and with a bug if one is named."""

    def __init__(self, bug: str = "", timeout_s: float = math.inf) -> None:
        self.bug, self.timeout_s, self.owner, self.until_s = bug, timeout_s, "", 0.0

    async def connect(self, worker: str) -> Any:
        async def leader() -> str:
            if self.owner == worker or time.monotonic() > self.until_s:
                if self.bug == "race":
                    await asyncio.sleep(0.01)
                self.owner, self.until_s = worker, time.monotonic() + self.timeout_s
            return self.owner

        async def acquire() -> bool:
            return await leader() == worker

        async def release() -> None:
            if (self.owner == worker and self.bug != "nobody releases") or self.bug == "anybody releases":
                self.until_s = 0

        return SimpleNamespace(leader=leader, acquire=acquire, release=release, resign=lambda: release())


def test_a_correct_queue_passes() -> None:
    """The methods of one object run in one thread, and each object is closed."""
    closed: list[Queue] = []
    assert Workers(queue(close=lambda self: closed.append(self)), time_limit=1).check_claims().verdict == "valid"
    assert len(set(closed)) == len(closed) == 1 + 8


def test_a_double_claim_is_found() -> None:
    """The message names the anomaly and the seed, and there is a report."""
    lookers, both_looked = itertools.count(1), threading.Event()

    def claim(self: Queue) -> str | None:
        found = self.tasks[:1]
        if found and next(lookers) == 1:
            both_looked.wait()
        elif found:
            both_looked.set()
        del self.tasks[: len(found)]
        return found[0] if found else None

    with pytest.raises(AnomalyFound, match=r"(?s)double claim.*seed: 1"):
        Workers(queue(claim=claim), time_limit=1, patience=0.5, seed=1).check_claims()
    assert Path("store/latest/report.html").exists()


def test_a_stored_run_is_checked_again_and_replayed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The run has run.json like any run, so `check` and `report` need no model. The replay line gives the seed."""
    monkeypatch.setenv("KINGSLAYER_SEED", "41")
    with pytest.raises(AnomalyFound, match=r"replay: KINGSLAYER_SEED=41 pytest \S+::test_a_stored_run"):
        InVirtualTime(Lease("race").connect, time_limit=0.5).check_lock()
    folder = RunFolder(Path("store/latest"))
    again, _ = check(folder.path, "", None, print)
    assert (again.seed, again.anomalies) == (41, folder.summary().anomalies)
    assert "KINGSLAYER_SEED=41" in report(folder.path, print).read_text()


def test_a_lost_task_is_found() -> None:
    """A queue acknowledges tasks and drops them."""
    with pytest.raises(AnomalyFound, match="lost task"):
        Workers(queue(submit=lambda *_: None), time_limit=0.5, patience=1, seed=1).check_claims()


@pytest.mark.parametrize(
    ("check_it", "kind"), [(Workers.check_lock, "double grant"), (Workers.check_leader, "two lead")]
)
def test_locks_and_leaders(check_it: Any, kind: str) -> None:
    """A race between looking and taking is found, and its twin passes."""
    check_it(InVirtualTime(Lease().connect, count=3, time_limit=2, seed=1))
    with pytest.raises(AnomalyFound, match=kind):
        check_it(InVirtualTime(Lease("race").connect, time_limit=0.5, seed=1))


def test_a_lock_is_held_only_to_its_promises() -> None:
    """A lock need not check its owner, but it must last for its timeout."""
    InVirtualTime(Lease("anybody releases", 0.3).connect, timeout=0.3, count=3, time_limit=2, seed=1).check_lock()
    with pytest.raises(AnomalyFound, match="double grant"):
        InVirtualTime(Lease(timeout_s=0.01).connect, timeout=30, time_limit=1, seed=1).check_lock()


def test_a_lock_that_never_expires_is_stuck() -> None:
    """The grants before the first death do not make the run valid."""
    with pytest.raises(AnomalyFound, match="stuck"):
        InVirtualTime(Lease().connect, timeout=0.3, count=3, time_limit=2, patience=0.7, seed=1).check_lock()


@pytest.mark.parametrize("check_it", [Workers.check_lock, Workers.check_leader])
def test_a_holder_that_cannot_give_back_is_stuck(check_it: Any) -> None:
    """It is no progress that the same worker gets it again and again."""
    with pytest.raises(AnomalyFound, match="stuck"):
        check_it(InVirtualTime(Lease("nobody releases").connect, count=3, time_limit=0.1, patience=0.7, seed=1))


def test_a_method_that_never_succeeds_is_no_pass() -> None:
    """An exception is an unknown outcome, and the message shows it."""
    with pytest.raises(Inconclusive, match="StopIteration"):
        Workers(queue(complete=lambda *_: next(iter(()))), time_limit=1, seed=1).check_claims()


@pytest.mark.parametrize(
    ("connect", "options", "facts"),
    [
        (queue(claim=lambda _: ("t",)), {}, ["Queue.claim", "('t',)", "submit"]),
        (queue(claim=lambda _: "old"), {}, ["empty queue"]),
        (queue(claim=lambda _, worker: None), {}, ["Queue.claim", "TypeError"]),
        (queue(complete=None), {}, ["complete"]),
        (Queue, {}, ["Queue(worker)", "TypeError"]),
        (lambda _: asyncio.Event().wait(), {"patience": 0.5}, ["0.5 s"]),
        (Queue([], ""), {}, ["class", "function"]),
        (queue(), {"faults": "kill"}, ["faults='kill'", "processes=True"]),
        (queue(), {"faults": "cancel"}, ["async"]),
        (queue(), {"faults": "flood"}, ["flood", "all"]),
        (queue(), {"faults": 3}, ["faults=3"]),
        (queue(), {"processes": 4}, ["True", "count"]),
        (queue(), {"refusals": [int]}, ["refusals"]),
        (queue(), {"deadline": 1}, ["deadline", "campaign"]),
        (queue(), {"count": 1}, ["2 workers"]),
        (queue(), {"timeout": "3"}, ["timeout='3'"]),
    ],
)
def test_bad_input_gets_one_line(connect: Any, options: dict[str, Any], facts) -> None:
    """The line names the method or the argument."""
    with pytest.raises((ContractError, UsageError)) as raised:
        Workers(connect, **options).check_claims()
    assert gives(raised.value, *facts)
    assert "\n" not in str(raised.value)


def test_wrong_answers_of_locks_and_leaders() -> None:
    """An answer of the wrong type is not taken for a no."""
    workers = Workers(lambda _: SimpleNamespace(acquire=lambda: None, release=print, leader=lambda: True))
    with pytest.raises(ContractError) as caught:
        workers.check_lock()
    assert gives(caught.value, "acquire", None, True, False)
    with pytest.raises(ContractError) as caught:
        workers.check_leader()
    assert gives(caught.value, "leader", True)


def test_ctrl_c_ends_a_run_whose_functions_hang() -> None:
    """Ctrl-C comes through as KeyboardInterrupt."""
    first, over = threading.Lock(), threading.Event()

    def claim(_: Queue) -> None:
        if first.acquire(blocking=False):
            signal.raise_signal(signal.SIGINT)
        over.wait()

    with pytest.raises(KeyboardInterrupt):
        Workers(queue(claim=claim), time_limit=1000).check_claims()
    over.set()


def test_ctrl_c_after_the_verdict_is_not_lost(monkeypatch) -> None:
    """The caller must not go on to its next check."""
    monkeypatch.setattr(runner, "_store", lambda *_, **__: signal.raise_signal(signal.SIGINT))
    with pytest.raises(KeyboardInterrupt):
        Workers(queue(), time_limit=1).check_claims()
