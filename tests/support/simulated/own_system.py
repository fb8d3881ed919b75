"""A user's System with primitives of its own, and a user's workload, in virtual time."""

import asyncio
import itertools
from dataclasses import replace

from kingslayer import Broken, Call, Definite, Indefinite, Kept, Operation, Primitive, Verdict, checker_for
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.generator import calls, limit, mix


class Semaphores(Memory):
    """The server of examples/own/semaphore, with its bugs."""

    name = "semaphores"
    info = replace(Memory.info, options={"mistake": ()}, extends="../../../examples/own/semaphore/checks.py")

    def __init__(self, version, options):
        super().__init__(version, options)
        self.mistake = options.get("mistake")
        self.facets = {"semaphore": lambda node, _: Client(self, node)}
        self.expiries = {}
        self.starts = 0
        self.numbers = itertools.count()

    async def start(self, node):
        self.starts += 1
        if self.mistake == "forgets":
            self.expiries.clear()
        await super().start(node)


class Forgetful(Semaphores):
    """Its design allows a restart to lose permits."""

    info = replace(Semaphores.info, without=["semaphore.permits under restart"])


class Client:
    def __init__(self, server, node):
        self._server = server
        self._node = node

    async def open(self):
        self._starts = self._server.starts

    async def close(self): ...

    async def acquire(self, key, ttl_s):
        if len(await self._held(key)) >= (3 if self._server.mistake == "three" else 2):
            raise Definite("full", None)
        grant = str(next(self._server.numbers))
        if self._server.mistake == "two-steps":  # the expiry is set by a second request, which a fault may lose
            self._keep(key, grant, 1e6)
            await asyncio.sleep(0.2)
            await self._held(key)
        return self._keep(key, grant, ttl_s)

    async def extend(self, key, grant, ttl_s):
        return grant in await self._held(key) and self._keep(key, grant, ttl_s)

    async def release(self, key, grant):
        return await self.extend(key, grant, 60 if self._server.mistake == "keeps" else 0)

    async def _held(self, key):
        await asyncio.sleep(0.002)
        if not self._node.running or self._starts != self._server.starts:  # a restart breaks connections
            raise Indefinite("no answer")
        now_s = asyncio.get_running_loop().time()
        return [grant for grant, expiry_s in self._server.expiries.setdefault(key, {}).items() if expiry_s > now_s]

    def _keep(self, key, grant, ttl_s):
        if ttl_s and self._server.mistake == "eternal":
            ttl_s = 1e6
        self._server.expiries[key][grant] = asyncio.get_running_loop().time() + ttl_s
        return grant


def distinct_results(base, f):
    """Return an extension whose promise is that an operation never returns the same twice on a key."""
    primitive = Primitive(f"my_{base}", extends=base)

    @primitive.promise("Grants differ")
    def distinct(history):
        for requests in history.ok(f).by_key().values():
            for first, second in itertools.pairwise(requests):
                yield Broken("equal", first, second) if first.result == second.result else Kept(first, second)

    return primitive


cells = Primitive("my_register", {"reset": Operation("key", choices={"to": [-1, -2]})}, extends="register")


@cells.step("A read returns the last value", initial=())
def latest(value, request):
    if request.f == "read":
        return value if (request.result or ()) == value else None
    return [*request.arguments.values()][-1] if request.ok else value


class Extended(Memory):
    """Extends each primitive that allows it."""

    GRANTS = (("lock", "try_acquire"), ("election", "campaign"), ("tasks", "claim"))
    info = replace(Memory.info, extends=[cells, *itertools.starmap(distinct_results, GRANTS)])

    def __init__(self, version, options):
        super().__init__(version, options)
        own = {f"my_{base}": self.facets[base] for base, _ in self.GRANTS}
        self.facets = {**self.facets, **own, "my_register": self._resettable}

    def _resettable(self, node, options):
        register = self.facets["register"](node, options)
        vars(register)["reset"] = getattr(register, "write")  # noqa: B009 - a Facet has no such method
        return register


class SettingsClient:
    def __init__(self, register):
        self._register = register
        self.open = register.open
        self.close = register.close

    async def invoke(self, call):
        if call.f == "read":
            return await self._register.read(call.key)
        await self._register.write(call.key, call.value)
        return call.value


class Settings:
    """A whole workload."""

    name = "settings"
    facets = ("register",)
    client = SettingsClient

    def __init__(self, options):
        self.options = {}
        self._values = itertools.count(1)

    def generator(self):
        return mix(calls(lambda _: Call("read", "s")), calls(lambda _: Call("write", "s", next(self._values))))

    def final(self):
        return limit(10, self.generator())

    def checkers(self):
        return [checker_for("cas-register")]


class Crashing(Settings):
    """Its generator raises."""

    def generator(self):
        return calls(lambda _: Call("read", 1 / 0))


class Agreeable:
    """Any answer will do."""

    name = "agreeable"

    def check(self, history):
        return Verdict(status="valid")


class Idle(Settings):
    """Its checker counts nothing."""

    name = "idle"

    def checkers(self):
        return [Agreeable()]


class WithWorkloads(Memory):
    """Names whole workloads."""

    info = replace(Memory.info, extends=["own_system:Settings", "own_system:Idle"])

    def __init__(self, version, options):
        super().__init__(version, options)
        self.facets = {"register": self.facets["register"]}


class Stale(WithWorkloads):
    info = replace(WithWorkloads.info, without=["settings.linearizable"])


class WithCrashing(WithWorkloads):
    info = replace(Memory.info, extends="own_system:Crashing")
