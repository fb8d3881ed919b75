"""Correct libraries stay valid under all faults of workers, connections and the server."""

from functools import partial

import pytest
from on_redis import TIMEOUT_S, Elector, Lock, Queue

from kingslayer import Server, Workers


@pytest.fixture
def workers(redis_server):
    """Workers with all faults, and time for each family."""
    server = Server(redis_server.address, command=redis_server.command)
    options = {"timeout": TIMEOUT_S, "checks_owner": True, "count": 4, "interval": 1, "time_limit": 12}
    return partial(Workers, server=server, processes=True, faults="all", **options)


def test_lock(workers):
    """One worker at a time has the lock."""
    workers(Lock).check_lock()


def test_elector(workers):
    """A leader that is cut off stops in time."""
    workers(Elector).check_leader()


def test_queue(workers):
    """No task is lost, and none has two workers."""
    workers(Queue).check_claims()
