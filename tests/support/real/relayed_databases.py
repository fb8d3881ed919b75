"""Real databases on the loopback address, behind the agent's relay in a thread."""

import os
import selectors
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from contextlib import contextmanager

import pytest

from kingslayer.clusters.agent.statement_relay import StatementAim, StatementRelay
from kingslayer.clusters.systems.described import postgres
from kingslayer.clusters.systems.redis import install

HOST = "127.0.0.1"


def wait_for(condition):
    """Return as soon as the condition holds."""
    end_s = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.02)


def _free_port():
    with socket.create_server((HOST, 0)) as server:
        return server.getsockname()[1]


@contextmanager
def _running(argv, stop, **options):
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, **options) as server:
        try:
            yield
        finally:
            server.send_signal(stop)


@contextmanager
def postgres_server():
    """Yield the port of a new PostgreSQL."""
    if (programs := postgres.programs()) is None:
        pytest.skip("PostgreSQL is not installed")
    port = _free_port()
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        options = {"cwd": folder}
        if os.getuid() == 0:  # PostgreSQL refuses to run as root
            shutil.chown(folder, "nobody")
            options["user"] = "nobody"
        init = [programs / "initdb", "-D", "data", "-U", "postgres", "-N", "-E", "UTF8", "--no-locale"]
        subprocess.run(init, check=True, capture_output=True, **options)
        where = ["-h", HOST, "-p", str(port)]
        with _running([programs / "postgres", "-D", "data", "-F", "-k", "", *where], signal.SIGINT, **options):
            wait_for(lambda: subprocess.run([programs / "pg_isready", "-q", *where]).returncode == 0)
            yield port


@contextmanager
def redis_server():
    """Yield the port of a new Redis."""
    installed = install.install(install.default_version())
    port = _free_port()

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port)) == 0

    argv = [*installed.command, "--bind", HOST, "--port", str(port), "--save", ""]
    with _running(argv, signal.SIGKILL, env=installed.environment):
        wait_for(listens)
        yield port


class Relayed(StatementRelay):
    """A relay to a local port. As a context manager, it has a loop like the agent's."""

    def __init__(self, port):
        super().__init__(selectors.PollSelector(), HOST, lambda connection: (HOST, port))
        self._lock = threading.Lock()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._serve)

    def __enter__(self):
        self.listen()
        self._thread.start()
        return self

    def __exit__(self, *error):
        self._stop.set()
        self._thread.join()
        self.close()

    def arm(self, action="", *statements, leaves_open=False):
        """End the last fault, and hit these statements. Held sessions wait for the next call."""
        with self._lock:
            self.release()
            self.aim = StatementAim(action, [HOST], statements, 600, leaves_open)

    def arm_at_lease(self, action, key):
        """End the last fault, and hit each request that names a key."""
        with self._lock:
            self.release()
            self.take_aim(StatementAim(action, [HOST], naming=key))

    def _serve(self):
        while not self._stop.wait(0.001):
            with self._lock:
                self.tick()
                for key, _ in self.selector.select(0):
                    key.data()
