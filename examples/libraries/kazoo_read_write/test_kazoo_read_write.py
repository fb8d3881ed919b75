"""The read and write locks of kazoo. In 2.8.0 a reader waits for a writer that came later: its issue 649."""

import threading

import pytest
from kazoo.client import KazooClient

from kingslayer import Workers


class Lock:
    """The worker that starts late reads, the others write: so all exclude each other. A refused one stays in line."""

    def __init__(self, worker, address):
        self.client = KazooClient(address)
        self.waiting = None
        self.client.start()
        self.lock = (self.client.ReadLock if worker.startswith("w4-") else self.client.WriteLock)("/lock")

    def acquire(self):
        if self.waiting is None:
            self.waiting = threading.Thread(target=self.lock.acquire, daemon=True)
            self.waiting.start()
        self.waiting.join(0.05)
        return self.lock.is_acquired

    def release(self):
        self.waiting.join()
        self.waiting = None
        return self.lock.release()

    def close(self):
        self.client.stop()
        self.client.close()


@pytest.mark.finds("stuck", pinned="kazoo==2.8.0")
def test_one_reader(zookeeper_address):
    """Each worker that waits gets its turn."""
    Workers(Lock, server=zookeeper_address, count=4, processes=True).check_lock()
