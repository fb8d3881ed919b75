"""RQ with retries of failed jobs. The maintenance of 1.16.1 takes a job that is just starting for a failed one."""

from functools import cache

import pytest
from redis import Redis
from rq import Queue, Retry

from kingslayer import JobQueue

WORKER = "rq worker --url redis://{address} --maintenance-interval 1"  # by default it is 10 minutes


@cache
def queue(address):
    return Queue(connection=Redis(address.host, address.port))


def submit(job, address):
    queue(address).enqueue("kingslayer.run_job", job, retry=Retry(max=3))


@pytest.mark.finds("job ran twice", pinned="rq==1.16.1")
def test_without_faults(redis_address):
    """A job that does not fail is not tried again."""
    JobQueue(submit, WORKER, server=redis_address, time_limit=30, longest_job=0.1).check("at most once")
