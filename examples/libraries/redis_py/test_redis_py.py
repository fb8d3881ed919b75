"""The lock of redis-py, and a queue in a list of Redis, while connections and the server fail."""

from contextlib import suppress
from functools import partial

import pytest
import redis
from redis.exceptions import LockNotOwnedError

from kingslayer import Server, Workers


class Lock:
    def __init__(self, worker, address, timeout=None):
        self.client = redis.Redis(address.host, address.port)
        self.lock = self.client.lock("lock", timeout=timeout, blocking=False)
        self.acquire = self.lock.acquire
        self.close = self.client.close

    def release(self):
        with suppress(LockNotOwnedError):  # it has expired, or this release was sent twice
            self.lock.release()


class Queue:
    def __init__(self, worker, address):
        self.client = redis.Redis(address.host, address.port, decode_responses=True)
        self.submit = partial(self.client.rpush, "tasks")
        self.claim = partial(self.client.lpop, "tasks")

    def complete(self, task):
        pass


def test_lock_with_timeout(redis_server):
    """A lock that expires has one holder under all faults, if Redis flushes each write."""
    server = Server(redis_server.address, command=redis_server.command)
    lock = partial(Lock, timeout=1)
    Workers(lock, server=server, faults="all", timeout=1, checks_owner=True).check_lock()


@pytest.mark.finds("stuck")
def test_lock_without_timeout(redis_address):
    """The client sends SET NX again after a lost answer, and is refused by its own lock for ever."""
    Workers(Lock, server=redis_address, faults="lose-answer").check_lock()


@pytest.mark.finds("double claim|claimed after its completion|lost task")
def test_commands_are_sent_twice(redis_address):
    """After a lost answer, a second RPUSH doubles a task, and a second LPOP loses one."""
    Workers(Queue, server=redis_address, faults="lose-answer").check_claims()
