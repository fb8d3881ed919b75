"""The semaphore of redis-semaphore."""

import time

import pytest
from redis import Redis
from redis_semaphore import NotAvailable, Semaphore

from kingslayer import Workers


class Permits:
    def __init__(self, worker, address, expiry=None):
        client = Redis(address.host, address.port)
        self.semaphore = Semaphore(client, count=3, stale_client_timeout=expiry, blocking=False)
        self.close = client.close

    def acquire(self):
        return self.semaphore.acquire() is not None

    def release(self):
        return self.semaphore.release()


class Expiring(Permits):
    """The library does not check the owner, so a slow worker lets its permit expire, and does not release it."""

    def __init__(self, worker, address):
        super().__init__(worker, address, expiry=2)

    def acquire(self):
        self.asked = time.monotonic()
        return super().acquire()

    def release(self):
        return time.monotonic() < self.asked + 0.5 and super().release()


def test_without_expiry(redis_address):
    """No more than three workers have a permit."""
    Workers(Permits, server=redis_address, refusals=NotAvailable).check_semaphore(3)


@pytest.mark.finds("too many holders")
def test_with_expiry(redis_address):
    """The library reads 5 s and 900 µs of Redis's clock as 5.9 s, so it takes healthy holders for stale."""
    promises = {"timeout": 2, "checks_owner": True, "refusals": NotAvailable}
    Workers(Expiring, server=redis_address, time_limit=20, **promises).check_semaphore(3)
