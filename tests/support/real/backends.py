"""Where integration tests run: the one place that decides what a missing engine means, and how netns tests get theirs.

A test takes `on_backend`, and runs once per backend. It gives it an async function of its module, which gets the
backend and the nodes: netns must be entered before a process's first thread and cuts it off from the outside, so that
function may run in another process.
"""

from __future__ import annotations

import asyncio
import functools
import multiprocessing
import os
import secrets
import sys
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.parts import PARTS
from kingslayer.api.protocols import Backend, Unavailable
from kingslayer.clusters.backends.docker import DockerBackend
from kingslayer.clusters.backends.netns import NetnsBackend
from tests.support.real.clock_servers import PYTHON, Server

BACKENDS: dict[str, Callable[[str], Backend]] = {"docker": DockerBackend, "netns": NetnsBackend}
USUAL = PARTS.keys() - {"disk", "flush_delay", "file_points", "function_points"}
"""The parts that every node has, unless a test asks for others."""
Body = Callable[..., Awaitable[Any]]


MOSTLY_NETNS = pytest.mark.parametrize(
    "backend_name",
    [
        pytest.param("netns", marks=pytest.mark.netns),
        pytest.param("docker", marks=[pytest.mark.docker, pytest.mark.soak]),
    ],
)
"""For whole runs in which the backend makes hardly any difference."""


@functools.cache
def unavailable(name: str) -> Unavailable | None:
    """Return why a backend cannot work here, or None. Each backend is tried once a session."""
    backend = BACKENDS[name]("0")
    why = backend.probe()
    if why is None and name == "docker":
        backend.enter()  # builds the image of the nodes; netns_process enters the other backend
    return why


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test whose backend cannot work here. In CI the test fails instead."""
    for name in BACKENDS:
        if item.get_closest_marker(name) and (why := unavailable(name)) is not None:
            message = f"{name}: {why.reason} ({why.remedy})"
            if os.environ.get("CI"):
                pytest.fail(message, pytrace=False)
            pytest.skip(message)


def run_body(
    name: str, body: Body, names: Sequence[str], paths: Sequence[Path], parts: Collection[str], args: tuple[Any, ...]
) -> Any:
    """Start a cluster, run `body(backend, nodes, *args)` on it, and remove it."""

    async def main() -> Any:
        backend = BACKENDS[name](secrets.token_hex(4))
        try:
            nodes = await backend.up(names, paths, parts)
            return await body(backend, nodes, *args)
        except pytest.fail.Exception as error:  # its class cannot travel between processes
            raise AssertionError(str(error)) from error
        finally:
            await backend.down()

    return asyncio.run(main())


def enter_netns() -> None:
    """Prepare the process of the netns tests."""
    NetnsBackend("0").enter()


@pytest.fixture(scope="session")
def netns_process() -> Iterator[ProcessPoolExecutor]:
    """A process that has entered its own network namespace."""
    spawn = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, mp_context=spawn, initializer=enter_netns) as pool:
        yield pool


@pytest.fixture(params=[pytest.param(name, marks=getattr(pytest.mark, name)) for name in BACKENDS])
def backend_name(request: pytest.FixtureRequest) -> str:
    """The name of each backend in turn."""
    name: str = request.param
    return name


def runner(name: str, request: pytest.FixtureRequest) -> Callable[..., Any]:
    """Return `run(body, *args, nodes=3, paths=(), parts=…)` for a backend."""

    def run(body: Body, *args: Any, nodes: int = 3, paths: Sequence[Path] = (), parts: Collection[str] = USUAL) -> Any:
        names = [f"n{index + 1}" for index in range(nodes)]
        if name != "netns":
            return run_body(name, body, names, paths, parts, args)
        pool: ProcessPoolExecutor = request.getfixturevalue("netns_process")
        return pool.submit(run_body, name, body, names, paths, parts, args).result()

    return run


@pytest.fixture
def on_backend(backend_name: str, request: pytest.FixtureRequest) -> Callable[..., Any]:
    """Run an async function on a fresh cluster of each backend."""
    return runner(backend_name, request)


@pytest.fixture
def on_netns(request: pytest.FixtureRequest) -> Callable[..., Any]:
    """Run an async function on a fresh netns cluster. The test needs the mark `netns`."""
    return runner("netns", request)


@pytest.fixture
def on_docker(request: pytest.FixtureRequest) -> Callable[..., Any]:
    """Run an async function on a fresh docker cluster. The test needs the mark `docker`."""
    return runner("docker", request)


@pytest.fixture
def start() -> Iterator[Callable[[list[str]], Server]]:
    """Start servers that report their clocks, and end them after the test."""
    servers: list[Server] = []

    def begin(argv: list[str]) -> Server:
        servers.append(Server(argv))
        return servers[-1]

    yield begin
    for server in servers:
        server.end()


@pytest.fixture
def busy(start: Callable[[list[str]], Server]) -> Server:
    """A server with four threads that always read clocks, and a signal handler that reads them every 0.7 ms."""
    return start([sys.executable, "-c", PYTHON])
