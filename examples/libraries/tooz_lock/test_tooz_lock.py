"""The locks of tooz on Redis and on ZooKeeper, while connections and the server fail."""

import pytest
from tooz import coordination

from kingslayer import Server, Workers


class Lock:
    def __init__(self, worker, url):
        self.coordinator = coordination.get_coordinator(url, worker.encode())
        self.coordinator.start(start_heart=True)
        self.close = self.coordinator.stop

    def acquire(self):
        self.lock = self.coordinator.get_lock(b"lock")
        return self.lock.acquire(blocking=False)

    def release(self):
        return self.lock.release()


def test_on_redis(redis_server):
    """The lock has one holder under all faults, if Redis flushes each write."""
    server = Server(f"redis://{redis_server.address}?lock_timeout=1", command=redis_server.command)
    Workers(Lock, server=server, faults="all", timeout=1, checks_owner=True).check_lock()


@pytest.mark.finds("stuck")
def test_on_zookeeper(zookeeper_address):
    """The driver uses kazoo's lock, so a refused worker can leave its node behind."""
    Workers(Lock, server=f"zookeeper://{zookeeper_address}", faults="lose-request", count=5).check_lock()
