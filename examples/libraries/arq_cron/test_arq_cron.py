"""The cron jobs of arq. Each worker is a scheduler, and the id of a job keeps the others from queueing it again."""

import pytest

from kingslayer import JobQueue


@pytest.fixture
def schedulers(redis_address, tmp_path):
    """Return three workers that keep results for this many seconds, and that are paused in turn."""

    def register(job, address):
        (tmp_path / "job").write_text(job)

    def keeping(seconds):
        worker = ["python", "ticks.py", "{address}", tmp_path / "job", seconds]
        return JobQueue(register, worker, server=redis_address, faults="pause-worker", interval=5, time_limit=75)

    return keeping


def test_with_kept_results(schedulers):
    """The result of a firing keeps its id taken."""
    schedulers(3600).check_periodic(1)


@pytest.mark.finds("period fired twice")
def test_with_the_default(schedulers):
    """Without a result, a paused worker queues the periods again that others have run. They run a minute later."""
    schedulers(0).check_periodic(1)
