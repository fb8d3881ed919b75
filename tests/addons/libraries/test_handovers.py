"""Async libraries under cancellations, in virtual time: waiters, locks of a task, and the fault that is named."""

import asyncio

import pytest

from kingslayer import AnomalyFound, Workers
from kingslayer.nemesis.sites import AFTER_HANDOVER, BEFORE_HANDOVER
from tests.wording import gives


class Gate:
    """A lock that belongs to a task. It mishandles a cancellation at the place `bug`."""

    def __init__(self, bug):
        self.bug, self.is_busy, self.line = bug, False, []

    async def acquire(self):
        if self.is_busy:
            self.line.append(turn := asyncio.Future())
            try:
                await turn
            except asyncio.CancelledError:
                if turn in self.line:
                    self.line.remove(turn)
                elif not turn.cancelled() and self.bug != AFTER_HANDOVER:
                    self.pass_on()
                raise
        self.is_busy, self.owner = True, asyncio.current_task()
        return True

    async def release(self):
        assert self.owner is asyncio.current_task()
        self.pass_on()

    def pass_on(self):
        self.line = [turn for turn in self.line if not turn.done() or self.bug == BEFORE_HANDOVER]
        self.is_busy = bool(self.line)
        if self.line and not (turn := self.line.pop(0)).done():
            turn.set_result(None)


def workers(shared, folder, **more):
    return Workers(
        lambda _: shared, count=4, faults="cancel", virtual_time=True, seed=3, time_limit=8, store=folder, **more
    )


@pytest.mark.parametrize("bug", [BEFORE_HANDOVER, AFTER_HANDOVER], ids=["before", "after"])
def test_a_cancel_meets_a_handover(tmp_path, bug):
    """The lock is stuck, although its callers only wait and are never refused."""
    with pytest.raises(AnomalyFound) as found:
        workers(Gate(bug), tmp_path).check_lock()
    assert gives(" ".join(str(found.value).split()), "stuck", bug)


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_correct_lock_of_a_task_is_valid(tmp_path):
    """Each worker keeps its task, also after a cancellation."""
    assert workers(Gate(""), tmp_path).check_lock().verdict == "valid"


class Queue:
    """Tasks become visible late. With the bug, a task is nowhere while its claim waits."""

    def __init__(self, has_bug):
        self.due, self.has_bug = {}, has_bug

    async def submit(self, task):
        self.due[task] = asyncio.get_running_loop().time() + 2.5

    async def claim(self):
        now = asyncio.get_running_loop().time()
        if task := next((task for task, due in self.due.items() if due < now), None):
            self.due[task] = now + (1e9 if self.has_bug else 0.6)
            await asyncio.sleep(0.05)
            self.due[task] = now + 0.6
        return task

    async def complete(self, task):
        return self.due.pop(task, None) is not None


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_the_fault_that_hit_the_witness_is_named(tmp_path):
    """The fault is named although it struck long after the submission of the lost task."""
    assert workers(Queue(False), tmp_path, timeout=0.5, patience=4).check_claims().verdict == "valid"
    with pytest.raises(AnomalyFound) as found:
        workers(Queue(True), tmp_path, timeout=0.5, patience=4).check_claims()
    text = " ".join(str(found.value).split())
    worker = text.partition("claim of worker ")[2].split()[0]
    assert gives(text, "lost task", f"cancel {worker} inside claim")
