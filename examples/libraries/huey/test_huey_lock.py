"""The lock of huey's FileStorage. In 2.4.1 each new storage deletes the lock's file: its issue 620."""

from functools import partial

import pytest
from huey.storage import FileStorage

from kingslayer import Workers


class Lock:
    def __init__(self, folder, worker):
        self.lock = FileStorage("tasks", str(folder)).lock
        self.release = self.lock.release

    def acquire(self):
        self.lock.acquire()
        return True


@pytest.mark.finds("double grant", pinned="huey==2.4.1")
def test_lock(tmp_path):
    """One worker at a time changes the storage."""
    Workers(partial(Lock, tmp_path)).check_lock()
