"""Dramatiq on Redis, which promises to deliver each message at least once."""

from functools import cache, partial

import pytest
from dramatiq import Message
from dramatiq.brokers.redis import RedisBroker

from kingslayer import JobQueue


@cache
def broker(address):
    return RedisBroker(url=f"redis://{address}")


def submit(job, address):
    broker(address).enqueue(Message("default", "run_job", (job,), {}, {}))


queue = partial(JobQueue, submit, "dramatiq actors --processes 1 --threads 1 --worker-fork-timeout 45000")


def test_jobs_outlive_their_workers(redis_address):
    """Another worker gets the messages of a paused or killed one."""
    queue(server=redis_address, faults="workers").check("at least once")


@pytest.mark.finds("job ran twice at once")
def test_a_paused_worker_goes_on(redis_address):
    """As documented, an actor may get a message again. Nothing stops its first run."""
    queue(server=redis_address, faults="pause-worker", interval=6).check("never at the same time")


@pytest.mark.finds("lost job")
def test_a_lost_answer_strands_a_message(redis_address, monkeypatch):
    """Redis keeps the message for a worker that does not know of it, for as long as that worker lives."""
    monkeypatch.setenv("HEARTBEAT_MS", "8000")  # or a worker would count as dead while it connects again
    queue(server=redis_address, faults="lose-answer", time_limit=30, longest_job=0.05).check("at least once")
