"""How long the agent takes a descriptor for a socket without looking."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from kingslayer.clusters.agent import connections
from kingslayer.clusters.agent.connections import ServerSockets

PID = os.getpid()


def test_trust_grows_with_the_age_of_one_connection():
    """A new socket under the same number begins anew, so servers that connect for each request lose no visit."""
    known, trusted = ServerSockets(), []
    for name, now_s in (("socket:[1]", 10), ("socket:[1]", 11), ("socket:[1]", 99), ("socket:[2]", 100)):
        known.note(PID, 7, name, now_s)
        trusted.append(known.until_s[PID, 7] - now_s)
    assert trusted == pytest.approx([0, 0.1, 0.2, 0])


def test_threads_share_descriptors_and_processes_do_not():
    """Two programs of one node have different things under one number."""
    known = ServerSockets()
    with ThreadPoolExecutor(1) as pool:
        known.note(pool.submit(threading.get_native_id).result(), 7, "socket:[1]", 0)
    known.note(os.getppid(), 7, "socket:[2]", 0)
    assert known.until_s.keys() == {(PID, 7), (os.getppid(), 7)}


def test_memory_is_bounded(monkeypatch):
    """Some servers have a process for each client."""
    monkeypatch.setattr(connections, "KNOWN_MAX", 5)
    known = ServerSockets()
    for descriptor in range(23):
        known.note(PID, descriptor, "pipe:[1]", 0)
    assert len(known.until_s) <= 5
