"""Libraries whose anomalies show only if the requests that never reached the server excuse nothing."""

import socket
import sys

import pytest

from kingslayer import AnomalyFound, Server, Workers
from tests.addons.libraries.served_locks import SERVER, Lock
from tests.chance import Unlucky

pytestmark = [pytest.mark.soak, pytest.mark.filterwarnings("ignore::UserWarning")]

QUEUE = """
import socketserver, sys
tasks = []
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            try:
                self.wfile.write(tasks.pop(0) if line == b"take\\n" else tasks.append(line) or b"\\n")
            except IndexError:
                self.wfile.write(b"\\n")
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""


class Queue:
    """The client of a server that keeps its tasks in memory."""

    def __init__(self, worker, address):
        with socket.create_connection((address.host, address.port)) as connection:
            self.link = connection.makefile("rwb", buffering=1 << 10)
        self.close = self.link.close

    def submit(self, line):
        self.link.write(f"{line}\n".encode())
        self.link.flush()
        if not (answer := self.link.readline()):
            raise ConnectionResetError
        return answer.decode().strip()

    def claim(self):
        return self.submit("take") or None

    def complete(self, task):
        pass


class Lasting(Lock):
    """A correct lock that never expires."""

    seconds = 999


class Forgetful(Lasting):
    """It forgets its hold before it sends the release."""

    def acquire(self):
        self.has = super().acquire()
        return self.has

    def release(self):
        had, self.has = self.has, False
        return had and super().release()


def test_a_queue_that_forgets_its_tasks(tmp_path):
    """The queue loses its tasks in a kill, and not if requests are lost."""
    options = {"server": Server(command=[sys.executable, "-Sc", QUEUE, "{port}"]), "time_limit": 5, "patience": 3}
    assert Workers(Queue, faults="lose-request", seed=1, store=tmp_path, **options).check_claims().verdict == "valid"
    with pytest.raises(AnomalyFound, match="lost task"):
        Workers(Queue, faults="kill-server", seed=1, store=tmp_path, **options).check_claims()


def test_a_lock_that_forgets_its_hold(tmp_path):
    """The lock is stuck once a release is lost."""
    options = {"server": SERVER, "faults": "lose-request", "count": 3, "time_limit": 8, "patience": 3, "seed": 9}
    assert Workers(Lasting, store=tmp_path, **options).check_lock().verdict == "valid"
    with pytest.raises(AnomalyFound, match="stuck"):  # noqa: PT012
        Workers(Forgetful, store=tmp_path, **options).check_lock()
        raise Unlucky("no fault met a release")
