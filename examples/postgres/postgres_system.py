"""PostgreSQL on one node, to see what each of its isolation levels allows. The client library is asyncpg."""

import asyncio
import json

import asyncpg

from kingslayer import ClusterError, Definite, ServerFiles, SystemInfo

PACKAGES = [
    "postgresql-15", "libaudit1", "libcap-ng0", "libcap2", "libcom-err2", "libffi8", "libgcc-s1", "libgcrypt20",
    "libgmp10", "libgnutls30", "libgpg-error0", "libgssapi-krb5-2", "libhogweed6", "libicu72", "libidn2-0",
    "libk5crypto3", "libkeyutils1", "libkrb5-3", "libkrb5support0", "libldap-2.5-0", "liblz4-1", "liblzma5",
    "libnettle8", "libnss-wrapper", "libp11-kit0", "libpam0g", "libpcre2-8-0", "libpq5", "libsasl2-2", "libselinux1",
    "libssl3", "libstdc++6", "libsystemd0", "libtasn1-6", "libunistring2", "libxml2", "libzstd1", "zlib1g",
]  # fmt: skip
"""They are unpacked into the user's cache, and not installed."""

START = """
cd "$1"
# initdb wants to know the name of its user, who has none on a node.
echo "test:x:$(id -u):$(id -g)::/:/bin/sh" > passwd
export NSS_WRAPPER_PASSWD=passwd NSS_WRAPPER_GROUP=/dev/null
test -e data || {
  LD_PRELOAD=libnss_wrapper.so "$2/initdb" --username=test --no-locale --encoding=UTF8 --auth=trust new &&
  echo 'host all all all trust' >> new/pg_hba.conf && mv new data || exit
}
# With mmap, a server that is killed leaves nothing in /dev/shm.
exec "$2/postgres" -D data -c dynamic_shared_memory_type=mmap \
  -c listen_addresses='*' -c unix_socket_directories= -c deadlock_timeout=10ms
"""

CREATE = "CREATE TABLE IF NOT EXISTS pairs (key text PRIMARY KEY, value jsonb NOT NULL)"
READ = "SELECT value FROM pairs WHERE key = $1"
WRITE = "INSERT INTO pairs VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
APPEND = "INSERT INTO pairs VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = pairs.value || excluded.value"


class Postgres:
    """The system. `--option isolation=LEVEL` chooses the level of all transactions."""

    name = "postgres"
    backends = ("docker", "netns")
    logs = ("server.log",)
    info = SystemInfo(options={"isolation": ("serializable", "repeatable_read", "read_committed")})

    def __init__(self, version="", options=None):
        self.version = version or "15"
        self.facets = {"transactions": lambda node, options: Transactions(node.ip, options.get("isolation"))}

    async def install(self):
        return [self._files.folder]

    @property
    def _files(self):
        return ServerFiles.from_debian("postgresql", self.version, suite="bookworm", packages=PACKAGES)

    async def boot(self, nodes):
        if len(nodes) != 1:
            raise ClusterError("postgres: this example has one node", "give --nodes 1, or --cluster=1 in pytest")
        await self.start(nodes[0])
        for _ in range(200):
            if await self.ready(nodes[0]):
                return
            await asyncio.sleep(0.05)
        raise ClusterError("postgres does not serve", (await nodes[0].read("server.log", tail_bytes=1000)).decode())

    async def start(self, node):
        programs = str(self._files.find("usr/lib/postgresql/*/bin"))
        paths = f"LD_LIBRARY_PATH={self._files.library_path}"
        await node.start(["env", paths, "sh", "-c", START, "start", node.folder, programs])

    async def ready(self, node):
        client = Transactions(node.ip)
        try:
            await client.open()
            await client.create()
            return True
        except (OSError, asyncpg.PostgresError):
            return False
        finally:
            await client.close()


class Transactions:
    """The facet: each transaction is one of the database."""

    def __init__(self, ip, isolation=None):
        self._ip = ip
        self._isolation = isolation or "serializable"
        self._connection = None

    async def open(self):
        self._connection = await asyncpg.connect(host=self._ip, user="test", database="postgres", timeout=1)

    async def close(self):
        if self._connection:
            self._connection.terminate()

    async def create(self):
        await self._connection.execute(CREATE)

    async def transact(self, parts):
        transaction = self._connection.transaction(isolation=self._isolation)
        try:
            await transaction.start()
            answers = [await self._do(*part) for part in parts]
        except asyncpg.TransactionRollbackError as error:
            await transaction.rollback()
            raise Definite(str(error)) from error
        except (asyncpg.PostgresError, asyncpg.InterfaceError, OSError) as error:
            raise Definite(f"never committed: {error}") from error
        try:
            await transaction.commit()
        except asyncpg.TransactionRollbackError as error:  # after any other error, it may be committed
            raise Definite(str(error)) from error
        return answers

    async def _do(self, f, key, value):
        if f == "r":
            found = await self._connection.fetchval(READ, key)
            return [f, key, None if found is None else json.loads(found)]
        command, written = (APPEND, [value]) if f == "append" else (WRITE, value)
        await self._connection.execute(command, key, json.dumps(written))
        return [f, key, value]
