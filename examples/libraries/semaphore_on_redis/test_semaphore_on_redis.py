"""The semaphore of redis-semaphore."""

from functools import partial

import pytest
from redis import Redis
from redis_semaphore import NotAvailable, Semaphore

from kingslayer import Workers


class Permits:
    def __init__(self, worker, address, expiry_s=None):
        client = Redis.from_url(f"redis://{address}")  # such a client sends no command twice
        self.semaphore = Semaphore(client, count=3, blocking=False, stale_client_timeout=expiry_s)
        self.release = self.semaphore.release
        self.close = client.close

    def acquire(self):
        return self.semaphore.acquire() is not None


def test_three_permits(redis_address):
    """No more than three workers have a permit."""
    Workers(Permits, server=redis_address, refusals=NotAvailable).check_semaphore(3)


@pytest.mark.finds("stuck")
def test_permits_of_dead_workers(redis_address):
    """They should expire. The library's clock may be wrong by 0.9 s, so a permit lasts for at least 1 s."""
    options = {"refusals": NotAvailable, "processes": True, "faults": "kill", "timeout": 1, "count": 5, "patience": 12}
    Workers(partial(Permits, expiry_s=2), server=redis_address, **options).check_semaphore(3)
