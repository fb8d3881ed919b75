"""Celery on Redis with late acknowledgements, with which each task shall run at least once."""

from functools import cache, partial

import kombu
import pytest
from celery import Celery

from kingslayer import Inconclusive, JobQueue


@cache
def app(address):
    return Celery(broker=f"redis://{address}")


def submit(job, address):
    app(address).send_task("run_job", [job])


IS_OLD = kombu.VERSION < (5, 4)
WORKER = "celery -A tasks worker --concurrency 1 --without-mingle --without-gossip"
queue = partial(JobQueue, submit, worker=WORKER)


def test_jobs_outlive_a_pause(redis_address):
    """No task of a paused worker is lost."""
    queue(server=redis_address, faults="pause-worker").check("at least once")


@pytest.mark.finds("lost job", pinned="kombu==5.3.1")
def test_jobs_outlive_sigterm(redis_address):
    """No task is lost in a warm shutdown. 5.3.1 does not read the answer to its last BRPOP: its pull request 1733."""
    worker = f"{WORKER} --prefetch-multiplier 4"  # Celery's default
    queue(worker=worker, server=redis_address, faults="stop-worker").check("at least once")


@pytest.mark.skipif(IS_OLD, reason="it looks for overdue tasks only every 100 s")
@pytest.mark.finds("job ran twice at once")
def test_a_job_outlasts_the_visibility_timeout(redis_address):
    """As documented, Redis hands out such a task again, without any fault."""
    queue(server=redis_address, longest_job=8, time_limit=20).check("never at the same time")


@pytest.mark.finds("lost job")
def test_a_cut_connection_loses_a_job(redis_address):
    """BRPOP removes a task before the worker has noted it as unacknowledged."""
    worker = f"{WORKER} --prefetch-multiplier 1000"  # so that the next test's bug does not stop the workers first
    hurried = queue(worker=worker, server=redis_address, faults="cut", time_limit=40, longest_job=0.05)
    hurried.check("at least once")


@pytest.mark.skipif(IS_OLD, reason="its workers stop only in some runs")
def test_a_failed_acknowledgement_stops_a_worker(redis_address):
    """The task keeps its prefetch slot, so the worker takes no other. kingslayer cannot tell that from a slow start."""
    with pytest.raises(Inconclusive, match=r"began\s+no\s+job"):
        queue(server=redis_address, faults="lose-answer", patience=3).check("at least once")
