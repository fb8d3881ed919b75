"""The tables [services.NAME]. Other tests run such clusters."""

from __future__ import annotations

import pytest

from kingslayer.api.capabilities import services_of
from kingslayer.api.errors import UsageError
from kingslayer.api.stores import stores_of
from kingslayer.clusters.backends.remote_backend import RemoteBackend
from kingslayer.clusters.systems.described import postgres
from kingslayer.harness.cluster.clients.processes.child import NodeAddress
from kingslayer.nemesis import FAMILIES
from tests.clusters.systems.described.described import NODES, described

CLIENT = '\n[client]\nspeaks = "etcd"'
WITH_POSTGRES = pytest.mark.skipif(postgres.programs() is None, reason="PostgreSQL is not installed")


def test_a_service_has_a_placeholder_and_is_no_peer(tmp_path):
    """The nodes are counted and listed without it."""
    server = '[server]\nstart = "echo {db} {count} {others}"\nready = 1'
    system = described(tmp_path, f'[services.db]\nsystem = "redis"\n{server}{CLIENT}')
    system.nodes = [*NODES[:2], NodeAddress("db", "127.0.0.9", "/data/db")]
    assert system._launch(NODES[0]).argv == ["echo", "127.0.0.9", "2", "127.0.0.2"]
    assert services_of(system) == {"db": ()}


@pytest.mark.parametrize(
    ("name", "nodes", "machines", "expanded", "tolerates"),
    [
        ("etcd", 1, "db", "ip0 ip0:2379", ()),
        ("etcd", 2, "db1 db2", "ip0,ip1 ip0:2379,ip1:2379", ()),
        ("etcd", 3, "db1 db2 db3", "ip0,ip1,ip2 ip0:2379,ip1:2379,ip2:2379", ("kill", "partition")),
        ("redis", 1, "db", "ip0 ip0:6379", ()),
        ("redis", 3, "db1 db2 db3", "ip0,ip1,ip2 ip0:26379,ip1:26379,ip2:26379", ()),
        pytest.param("postgres", 2, "db db1 db2", "ip0 ip0:5432", ("kill", "pause", "partition"), marks=WITH_POSTGRES),
    ],
)
def test_a_store_has_machines_addresses_and_tolerated_faults(name, nodes, machines, expanded, tolerates, tmp_path):
    server = '[server]\nstart = "echo {db} {db.endpoints}"\nready = 1'
    system = described(tmp_path, f'[services.db]\nsystem = "{name}"\nnodes = {nodes}\n{server}{CLIENT}')
    assert [*services_of(system)] == machines.split()
    assert stores_of(system)["db"].tolerates == tolerates

    own = (NodeAddress(machine, f"ip{number}", "/") for number, machine in enumerate(machines.split()))
    system.nodes = [*NODES, *own]
    assert system._launch(NODES[0]).argv == ["echo", *expanded.split()]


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
        ('[services.db]\nsystem = "etcd"\nnodes = 0', ["nodes"]),
        ('[services.db]\nsystem = "postgres"\nnodes = 3', ["nodes = 2"]),
        ('[services.db]\nstart = "x"\nready = 1\nnodes = 3', ["nodes", "system"]),
        ('[services.n]\nsystem = "etcd"\nnodes = 3', ["n1"]),
        ('[services.db]\nsystem = "etcd"\nnodes = 3\n[services.db2]\nsystem = "redis"', ["db2"]),
        ('[services.db]\nsystem = "etcd"\nnodes = 3\nmigrate = "x {db}:2379"', ["{db.endpoints}"]),
        ('[services.db]\nsystem = "etcd"\nnodes = 3\nmigrate = "x {db4}"', ["{db4}"]),
        ('[services.db]\nsystem = "redis"\nnodes = 3\nsurvives = ["kill"]', ["survives"]),
        ('[services.db]\nsystem = "redis"\nnodes = 3\noptions = { port = 1 }', ["port"]),
        ('[services.db]\nsystem = "postgres"\nnodes = 2\noptions = { hot_standby = false }', ["hot_standby"]),
    ],
)
def test_a_mistake_is_named(text, facts, tmp_path, wording):
    """The message has the file, the key and the cause."""
    with wording.raises(UsageError, "kingslayer.toml", *facts):
        described(tmp_path, text + CLIENT)


@pytest.mark.parametrize("system", ["", 'system = "etcd"'])
def test_a_cluster_beside_a_compose_file_gets_one_advice(system, tmp_path, wording):
    """With or without `system`, the hint names the way to a store that fails over."""
    (tmp_path / "c.yaml").touch()
    with wording.raises(UsageError, "kingslayer.toml", "nodes", "compose", "start", "system"):
        described(tmp_path, f'[services.db]\nnodes = 3\n{system}\n[server]\ncompose = "c.yaml"\nready = 1{CLIENT}')
