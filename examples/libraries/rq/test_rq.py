"""RQ with its default settings. A job without `retry` shall run at most once."""

from functools import cache

import pytest
from redis import Redis
from rq import Queue

from kingslayer import JobQueue

WORKER = "rq worker --url redis://{address}"


@cache
def queue(address):
    return Queue(connection=Redis(address.host, address.port))


def submit(job, address):
    queue(address).enqueue("kingslayer.run_job", job)


def test_workers_repeat_nothing(redis_address):
    """The job of a paused or killed worker does not begin again."""
    JobQueue(submit, WORKER, server=redis_address, faults="workers").check("at most once")


@pytest.mark.finds("lost job")
def test_a_killed_worker_ends_its_job(redis_address):
    """As documented, such a job goes to the FailedJobRegistry."""
    JobQueue(submit, WORKER, server=redis_address, faults="kill-worker", time_limit=6).check("at least once")


@pytest.mark.finds("job ran twice")
def test_a_lost_answer_queues_a_job_twice(redis_address):
    """By default redis-py sends the transaction of `enqueue` again, and RQ queues the same id a second time."""
    jobs = JobQueue(submit, WORKER, server=redis_address, faults="lose-answer", interval=1, time_limit=90)
    jobs.check("at most once")
