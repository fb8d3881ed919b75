"""A user's System whose primitives have limits, lost answers, waits and errors. Its option `mistake` breaks them."""

import asyncio
import itertools
from collections import defaultdict
from dataclasses import replace

from kingslayer import Broken, Definite, Indefinite, Kept, Operation, Primitive, Role
from kingslayer.clusters.systems.memory.system import Memory

LIMIT = 100
SEATS = 25

window = Primitive("window", {"count": Operation("key", choices={"ttl_s": [3]})})
payments = Primitive(
    "payments",
    {
        "charge": Operation("key", "value", returns=int, idempotent=True),
        "charges": Operation("key", returns=list[int], role=Role.READ),
    },
)
pool = Primitive(
    "pool", {"take": Operation("key", returns=int, role=Role.TAKE), "give": Operation("key", "grant", role=Role.END)}
)
barrier = Primitive("barrier", {"arrive": Operation("key", waits=True)})


@window.step("A key gets exactly its limit in any window", initial=0, expires_within_s=1)
def limit(used, request):
    if request.f == "expire":
        return used - 1
    return used + request.ok if request.ok == (used < LIMIT) else None


@payments.step("A key is charged once, and each retry gets the first answer", initial=())
def once(charged, request):
    if request.f == "charges":
        return charged if tuple(request.result) == charged else None
    charged = charged or (request.arguments["value"],)
    return charged if request.result == charged[0] else None


@pool.step("A pool never lends more than its seats", initial=frozenset())
def seats(held, request):
    if request.f == "give":
        return held - {request.grant} if request.ok == (request.grant in held) else None
    if request.ok != (len(held) < SEATS):
        return None
    return held | {request.grant} if request.ok else held


@barrier.promise("Nobody passes alone")
def together(history):
    for requests in history.by_key().values():
        for one in requests.ok():
            others = [other for other in requests.possible() if not (one.precedes(other) or other.precedes(one))]
            others.remove(one)
            yield Kept(others[0], one) if others else Broken("it passed alone", one)


class HardCases(Memory):
    name = "hard"
    info = replace(
        Memory.info,
        options={"mistake": ()},
        extends=[window, payments, pool, barrier, "../../../examples/own/bucket.py"],
    )

    def __init__(self, version, options):
        super().__init__(version, options)
        self.mistake = options.get("mistake")
        self.facets = dict.fromkeys(
            ("window", "payments", "pool", "barrier", "limiter"), lambda node, _: Client(self, node)
        )
        self.lists = defaultdict(list)
        self.values = {}
        self.numbers = itertools.count(1)
        self.has_restarted = False

    async def start(self, node):
        self.has_restarted = bool(self.lists)
        if self.mistake == "restores a page":
            for entries in self.lists.values():
                del entries[20:]
        await super().start(node)


class WithoutErrors(HardCases):
    info = replace(HardCases.info, no_errors=True)


class Client:
    def __init__(self, server, node):
        self._server = server
        self._node = node

    async def open(self): ...

    async def close(self): ...

    async def _arrival_s(self):
        await asyncio.sleep(0.002)
        if not self._node.running:
            raise Indefinite("no answer")
        return asyncio.get_running_loop().time()

    async def count(self, key, ttl_s):
        now_s = await self._arrival_s()
        hits = self._server.lists[key]
        hits[:] = [at_s for at_s in hits if at_s > now_s - ttl_s]
        if len(hits) >= LIMIT and self._server.mistake != "no limit":
            raise Definite("too many", None)
        hits.append(now_s)

    async def hit(self, key):
        await asyncio.sleep(next(self._server.numbers) * 7 % 11 / 100)
        now_s = await self._arrival_s()
        tokens, at_s = self._server.values.get(key, (3, now_s))
        tokens = min(3, tokens + (now_s - at_s) * (10 if self._server.mistake == "refills fast" else 5))
        if tokens < 1:
            raise Definite("empty", None)
        self._server.values[key] = tokens - 1, now_s

    async def charge(self, key, value):
        await self._arrival_s()
        server = self._server
        if key not in server.values:
            server.lists[key].append(value)
            fails = next(server.numbers) % 5 == 0
            if not (fails and server.mistake == "two commits"):
                server.values[key] = value
            if fails:
                raise Indefinite("the database has gone away")
        return server.values[key]

    async def charges(self, key):
        await self._arrival_s()
        return [*self._server.lists[key]]

    async def take(self, key):
        await self._arrival_s()
        held = self._server.lists[key]
        lends_too_many = self._server.mistake == "one more"
        if lends_too_many and next(self._server.numbers) % 7 == 0:  # such an error must not end the filling of a key
            raise Definite("status 503")
        if len(held) >= SEATS + lends_too_many:
            raise Definite("full", None)
        held.append(next(self._server.numbers))
        return held[-1]

    async def give(self, key, grant):
        await self._arrival_s()
        error = {"dead": Indefinite, "unavailable": Definite}.get(self._server.mistake)
        if error and self._server.has_restarted:
            raise error("the statement is not prepared")
        if grant not in self._server.lists[key]:
            raise Definite("unknown", None)
        self._server.lists[key].remove(grant)

    async def arrive(self, key):
        await self._arrival_s()
        waiting = self._server.values
        if key in waiting:
            waiting.pop(key).set()
            return
        waiting[key] = met = asyncio.Event()
        try:
            await asyncio.wait_for(met.wait(), None if self._server.mistake == "never gives up" else 0.3)
        except TimeoutError:
            if not (met.is_set() or self._server.mistake == "lets pass"):
                raise Definite("alone", None) from None
        finally:
            if not met.is_set():
                del waiting[key]
