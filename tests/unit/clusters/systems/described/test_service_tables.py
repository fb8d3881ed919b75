"""The tables [services.NAME]. tests/real runs such clusters."""

from __future__ import annotations

import pytest

from kingslayer.api.capabilities import services_of
from kingslayer.api.errors import UsageError
from kingslayer.clusters.backends.remote_backend import RemoteBackend
from kingslayer.harness.subjects.cluster.clients.processes.child import NodeAddress
from kingslayer.nemesis import FAMILIES
from tests.unit.clusters.systems.described.described import NODES, described

CLIENT = '\n[client]\nspeaks = "etcd"'


def test_a_service_has_a_placeholder_and_is_no_peer(tmp_path):
    """The nodes are counted and listed without it."""
    server = '[server]\nstart = "echo {db} {count} {others}"\nready = 1'
    system = described(tmp_path, f'[services.db]\nsystem = "redis"\n{server}{CLIENT}')
    system.nodes = [*NODES[:2], NodeAddress("db", "127.0.0.9", "/data/db")]
    assert system._launch(NODES[0]).argv == ["echo", "127.0.0.9", "2", "127.0.0.2"]
    assert services_of(system) == {"db": ()}


@pytest.mark.parametrize("survives", [[], ["kill"]])
def test_only_a_service_that_survives_is_killed(survives, tmp_path):
    """A plain Redis would lose its locks, for which the replicas are not to blame."""
    system = described(tmp_path, f'[services.db]\nsystem = "redis"\nsurvives = {survives}{CLIENT}')
    assert bool(FAMILIES["service-kill"].why_impossible(RemoteBackend(), system)) is not bool(survives)


@pytest.mark.parametrize(
    ("text", "facts"),
    [
        ("[services.db]", ["system", "start"]),
        ("[services.n1]", ["n1"]),
        ("[services.ip]", ["ip"]),
        ('[services.db]\nsystem = "postgresql"', ["postgresql"]),
        ('[services.db]\nsystem = "postgres:9"', ["installed"]),
        ('[services.db]\nsystem = "redis"\nstart = "x"', ["start"]),
        ('[services.db]\nsystem = "nats"\noptions = { sync = "on" }', ["sync"]),
        ('[services.db]\nsystem = "redis"\nsurvives = ["power"]', ["power"]),
        ('[services.db]\nstart = "x"', ["ready"]),
        ('[services.db]\nstart = "x"\nready = 1\ninit = "y {bd}"', ["[services.db] init", "{bd}"]),
    ],
)
def test_a_mistake_is_named(text, facts, tmp_path, wording):
    """The message has the file, the key and the cause."""
    with wording.raises(UsageError, "kingslayer.toml", *facts):
        described(tmp_path, text + CLIENT)
