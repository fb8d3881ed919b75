"""What the examples share: servers from Debian or conda-forge, and the mark `finds` for an expected anomaly."""

import json
import socket
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from importlib.metadata import version
from typing import NamedTuple

import pytest

from kingslayer import AnomalyFound, find_system

START_S = 90
COMMAND = "from importlib.metadata import entry_points; entry_points(group='console_scripts')['kingslayer'].load()()"
"""Runs the command `kingslayer`, whose script the environment of an example lacks."""


class Server(NamedTuple):
    """A server that does not run yet: where it will listen, and the command that starts it."""

    address: str
    command: list[str]


@pytest.fixture
def redis_server(tmp_path):
    """A Redis that writes each change to its disk before it answers."""
    port = free_port()
    options = ["--bind", "127.0.0.1", "--port", port, "--dir", tmp_path, "--save", ""]
    options += ["--appendonly", "yes", "--appendfsync", "always"]
    return Server(f"127.0.0.1:{port}", command_of("redis", "7.0.15", options))


@pytest.fixture
def redis_address(redis_server, tmp_path):
    """The address of a running Redis."""
    with running(redis_server, tmp_path / "redis.log", b"PING\r\n", b"+PONG"):
        yield redis_server.address


@pytest.fixture
def zookeeper_server(tmp_path):
    """One ZooKeeper. Its sessions may be as short as 0.4 s."""
    port = free_port()
    settings = tmp_path / "zoo.cfg"
    settings.write_text(
        f"tickTime=200\nmaxSessionTimeout=60000\ndataDir={tmp_path}/zookeeper\nclientPort={port}\n"
        "clientPortAddress=127.0.0.1\nmaxClientCnxns=0\nadmin.enableServer=false\npreAllocSize=4096\n"
    )
    options = ["-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]
    options += ["org.apache.zookeeper.server.ZooKeeperServerMain", settings]
    return Server(f"127.0.0.1:{port}", command_of("zookeeper", "3.9.3", options))


@pytest.fixture
def zookeeper_address(zookeeper_server, tmp_path):
    """The address of a running ZooKeeper."""
    with running(zookeeper_server, tmp_path / "zookeeper.log", b"srvr", b"Mode: standalone"):
        yield zookeeper_server.address


@pytest.fixture
def etcd_server(tmp_path):
    """One etcd. Its leases may be as short as 1 s."""
    address = f"127.0.0.1:{free_port()}"
    options = ["--data-dir", tmp_path / "etcd", "--listen-peer-urls", f"http://127.0.0.1:{free_port()}"]
    options += ["--listen-client-urls", f"http://{address}", "--advertise-client-urls", f"http://{address}"]
    options += ["--heartbeat-interval", 50, "--election-timeout", 500]
    return Server(address, command_of("etcd", "3.5.30", options))


@pytest.fixture
def verdict_of(request):
    """A function that runs a description of the test's folder, and returns its first anomaly, or else its verdict."""

    def run(file, *flags):
        command = [sys.executable, "-c", COMMAND, "run", file, *flags, "--json"]
        done = subprocess.run(command, cwd=request.path.parent, stdout=subprocess.PIPE, check=False)
        summary = json.loads(done.stdout)
        return summary["anomalies"][0]["kind"] if summary.get("anomalies") else summary["verdict"]

    return run


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def command_of(system, release, options):
    installed = find_system(system)(release).installed
    variables = [f"{name}={value}" for name, value in installed.environment.items()]
    return ["env", *variables, *installed.command, *map(str, options)]


@contextmanager
def running(server, log, question, answer):
    """Start a server, wait until it gives the answer, and kill it after the block. It also ends if pytest is killed."""
    with log.open("ab") as output:
        process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *server.command], stdout=output, stderr=output)
    try:
        deadline = time.monotonic() + START_S
        while answer not in reply(server.address, question):
            if process.poll() is not None or time.monotonic() > deadline:
                pytest.fail(f"the server did not start: see {log}", pytrace=False)
            time.sleep(0.1)
        yield
    finally:
        process.kill()
        process.wait()


def reply(address, question):
    host, port = address.split(":")
    with suppress(OSError), socket.create_connection((host, int(port)), timeout=1) as connection:
        connection.sendall(question)
        return connection.recv(4096)
    return b""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Let a test with the mark `finds` end as XFAIL if it finds its anomaly, and fail if it does not."""
    __tracebackhide__ = True
    expected = [mark.args[0] for mark in item.iter_markers("finds") if is_installed(mark.kwargs.get("pinned"))]
    if not expected:
        return (yield)
    with pytest.raises(AnomalyFound, match=expected[0]) as found:
        yield
    pytest.xfail(str(found.value).splitlines()[0])


def is_installed(pinned):
    """Return whether this environment has a release such as "filelock==3.29.7". Each one has None."""
    if pinned is None:
        return True
    name, release = pinned.split("==")
    return version(name) == release
