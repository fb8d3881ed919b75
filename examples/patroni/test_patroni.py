"""Patroni, PostgreSQL and etcd on each node. What happens to acknowledged writes when Patroni alone stops? Run: pytest

Patroni is the node's server. PostgreSQL and etcd are not its children, so the fault `pause` does not stop them.
"""

import asyncio
import compileall
import json
import secrets
from contextlib import closing, suppress
from itertools import groupby

import asyncpg
import pytest
from postgres_system import PACKAGES as POSTGRES

from kingslayer import (
    AnomalyFound,
    ClusterError,
    Definite,
    NodeStatus,
    ServerFiles,
    SystemInfo,
    UsageError,
    find_system,
)

PACKAGES = [
    "postgresql-client-15", "python3-dateutil", "python3-dnspython", "python3-etcd", "python3-psutil",
    "python3-psycopg2", "python3-six", "python3-urllib3", "python3-yaml",
]  # fmt: skip
VERSIONS = {"4.0": ("trixie", 20), "3.0.2": ("bookworm", 7)}
"""The Debian suite of each version, and the ttl of its leader key in seconds. 4.0 allows no less than 20."""
MODULES = "usr/lib/python3/dist-packages"

START = """
# PostgreSQL wants to know the name of its user, who has none on a node.
echo "test:x:$(id -u):$(id -g)::/:/bin/sh" > passwd
("$@" >> etcd.log 2>&1 &)
export NSS_WRAPPER_PASSWD="$PWD/passwd" NSS_WRAPPER_GROUP=/dev/null LD_PRELOAD=libnss_wrapper.so
exec /usr/bin/python3 -m patroni patroni.yml
"""

CREATE = "CREATE TABLE registers (key text PRIMARY KEY, value jsonb, before jsonb)"
UPDATE = """
INSERT INTO registers AS old VALUES ($1, CASE WHEN $2::jsonb <> 'null' THEN 'null' ELSE $3::jsonb END, 'null')
ON CONFLICT (key) DO UPDATE SET before = old.value, value = CASE WHEN $2 <> old.value THEN old.value ELSE $3 END
RETURNING before
"""
"""Sets the value to $3, unless $2 is given and differs from it. It writes the row in either case."""

UNREACHABLE = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)


class Patroni:
    """The system. `--option replication=synchronous` turns on Patroni's synchronous_mode."""

    name = "patroni"
    backends = ("docker", "netns")
    logs = ("server.log", "etcd.log")
    info = SystemInfo(
        options={"replication": ("asynchronous", "synchronous")},
        survives=("kill", "partition", "pause"),
        failover_s=23,  # the longest ttl and a promotion, so that one schedule tests both versions
    )

    def __init__(self, version="", options=None):
        self.version = version or max(VERSIONS)
        if self.version not in VERSIONS:
            raise UsageError(f"this example has no Patroni {version}", f"choose one of {', '.join(VERSIONS)}")
        self._suite, self.ttl_s = VERSIONS[self.version]
        self._synchronous = (options or {}).get("replication") == "synchronous"
        self._etcd = find_system("etcd")()
        self._token = secrets.token_hex(8)
        self._ips = {}
        self.facets = {"register": lambda node, options: Register([node.ip, *self._ips.values()])}

    @property
    def _files(self):
        return ServerFiles.from_debian("patroni-dependencies", "15", suite="bookworm", packages=POSTGRES + PACKAGES)

    @property
    def _modules(self):
        patroni = ServerFiles.from_debian("patroni", self.version, suite=self._suite, packages=["patroni"])
        return [patroni.folder / MODULES, self._files.folder / MODULES]

    async def install(self):
        for folder in self._modules:
            compileall.compile_dir(folder, quiet=2)  # the nodes cannot write there
        return [self._files.folder, self._modules[0], *await self._etcd.install()]

    async def boot(self, nodes):
        self._ips = {node.name: node.ip for node in nodes}
        for node in nodes:
            settings = json.dumps(self._settings(node))
            await node.run(["sh", "-c", 'printf %s "$1" > "$2"', "sh", settings, f"{node.folder}/patroni.yml"])
            await self.start(node)
        for _ in range(240):
            await asyncio.sleep(0.5)
            if all([await self.ready(node) for node in nodes]) and await self._can_fail_over(nodes):
                client = Register(self._ips.values())
                await (await client.primary()).execute(CREATE)
                await client.close()
                return
        raise ClusterError("patroni does not serve", (await nodes[0].read("server.log", tail_bytes=1000)).decode())

    async def _can_fail_over(self, nodes):
        path = "/synchronous" if self._synchronous else "/replica"
        return len(nodes) == 1 or any([await says(node, path) for node in nodes])

    def _settings(self, node):
        cluster = {
            "ttl": self.ttl_s, "loop_wait": 1, "retry_timeout": 3,  # the defaults are 30, 10 and 10 s
            "synchronous_mode": self._synchronous,
            "postgresql": {"use_pg_rewind": True},
        }  # fmt: skip
        return {
            "scope": "test",
            "name": node.name,
            "etcd3": {"hosts": [f"{ip}:{self._etcd.port}" for ip in self._ips.values()]},
            "restapi": {"listen": f"{node.ip}:8008", "connect_address": f"{node.ip}:8008"},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": cluster, "initdb": ["no-locale", "no-sync"]},
            "postgresql": {
                "listen": f"{node.ip}:5432",
                "connect_address": f"{node.ip}:5432",
                "data_dir": f"{node.folder}/postgres",
                "bin_dir": str(self._files.find("usr/lib/postgresql/*/bin")),
                "authentication": {"superuser": {"username": "test"}, "replication": {"username": "replica"}},
                "pg_hba": ["host all all all trust", "host replication all all trust"],
                "parameters": {"unix_socket_directories": "", "dynamic_shared_memory_type": "mmap"},
                "basebackup": {"checkpoint": "fast"},
            },
        }

    async def start(self, node):
        env = {"LD_LIBRARY_PATH": self._files.library_path, "PYTHONPATH": ":".join(map(str, self._modules))}
        await node.start(["sh", "-c", START, "start", *self._etcd.command(node, self._ips, self._token)], env=env)

    async def ready(self, node):
        return await says(node, "/primary") or await says(node, "/replica")

    async def status(self, node):
        """Ask PostgreSQL, which answers while Patroni is stopped."""
        client = Register([node.ip])
        try:
            return (
                NodeStatus("leader", leader=node.name) if await client.is_primary(node.ip) else NodeStatus("follower")
            )
        except UNREACHABLE as error:
            raise OSError(str(error)) from error
        finally:
            await client.close()


