"""Real servers for the contract tests. Each test process starts those that it needs, once."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.local.local_node import LocalNode, booted
from tests.support.local.registers import REGISTERS

Factory = pytest.TempPathFactory
_SERVERS: dict[str, LocalNode] = {}


@pytest.fixture
def key(request: pytest.FixtureRequest) -> str:
    """A key (a lock, an election, a task) that no other test uses."""
    return str(request.node.name)


@pytest.fixture(scope="session")
def etcd(tmp_path_factory: Factory) -> Iterator[LocalNode]:
    """A real etcd of one member."""
    yield from _serve("etcd", tmp_path_factory)


@pytest.fixture(scope="session")
def zookeeper(tmp_path_factory: Factory) -> Iterator[LocalNode]:
    """A real ZooKeeper that stands alone."""
    yield from _serve("zookeeper", tmp_path_factory)


@pytest.fixture(scope="session")
def consul(tmp_path_factory: Factory) -> Iterator[LocalNode]:
    """A real Consul of one server, which logs every request."""
    yield from _serve("consul", tmp_path_factory)


@pytest.fixture(scope="session")
def nats(tmp_path_factory: Factory) -> Iterator[LocalNode]:
    """A real JetStream of one server, whose bucket allows direct gets and keeps every message."""
    yield from _serve("nats", tmp_path_factory)


@pytest.fixture(scope="session")
def redis(tmp_path_factory: Factory) -> Iterator[LocalNode]:
    """A real Redis with its Sentinel."""
    yield from _serve("redis", tmp_path_factory)


@pytest.fixture(scope="session")
def coordinator(tmp_path_factory: Factory) -> Iterator[LocalNode]:
    """A coordinator of one node."""
    yield from _serve("coordinator", tmp_path_factory)


def _serve(name: str, folders: Factory) -> Iterator[LocalNode]:
    """Yield this process's server. pytest sets a fixture up again for each conftest.py that imports it."""
    if name in _SERVERS:
        yield _SERVERS[name]
        return

    contract = REGISTERS[name]
    with booted(contract.system(), folders.mktemp(name), configured=contract.configured) as local:
        _SERVERS[name] = local
        yield local
        del _SERVERS[name]
