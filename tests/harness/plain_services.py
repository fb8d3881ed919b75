"""Small lock services and queues in memory, as people build them. `Plain` takes its features from its options."""

import asyncio
import itertools
import math
from dataclasses import dataclass, replace
from functools import partial
from types import SimpleNamespace

from kingslayer import Definite, Features, Indefinite
from kingslayer.api.facets import Claim, Grant, Leadership, Lease, Task, TaskStatus
from kingslayer.clusters.systems.memory.facet import MemoryFacet
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.primitives.catalog import functions_of
from tests.harness.evidence_systems import now_s

RICH = ["status", "results", "fail", "heartbeat", "timeouts", "owner_check", "server_ids"]
FORMS = {
    "bare tasks": ("tasks", Features(has=[])),
    "visibility timeout": ("tasks", Features(has=["timeouts", "fail", "heartbeat"])),
    "tokens": ("tasks", Features(has=RICH)),
    "epochs": ("tasks", Features(has=["fail", "timeouts", "owner_check", "epochs", "priorities", "retries"])),
    "at most once": ("tasks", Features(has=["fail"], ttl_s=1, delivery="at-most-once")),
    "claims for ever": ("tasks", Features(has=["status"], ends="never")),
    "claims by connection": ("tasks", Features(has=["owner_check"], ends="connection", redelivery_s=1)),
    "long claims": ("tasks", Features(has=["heartbeat"], ttl_s=20)),
    "bare lock": ("lock", Features(has=[])),
    "fixed lock": ("lock", Features(has=["try_acquire", "extend"], ttl_s=2)),
    "long lock": ("lock", Features(has=["try_acquire"], ttl_s=60)),
    "lock for ever": ("lock", Features(has=["try_acquire", "is_held"], ends="never")),
    "lock by connection": ("lock", Features(has=["try_acquire", "owner_check"], ends="connection")),
    "lock by both": ("lock", Features(has=["try_acquire", "extend"], ends=["ttl", "connection"])),
    "lazy lock": ("lock", Features(without=["final_expiry"])),
    "bare election": ("election", Features(has=[])),
    "election without terms": ("election", Features(has=["renew", "resign", "leader"])),
    "election by connection": ("election", Features(has=["resign", "leader"], ends="connection")),
    "bare leases": ("leases", Features(has=[])),
    "bare queue": ("queue", Features(has=[])),
    "slow queue": ("queue", Features(ttl_s=8)),
    "queue by connection": ("queue", Features(ends="connection")),
}


@dataclass
class Row:
    """A task, a lock, a leadership or a lease."""

    task: Task | None = None
    token: int = 0
    until_s: float = 0.0
    ttl_s: float = 0.0
    client: object = None
    name: str = ""
    result: object = None
    is_done: bool = False
    failures: int = 0


