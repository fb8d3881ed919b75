"""Whole runs of semaphores, read-write locks and periodic jobs: planted bugs are found, and their twins pass."""

import asyncio
import sys
import time
from functools import partial
from pathlib import Path

import pytest

from kingslayer import AnomalyFound, ContractError, JobQueue, UsageError, Workers
from kingslayer.addons.histories.check import check
from tests.wording import gives

InVirtualTime = partial(Workers, virtual_time=True, count=4, time_limit=2, patience=2, seed=1)


@pytest.fixture(autouse=True)
def store_is_temporary(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class Shared:
    """A semaphore with two permits and a read-write lock, whose holds expire after 0.4 s. A bug may be named."""

    def __init__(self, holds, bug, worker):
        self.holds, self.bug, self.worker = holds, bug, worker

    async def take(self, mode, fits):
        modes = [mode for mode, until in self.holds.values() if until > time.monotonic()]
        if self.bug == "race":
            await asyncio.sleep(0.01)
        if fits(modes):
            self.holds[self.worker] = mode, time.monotonic() + (1e9 if (self.bug, mode) == ("lasts", "read") else 0.4)
        await asyncio.sleep(0.001)
        return fits(modes)

    async def acquire(self):
        return await self.take("permit", lambda modes: len(modes) < 2)

    async def acquire_read(self):
        return await self.take("read", lambda modes: "write" not in modes)

    async def acquire_write(self):
        return await self.take("write", lambda modes: not modes)

    def release(self):
        if self.holds.pop(self.worker)[0] == "read" and self.bug == "frees all":
            self.holds.update(dict.fromkeys(self.holds, ("read", 0)))


def workers(bug, **more):
    return InVirtualTime(partial(Shared, {}, bug), timeout=0.4, checks_owner=True, **more)


def test_a_semaphore():
    """A race between counting and taking is found, and the stored run of its twin is valid again."""
    summary = workers("", faults="cancel").check_semaphore(2)
    assert check(Path(summary.store), "", None, print)[0].proved == summary.proved
    with pytest.raises(AnomalyFound, match=r"^too many holders"):
        workers("race").check_semaphore(2)


class TwoSteps(Shared):
    """A permit gets its expiry by a second request."""

    async def acquire(self):
        if is_taken := await super().acquire():
            hold, self.holds[self.worker] = self.holds[self.worker], ("permit", 1e18)
            await asyncio.sleep(0.001)
            self.holds[self.worker] = hold
        return is_taken


def test_a_semaphore_that_loses_one_permit_is_stuck():
    """The other permit still goes from worker to worker."""
    leaking = InVirtualTime(partial(TwoSteps, {}, ""), timeout=0.4, checks_owner=True, faults="cancel", time_limit=3)
    with pytest.raises(AnomalyFound, match=r"(?s)^stuck.*all\s+2\s+permits"):
        leaking.check_semaphore(2)


@pytest.mark.parametrize("permits", [0, 4, "2", None, True])
def test_a_semaphore_needs_more_workers_than_permits(permits):
    """Otherwise nobody would be refused."""
    with pytest.raises(UsageError, match="permits="):
        workers("").check_semaphore(permits)


def test_a_read_write_lock():
    """The first reader to leave must not free it, and a dead reader must not keep the writers out for ever."""
    assert workers("", faults="cancel").check_read_write_lock().verdict == "valid"
    with pytest.raises(AnomalyFound, match=r"^writer not alone"):
        workers("frees all").check_read_write_lock()
    with pytest.raises(AnomalyFound, match=r"^stuck"):
        workers("lasts", count=8, time_limit=4).check_read_write_lock()


SCHEDULER = """
import os, sys, time
from kingslayer.addons.libraries.job import run_job

job, mode, due = open("job").read(), sys.argv[1], int(float(open("since").read()) * 10)
while True:
    due += 1
    time.sleep(max(0, due / 10 - time.time()))
    try:
        os.mkdir(str(due))
    except FileExistsError:
        continue
    for _ in range(2 if mode == "repeats" else 1):
        run_job(job, -1 if mode == "wrong" else due / 10)
"""


def schedulers(mode, **more):
    """Return schedulers that agree by a folder for each period, and that catch up when they are late."""

    def register(job):
        Path("job").write_text(job)
        Path("since").write_text(str(time.time()))

    return JobQueue(
        register, [sys.executable, "-c", SCHEDULER, mode], **{"count": 2, "time_limit": 1, "seed": 1} | more
    )


def test_a_periodic_job():
    """Schedulers that agree are valid, also in the stored run. One that repeats a period is not."""
    summary = schedulers("agrees").check_periodic(0.1)
    assert check(Path(summary.store), "", None, print)[0].proved == summary.proved
    with pytest.raises(AnomalyFound, match=r"^period fired twice"):
        schedulers("repeats").check_periodic(0.1, "at most once")


@pytest.mark.soak
def test_correct_schedulers_are_valid_under_faults():
    """A period is lost with its killed worker, which is no anomaly."""
    assert schedulers("agrees", faults="all", count=3, time_limit=None).check_periodic(0.1).verdict == "valid"


@pytest.mark.parametrize(
    ("arguments", "fact"),
    [((0,), "period=0"), (("1",), "period='1'"), ((1, "never at the same time"), "never at"), ((0.1,), "-1.0")],
)
def test_bad_input_gets_one_line(arguments, fact):
    """The line names the argument, or the due time."""
    with pytest.raises((UsageError, ContractError)) as raised:
        schedulers("wrong").check_periodic(*arguments)
    assert gives(raised.value, fact)
