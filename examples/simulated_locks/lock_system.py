"""How kingslayer starts lock_server.py and talks to it. `--option bug=no-fsync` switches a bug on."""

import asyncio
import json
from pathlib import Path

from kingslayer import ClusterError, Definite, Grant, SystemInfo, UsageError

SERVER = Path(__file__).resolve().with_name("lock_server.py")


class LockService:
    """The system."""

    name = "locks"
    version = "1"
    logs = ("server.log",)
    backends = ("simulated", "netns", "docker")
    info = SystemInfo(options={"bug": ("no-fsync",)})

    def __init__(self, version="", options=None):
        self.facets = {"lock": lambda node, options: LockClient(node.ip)}
        self._bug = (options or {}).get("bug", "")

    async def install(self):
        return [SERVER]

    async def boot(self, nodes):
        if len(nodes) > 1:
            raise UsageError("the lock service has only one node", "add --nodes 1, or nodes=1 in pytest")
        await self.start(nodes[0])
        for _ in range(100):
            if await self.ready(nodes[0]):
                return
            await asyncio.sleep(0.05)
        raise ClusterError("the lock server does not serve", (await nodes[0].read("server.log"))[-300:].decode())

    async def start(self, node):
        await node.start(["python3", str(SERVER), node.ip, f"{node.folder}/log", self._bug])

    async def ready(self, node):
        try:
            return not await asyncio.wait_for(LockClient(node.ip).is_held(Grant("", 0, 0)), 0.5)
        except (OSError, EOFError):
            return False


class LockClient:
    """The facet. Any exception but Definite means "it may have happened"."""

    def __init__(self, ip):
        self._ip = ip

    async def open(self): ...

    async def close(self): ...

    async def acquire(self, key, ttl_s):
        while not (token := await self._ask("take", key, 0, ttl_s)):
            await asyncio.sleep(0.05)
        return Grant(key, token, token)

    async def try_acquire(self, key, ttl_s):
        if not (token := await self._ask("take", key, 0, ttl_s)):
            raise Definite("somebody else holds it")
        return Grant(key, token, token)

    async def extend(self, grant, ttl_s):
        return bool(await self._ask("set", grant.key, grant.token, ttl_s))

    async def release(self, grant):
        return await self.extend(grant, 0)

    async def is_held(self, grant):
        return bool(await self._ask("is_held", grant.key, grant.token, 0))

    async def _ask(self, *request):
        reader, writer = await asyncio.open_connection(self._ip, 8080)
        try:
            writer.write(json.dumps(request).encode() + b"\n")
            return int(await reader.readuntil())
        finally:
            writer.close()
