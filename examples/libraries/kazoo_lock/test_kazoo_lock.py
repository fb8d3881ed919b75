"""The lock of kazoo, while connections and the server fail."""

from functools import partial

import pytest
from kazoo.client import KazooClient

from kingslayer import Server, Workers


class Lock:
    def __init__(self, worker, address, reuses=False, session_s=10):
        self.client = KazooClient(address, timeout=session_s)
        self.reuses = reuses
        self.client.start()
        self.lock = self.client.Lock("/lock")

    def acquire(self):
        if not self.reuses:
            self.lock = self.client.Lock("/lock")
        return self.lock.acquire(blocking=False)

    def release(self):
        return self.lock.release()

    def close(self):
        self.client.stop()
        self.client.close()


def test_one_object_for_all_attempts(zookeeper_server):
    """A Lock that is used again finds the node that it has left behind."""
    server = Server(zookeeper_server.address, command=zookeeper_server.command)
    lock = partial(Lock, reuses=True, session_s=4)
    Workers(lock, server=server, faults="all", timeout=2, checks_owner=True, count=3).check_lock()


@pytest.mark.finds("stuck")
def test_one_object_for_each_attempt(zookeeper_address):
    """A refused worker whose request to delete its node is lost blocks the lock for as long as its session lives."""
    Workers(Lock, server=zookeeper_address, faults="lose-request", count=5).check_lock()
