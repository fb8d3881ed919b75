"""The read-write lock of fasteners for processes, while its workers are paused and killed."""

from functools import partial

from fasteners import InterProcessReaderWriterLock

from kingslayer import Workers


class Lock:
    def __init__(self, path, worker):
        self.lock = InterProcessReaderWriterLock(path)

    def acquire_read(self):
        self.give = self.lock.release_read_lock
        return self.lock.acquire_read_lock(blocking=False)

    def acquire_write(self):
        self.give = self.lock.release_write_lock
        return self.lock.acquire_write_lock(blocking=False)

    def release(self):
        self.give()


def test_read_write_lock(tmp_path):
    """A writer is alone, and the lock of a dead process comes free."""
    lock = partial(Lock, tmp_path / "lock")
    Workers(lock, count=4, processes=True, faults="all", time_limit=10).check_read_write_lock()
