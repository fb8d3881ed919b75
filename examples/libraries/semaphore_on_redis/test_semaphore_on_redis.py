"""The semaphore of redis-semaphore."""

from redis import Redis
from redis_semaphore import NotAvailable, Semaphore

from kingslayer import Workers


class Permits:
    def __init__(self, worker, address):
        client = Redis(address.host, address.port)
        self.semaphore = Semaphore(client, count=3, blocking=False)
        self.release, self.close = self.semaphore.release, client.close

    def acquire(self):
        return self.semaphore.acquire() is not None


def test_three_permits(redis_address):
    """No more than three workers have a permit."""
    Workers(Permits, server=redis_address, refusals=NotAvailable).check_semaphore(3)