async def says(node, path):
    """Return whether one of Patroni's health checks succeeds."""
    with suppress(OSError):
        async with asyncio.timeout(2):
            reader, writer = await asyncio.open_connection(node.ip, 8008)
            with closing(writer):
                writer.write(f"GET {path} HTTP/1.0\r\n\r\n".encode())
                answer = await reader.read()
        return answer.split()[1:2] == [b"200"]
    return False


class Register:
    """The facet. It uses the first node that says that it is a primary, as libpq's target_session_attrs does.

    Every operation commits a write, even a read. Patroni promises nothing about plain reads from an old primary.
    """

    def __init__(self, ips):
        self._connections = dict.fromkeys(ips)

    async def open(self):
        pass

    async def close(self):
        for connection in filter(None, self._connections.values()):
            connection.terminate()

    async def is_primary(self, ip):
        if self._connections[ip] is None or self._connections[ip].is_closed():
            self._connections[ip] = await asyncpg.connect(host=ip, user="test", database="postgres", ssl=False)
        return await self._connections[ip].fetchval("SELECT NOT pg_is_in_recovery()")

    async def primary(self):
        for ip in self._connections:
            with suppress(*UNREACHABLE):
                if await self.is_primary(ip):
                    return self._connections[ip]
        raise Definite("no node is a primary")

    async def _update(self, key, expected, value):
        connection = await self.primary()
        return json.loads(await connection.fetchval(UPDATE, key, expected, json.dumps(value)))

    async def read(self, key):
        return await self._update(key, "null", None)

    async def write(self, key, value):
        await self._update(key, None, value)

    async def cas(self, key, old, new):
        if (found := await self._update(key, json.dumps(old), new)) != old:
            raise Definite("the value differs", found)


@pytest.fixture
def stop_patroni(run_workload, cluster, tmp_path):
    """A function that adds elements to sets while the primary's Patroni is stopped for longer than its ttl."""
    faults = tmp_path / "faults.toml"
    pause_s = cluster.system.ttl_s + 7
    faults.write_text(f'[[fault]]\nkind = "pause"\nat = 2\nlasts = {pause_s}\nparams = {{ target = "leader" }}\n')
    return lambda **options: run_workload(
        "set", nemesis=str(faults), time_limit=pause_s + 3, concurrency=4, rate=10, options=options
    )


def test_wrong_asynchronous_mode_without_a_watchdog(stop_patroni):
    """Two primaries acknowledge writes, and those of the old one are lost."""
    with pytest.raises(AnomalyFound, match=r"stale read|lost element|element vanished|reads disagree"):
        stop_patroni(replication="asynchronous")


def test_right_synchronous_mode(stop_patroni):
    """There are two primaries here, too, but the old one cannot acknowledge a write."""
    history = stop_patroni(replication="synchronous").history
    answers = [op for op in history.non_client_events if (op.f, op.type) == ("status", "ok")]
    primaries = [node for node, _ in groupby(op.node for op in answers if op.value["role"] == "leader")]
    assert len(primaries) > 2, "no two nodes answered in turn that they are the primary"