class Service:
    """The state behind all nodes. Each method takes the calling client first."""

    def __init__(self, features, bug, random):
        self.features, self.bug, self.random = features, bug, random
        self.rows, self.numbers = {}, itertools.count(1)

    def errs(self, bug, share=1.0):
        return self.bug == bug and self.random.random() < share

    def is_free(self, row):
        return row.until_s <= now_s() or self.errs("grants twice", 0.03)

    def hold(self, client, row, ttl_s):
        row.ttl_s = (self.features.ttl_s or ttl_s) if self.features.expires else math.inf
        row.token, row.until_s, row.client = next(self.numbers), now_s() + row.ttl_s, client
        return row.token

    def disconnect(self, client):
        for row in self.rows.values() if self.features.needs_connection and not self.errs("leaks", 0.9) else ():
            if row.client is client:
                row.until_s = 0

    def submit(self, client, task):
        name = next(self.numbers) if "server_ids" in self.features else task.id
        if not self.errs("drops", 0.3):
            self.rows[name] = Row(task)
        if self.errs("buries", 0.1):
            self.rows[name].failures = task.retries_max + 1
        return name

    def claim(self, client, worker, capabilities, task):
        is_once = self.features.is_at_most_once and not self.errs("redelivers")
        rows = [(name, row) for name, row in self.rows.items() if not (row.is_done or (is_once and row.until_s))]
        for name, row in sorted(rows, key=lambda pair: 0 if self.errs("no priorities") else -pair[1].task.priority):
            if self.is_free(row) and row.failures <= row.task.retries_max:
                token = self.hold(client, row, row.task.timeout_s)
                if self.errs("never expires", 0.4):
                    row.until_s = math.inf
                return Claim(str(name), worker, token, id=name, token=token)
        raise Definite("no task", None)

    def claimed(self, claim, bug):
        row = self.rows.get(claim.id)
        is_stale = row is None or row.is_done or ("owner_check" in self.features and row.token != claim.token)
        if is_stale and not self.errs(bug):
            raise Definite("stale", None)
        return row

    def complete(self, client, claim, result):
        row = self.claimed(claim, "stale complete")
        row.is_done, row.result = True, result

    def fail(self, client, claim, error):
        row = self.claimed(claim, "reopens")
        row.until_s, row.is_done, row.failures = 0, False, row.failures + 1

    def heartbeat(self, client, claim):
        row = self.claimed(claim, "stale heartbeat")
        if not self.errs("no renewal"):
            row.until_s = now_s() + row.ttl_s

    def status(self, client, task):
        row = self.rows.get(task)
        if row and not row.is_done and row.failures > row.task.retries_max:
            return TaskStatus("failed")
        state = row and ("completed" if row.is_done else "claimed" if row.until_s > now_s() else "submitted")
        return row and TaskStatus(state, result=row.result)

    def enqueue(self, client, value):
        self.submit(client, Task(value))

    def dequeue(self, client):
        try:
            client.claim = self.claim(client, "", [], None)
        except Definite:
            return None
        if "acknowledge" not in self.features and not self.errs("redelivers", 0.1):
            self.acknowledge(client)
        return client.claim.id

    def acknowledge(self, client):
        self.rows.pop(client.claim.id, None)

    def acquire(self, client, key, ttl_s):
        if not self.is_free(row := self.rows.setdefault(key, Row())):
            raise Definite("held")
        return Grant(key, self.hold(client, row, ttl_s))

    try_acquire = acquire

    def is_held(self, client, grant, *, even_expired=False):
        row = self.rows.get(grant.key, Row())
        return row.token == grant.id and row.until_s > (0 if even_expired else now_s())

    def extend(self, client, grant, ttl_s=None):
        is_held = self.is_held(client, grant, even_expired="final_expiry" not in self.features)
        if is_held and not self.errs("no renewal"):
            self.rows[grant.key].until_s = now_s() + self.rows[grant.key].ttl_s
        return is_held

    def release(self, client, grant):
        if self.errs("frees nothing") and self.is_held(client, grant):
            self.rows[grant.key].token = 0
            return True
        if is_held := self.is_held(client, grant) or self.errs("stale release"):
            self.rows[grant.key].until_s = 0
        return is_held

    def campaign(self, client, election, candidate, ttl_s):
        client.grant = self.acquire(client, election, ttl_s)
        self.rows[election].name = candidate
        return Leadership(candidate)

    def renew(self, client, election, leadership):
        return self.extend(client, client.grant)

    def resign(self, client, election, leadership):
        return self.release(client, client.grant)

    def leader(self, client, election):
        row = self.rows.get(election, Row())
        return Leadership(row.name) if row.until_s > now_s() else None

    def grant(self, client, ttl_s):
        grant = self.acquire(client, next(self.numbers), ttl_s)
        return Lease([grant.key, grant.id], ttl_s)

    def keep_alive(self, client, lease):
        return self.extend(client, Grant(*lease))


class Plain(Memory):
    """Its clients have only the methods that its features name. Messages are delayed, and faults lose answers."""

    info = replace(Memory.info, options={"form": tuple(FORMS), "mistake": ()})

    def __init__(self, version, options):
        super().__init__(version, options)
        self.kind, features = FORMS[options["form"]]
        self.info = replace(self.info, features={self.kind: features})
        self.service = Service(features, options.get("mistake"), self._random)
        self.facets = {self.kind: self.client}

    async def start(self, node):
        for row in self.service.rows.values():
            if row.client and row.client.node == node.name:
                self.service.disconnect(row.client)
        if self.service.errs("forgets"):
            self.service.rows.clear()
        await super().start(node)

    def client(self, node, options):
        link, state = MemoryFacet(self._replicas, self._replica(node)), SimpleNamespace(node=node.name)

        async def call(method, *args):
            await asyncio.sleep(self._random.expovariate(200))
            result = await link._do(getattr(self.service, method), state, *args)
            await asyncio.sleep(self._random.expovariate(200))
            if not node.running:
                raise Indefinite("the answer was lost")
            return result

        async def close():
            self.service.disconnect(state)

        methods = (name for name in functions_of(self.kind) if self.service.features.has_method(self.kind, name))
        return SimpleNamespace(open=link.open, close=close, **{name: partial(call, name) for name in methods})
