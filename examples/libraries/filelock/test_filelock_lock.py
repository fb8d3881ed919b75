"""The lock of filelock, with a lifetime. In 3.29.7 a waiter replaces the file of a live holder: its issue 590."""

from functools import partial

import filelock
import pytest

from kingslayer import Workers


class Lock:
    def __init__(self, path, worker):
        self.lock = filelock.FileLock(path, lifetime=0.1, blocking=False)
        self.release = self.lock.release

    def acquire(self):
        return bool(self.lock.acquire())


@pytest.mark.finds("double grant", pinned="filelock==3.29.7")
def test_lock(tmp_path):
    """A lock of the kernel has one holder, however long that keeps it."""
    Workers(partial(Lock, tmp_path / "lock"), refusals=filelock.Timeout).check_lock()
