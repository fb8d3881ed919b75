"""What kingslayer must know of our key-value server: how to start it, when it is ready, and how clients use it."""

import asyncio
import json
from pathlib import Path

from kingslayer import ClusterError, Definite, Indefinite, SystemInfo

SERVER = Path(__file__).resolve().with_name("kv_server.py")


class Kv:
    """The system: kv_server.py on each node. The first node is the primary. `--option bug=cache` turns caches on."""

    name = "kv"
    backends = ("docker", "netns", "simulated")
    logs = ("server.log",)
    info = SystemInfo(options={"bug": ("cache",)})

    def __init__(self, version="", options=None):
        self.version = version or "1"
        self.facets = {"register": lambda node, options: KvRegister(node.ip)}
        self._flags = ["--cache"] if (options or {}).get("bug") == "cache" else []

    async def install(self):
        return [SERVER]

    async def boot(self, nodes):
        self._primary = nodes[0].ip
        await asyncio.gather(*map(self.start, nodes))
        for _ in range(200):
            if all([await self.ready(node) for node in nodes]):
                return
            await asyncio.sleep(0.05)
        raise ClusterError("kv: not every node serves", (await nodes[0].read("server.log", tail_bytes=1000)).decode())

    async def start(self, node):
        await node.start(["python3", str(SERVER), node.ip, self._primary, f"{node.folder}/log", *self._flags])

    async def ready(self, node):
        register = KvRegister(node.ip)
        try:
            async with asyncio.timeout(0.5):
                await register.open()
                return await register.read("ready") is None
        except (OSError, Indefinite):
            return False
        finally:
            await register.close()


class KvRegister:
    """The facet: each method sends one request, once. Any exception but Definite means "it may have happened"."""

    def __init__(self, ip):
        self._ip = ip
        self._writer = None

    async def open(self):
        self._reader, self._writer = await asyncio.open_connection(self._ip, 8080)

    async def close(self):
        if self._writer:
            self._writer.close()

    async def read(self, key):
        _, value = await self._ask("read", key)
        return value

    async def write(self, key, value):
        await self._ask("write", key, value)

    async def cas(self, key, old, new):
        done, value = await self._ask("cas", key, old, new)
        if not done:
            raise Definite("the value differs", observed=value)

    async def _ask(self, *request):
        self._writer.write(json.dumps(request).encode() + b"\n")
        reply = await self._reader.readline()
        if not reply:
            raise Indefinite("the server closed the connection")
        return json.loads(reply)
