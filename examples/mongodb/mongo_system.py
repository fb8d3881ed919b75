"""MongoDB as a replica set: a system in which only the leader serves. The client library is pymongo."""

import asyncio
from contextlib import suppress
from functools import cache

from pymongo import AsyncMongoClient, WriteConcern
from pymongo.errors import DuplicateKeyError, NotPrimaryError, PyMongoError, ServerSelectionTimeoutError
from pymongo.read_concern import ReadConcern

from kingslayer import ClusterError, Definite, NodeStatus, NotLeader, ServerFiles, SystemInfo

PORT = 27017
BOOT_S = 120
ROLES = {1: "leader", 2: "follower"}
NOT_WRITABLE_PRIMARY = 10107
"""A node refuses a write with this code before it does anything. After other codes of a step-down, nobody knows."""

SETTINGS = {"electionTimeoutMillis": 1000, "heartbeatIntervalMillis": 250, "catchUpTimeoutMillis": 1000}
"""By default an election begins after 10 s, when most faults are over."""


def connect(ip):
    """Return a client that talks to this node alone, and sends nothing twice."""
    timeouts = {"serverSelectionTimeoutMS": 500, "connectTimeoutMS": 2000, "socketTimeoutMS": 3000}
    return AsyncMongoClient(ip, PORT, directConnection=True, retryWrites=False, retryReads=False, **timeouts)


def request(call):
    """Let a request end by pymongo's own timeouts: after cancelled requests, a shared client can hang for ever."""
    task = asyncio.create_task(call)
    task.add_done_callback(lambda _: task.cancelled() or task.exception())  # or asyncio logs each late error
    return asyncio.shield(task)


class Mongo:
    """The system. `--option writes=1` and `--option reads=local` weaken the write concern and the read concern."""

    name = "mongodb"
    backends = ("docker", "netns")
    logs = ("server.log",)
    info = SystemInfo(options={"writes": ("majority", "1"), "reads": ("linearizable", "local")})

    def __init__(self, version="", options=None):
        self.version = version or "8.3.7"
        # One client per node: a client is costly, and leaks a socket if it is closed while it connects.
        self._connect = cache(connect)
        self.facets = {"register": lambda node, options: MongoRegister(self._connect(node.ip), options)}

    async def install(self):
        return [self._files.folder]

    @property
    def _files(self):
        return ServerFiles.from_conda("mongodb", self.version)

    async def boot(self, nodes):
        await asyncio.gather(*map(self.start, nodes))
        await self._wait(nodes, lambda node: self._ask(node, "ping"))
        members = [{"_id": number, "host": f"{node.ip}:{PORT}"} for number, node in enumerate(nodes)]
        await self._ask(nodes[0], "replSetInitiate", {"_id": "test", "members": members, "settings": SETTINGS})
        await self._wait(nodes, self.ready)

    async def start(self, node):
        mongod = str(self._files.find("bin/mongod"))
        flags = ["--replSet=test", f"--bind_ip={node.ip}", "--nounixsocket", "--wiredTigerCacheSizeGB=0.25"]
        await node.start([mongod, f"--dbpath={node.folder}", "--oplogSize=64", "--quiet", *flags])

    async def ready(self, node):
        """A follower is ready when it can name the leader."""
        status = await self.status(node)
        return status.role in ROLES.values() and status.leader is not None

    async def status(self, node):
        said = await self._ask(node, "replSetGetStatus")
        leader = next((member["name"] for member in said["members"] if member["state"] == 1), None)
        return NodeStatus(role=ROLES.get(said["myState"], "learner"), term=said["term"], leader=leader)

    async def _ask(self, node, *command):
        try:
            return await request(self._connect(node.ip).admin.command(*command))
        except PyMongoError as error:
            raise ConnectionError(str(error)) from error

    async def _wait(self, nodes, reached):
        try:
            async with asyncio.timeout(BOOT_S):
                for node in nodes:
                    while True:
                        with suppress(ConnectionError):
                            if await reached(node):
                                break
                        await asyncio.sleep(0.2)
        except TimeoutError:
            log = await node.read("server.log", tail_bytes=1000)
            raise ClusterError(f"mongodb: {node.name} does not serve", log.decode(errors="replace")) from None


class MongoRegister:
    """The facet: one document for each key."""

    def __init__(self, client, options):
        self._client = client
        self._registers = client.test.get_collection(
            "registers",
            write_concern=WriteConcern(w=1 if options.get("writes") == "1" else "majority"),
            read_concern=ReadConcern(options.get("reads", "linearizable")),
        )

    async def open(self):
        """The pool connects when a request needs it."""

    async def close(self):
        """Other facets of the node go on with the client."""

    async def read(self, key):
        try:
            found = await request(self._registers.find_one({"_id": key}))
        except NotPrimaryError as error:
            raise NotLeader(leader=await self._leader()) from error
        except PyMongoError as error:  # a read changes nothing
            raise Definite(str(error)) from error
        return None if found is None else found["value"]

    async def write(self, key, value):
        await self._update({"_id": key}, value, upsert=True)

    async def cas(self, key, old, new):
        done = await self._update({"_id": key, "value": {"$eq": old}}, new, upsert=old is None)
        if not done.matched_count and done.upserted_id is None:
            raise Definite("the value differs")

    async def _update(self, which, value, upsert):
        try:
            return await request(self._registers.update_one(which, {"$set": {"value": value}}, upsert=upsert))
        except (DuplicateKeyError, ServerSelectionTimeoutError) as error:  # the key exists; nothing was sent
            raise Definite(type(error).__name__) from error
        except PyMongoError as error:
            if isinstance(error, NotPrimaryError) and error.details.get("code") == NOT_WRITABLE_PRIMARY:
                raise NotLeader(leader=await self._leader()) from error
            raise ConnectionError(str(error)) from error  # like any exception but Definite: it may have happened

    async def _leader(self):
        """Return the address of the node that this one takes for the leader, if it tells."""
        with suppress(PyMongoError):
            return (await request(self._client.admin.command("hello"))).get("primary")
        return None
