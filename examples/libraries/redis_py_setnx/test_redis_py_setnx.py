"""The lock of old redis-py. In 2.10.6 it sends SETNX and then PEXPIRE, and a worker may die between: its issue 554."""

import pytest
import redis
import redis.lock

from kingslayer import Workers


class Lock:
    def __init__(self, worker, address):
        client = redis.StrictRedis.from_url(f"redis://{address}")
        lock = redis.lock.Lock(client, "lock", timeout=0.5, blocking=False)
        self.acquire = lock.acquire
        self.release = lock.release


@pytest.mark.finds("stuck", pinned="redis==2.10.6")
def test_lock(redis_address):
    """A lock with a timeout comes free, wherever its worker dies."""
    options = {"timeout": 0.5, "refusals": redis.exceptions.LockError, "time_limit": 8, "patience": 5}
    Workers(Lock, server=redis_address, processes=True, faults="kill", **options).check_lock()
