"""Clients of lock_server.py."""

import socket
import sys
from contextlib import suppress
from pathlib import Path

from kingslayer import Server

COMMAND = [sys.executable, "-IS", Path(__file__).with_name("lock_server.py"), "{port}", "{folder}"]
SERVER = Server(command=COMMAND)
TIMEOUT_S = 0.3


class Lock:
    """A correct lock: it expires, and it sends each request once."""

    seconds = TIMEOUT_S

    def __init__(self, worker, address):
        self.worker, self.address = worker, (address.host, address.port)

    def ask(self, line):
        with socket.create_connection(self.address) as connection, connection.makefile("rb") as answers:
            connection.sendall(f"{line}\n".encode())
            if not (answer := answers.readline()).endswith(b"\n"):
                raise ConnectionError("no whole answer")
        return answer == b"yes\n"

    def acquire(self):
        return self.ask(f"acquire {self.worker} {self.seconds}")

    def release(self):
        return self.ask(f"release {self.worker}")


class Optimist(Lock):
    """It takes the lock for granted if its connection fails."""

    seconds = 2

    def ask(self, line):
        with suppress(OSError):
            return super().ask(line)
        return True
