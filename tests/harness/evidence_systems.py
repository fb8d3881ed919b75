"""Systems in memory that forget, are slow, or hide something from the verdict."""

import asyncio
from dataclasses import replace

from kingslayer import ClusterError, Definite, Features, NodeDigest
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.clusters.systems.memory.machine import MemoryMachine
from kingslayer.clusters.systems.memory.system import Memory


def now_s():
    return asyncio.get_running_loop().time()


class _Proxy:
    def __init__(self, system, facet):
        self._system, self._facet = system, facet

    def __getattr__(self, name):
        method = getattr(self._facet, name)
        if name in ("open", "close", "watch") or not callable(method):
            return method

        async def call(*args):
            return await self._system.call(name, method, *args)

        return call


class Intercepted(Memory):
    """Each call of a client goes through `call`."""

    restarted_s = None

    def _facet(self, *args):
        return _Proxy(self, super()._facet(*args))

    async def boot(self, nodes):
        await super().boot(nodes)
        self.booted_s, self.restarted_s = now_s(), None

    async def start(self, node):
        await super().start(node)
        self.restarted_s = now_s()

    def has_restarted_within(self, seconds):
        return self.restarted_s is not None and now_s() < self.restarted_s + seconds


class Forgetful(Memory):
    """It stores nothing."""

    async def start(self, node):
        self._replicas.install(MemoryMachine(self._random))
        await super().start(node)


class ForgetfulByDesign(Forgetful):
    info = replace(Memory.info, without=["durability.crash under restart"])


class LateAndForgetful(Intercepted, Forgetful):
    """It also serves nobody for 3 s after its boot."""

    async def call(self, name, method, *args):
        if now_s() < self.booted_s + 3:
            raise Definite("starting")
        return await method(*args)


class LateCas(Intercepted):
    """It is correct, but no cas succeeds in its first 15 s."""

    async def call(self, name, method, *args):
        if name == "cas" and now_s() < self.booted_s + 15:
            raise Definite("contention")
        return await method(*args)


class SlowerThanTimeout(Intercepted):
    """It is correct. After a restart, each request takes 1.5 s."""

    async def call(self, name, method, *args):
        await asyncio.sleep(0 if self.restarted_s is None else 1.5)
        return await method(*args)


class SlowRestart(Intercepted):
    """It is correct, and needs 9 s after each restart."""

    async def call(self, name, method, *args):
        if self.has_restarted_within(9):
            raise Definite("starting")
        return await method(*args)


class SlowAfterRestart(Intercepted):
    """It is correct. After a restart it handles one request at a time, also those whose clients have given up."""

    free_s = 0.0

    async def call(self, name, method, *args):
        if self.restarted_s is not None:
            self.free_s = min(max(self.free_s, now_s()) + 1.5, now_s() + 5)
            await asyncio.sleep(self.free_s - now_s())
        return await method(*args)


class HangsAfterRestart(Intercepted):
    async def call(self, name, method, *args):
        await asyncio.sleep(0 if self.restarted_s is None else 3600)
        return await method(*args)


class HangsUntilNextRestart(HangsAfterRestart):
    async def start(self, node):
        was_hanging = self.restarted_s is not None
        await super().start(node)
        self.restarted_s = None if was_hanging else self.restarted_s


class HangsInChange(HangsAfterRestart):
    """The removal of a member hangs the whole cluster."""

    hangs = True

    async def remove(self, node):
        self.restarted_s = now_s() if self.hangs else None
        raise ClusterError("no answer")

    add = remove

    async def members(self, node):
        return frozenset(("n1", "n2", "n3"))


class RefusesChange(HangsInChange):
    hangs = False


class CapsLocks(Intercepted):
    """It shortens every time to live to 3 s without saying so."""

    async def call(self, name, method, *args):
        if name != "try_acquire" or args[1] <= 3:
            return await method(*args)
        grant = await method(args[0], 3)
        return type(grant)(grant.key, grant.id, grant.token)


class DeclaresCap(CapsLocks):
    info = replace(Memory.info, features={"lock": Features(ttl_max_s=3)})


class StaleAfterRestart(Intercepted):
    """It loses nothing, but its observers see nothing for 2 s after a restart."""

    async def call(self, name, method, *args):
        if name in ("leader", "read") and self.has_restarted_within(2):
            return None
        return await method(*args)


class WaitsOutLeases(Intercepted):
    """It is correct: after a restart it grants nothing for as long as the longest lease that it has granted."""

    longest_s = 0.0

    async def call(self, name, method, *args):
        if "acquire" in name:
            if self.has_restarted_within(self.longest_s):
                raise Definite("old leases may be valid")
            self.longest_s = max(self.longest_s, args[1])
        return await method(*args)


class Apart(Memory):
    async def digest(self, node, at):
        return NodeDigest(at=int(node.name[1:]), digest=node.name)


class Chatty(Memory):
    async def boot(self, nodes):
        await super().boot(nodes)
        nodes[0].log("WARNING: DATA RACE")
        nodes[0].log(("debug: " + "x" * 1016 + "\n") * 9216)


class Crashes(Coordinator):
    """n2 logs a line and dies after 2 s."""

    line, code = "panic: index out of range", 2

    async def boot(self, nodes):
        await super().boot(nodes)
        self.crash = asyncio.create_task(self.crashes(nodes[1]))

    async def crashes(self, node):
        await asyncio.sleep(2)
        node.log(self.line)
        node.ended(self.code)
        await asyncio.sleep(0.2)
        await self.start(node)


class CrashesAfterBanner(Crashes):
    line, code = "flags: -XX:+HeapDumpOnOutOfMemoryError -XX:OnOutOfMemoryError=kill", -11


class RunsOutOfMemory(Crashes):
    line, code = "java.lang.OutOfMemoryError: Java heap space", 3


class CrashLoop(Coordinator):
    async def start(self, node):
        await super().start(node)
        if node.starts > 1:
            await asyncio.sleep(0.001)
            node.log(f"panic: log {node.starts} not found")
            node.ended(2)


class ForgetsShortLocks(Intercepted, Forgetful):
    """It stores nothing, and refuses a time to live above 10 s."""

    async def call(self, name, method, *args):
        if name == "try_acquire" and args[1] > 10:
            raise Definite("too long")
        return await method(*args)


class ForgetsAndLimits(Intercepted, Forgetful):
    """It stores nothing, and refuses a client's second kept hold."""

    async def call(self, name, method, *args):
        if name == "try_acquire" and args[0].startswith("kept"):
            if vars(self).get("last") is method.__self__:
                raise Definite("quota exceeded")
            self.last = method.__self__
        return await method(*args)
