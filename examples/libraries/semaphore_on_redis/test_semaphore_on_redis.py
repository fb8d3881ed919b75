"""The semaphore of redis-semaphore."""

from functools import partial

import pytest
from redis import Redis
from redis_semaphore import NotAvailable, Semaphore

from kingslayer import Workers


class Permits:
    def __init__(self, worker, address, expiry=None):
        client = Redis(address.host, address.port)
        self.semaphore = Semaphore(client, count=3, stale_client_timeout=expiry, blocking=False)
        self.release, self.close = self.semaphore.release, client.close

    def acquire(self):
        return self.semaphore.acquire() is not None


def test_without_expiry(redis_address):
    """No more than three workers have a permit."""
    Workers(Permits, server=redis_address, refusals=NotAvailable).check_semaphore(3)


@pytest.mark.finds("too many holders")
def test_with_expiry(redis_address):
    """The library reads 5 s and 900 µs of Redis's clock as 5.9 s, so it takes healthy holders for stale."""
    permits = partial(Permits, expiry=2)
    Workers(permits, server=redis_address, refusals=NotAvailable, timeout=2, time_limit=40).check_semaphore(3)
