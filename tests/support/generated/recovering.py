"""Servers that store their rows, and recover from them after a restart or on a new leader, with one mistake each."""

import asyncio
import itertools
import json
import math
from dataclasses import replace

import msgspec

from kingslayer import Definite
from kingslayer.api.errors import NotSent
from tests.support.generated.servers import Generated, Row

GRANTS = ("try_acquire", "acquire", "campaign", "grant", "claim")


def now_s():
    return asyncio.get_running_loop().time() + 1000


def is_held(row):
    return row.until_s > now_s() and (row.task is None or row.phase == "VALID")


def with_expiry(row, until_s):
    return replace(row, until_s=until_s, due_s=until_s) if is_held(row) else row


def with_phase(row, old, new):
    return replace(row, phase=new, due_s=0.0) if row.phase == old else row


def with_task(row, **fields):
    return replace(row, task=msgspec.structs.replace(row.task, **fields))


RECOVERIES = {
    "keeps everything": lambda row: row,
    "restarts each timer": lambda row: with_expiry(row, now_s() + row.ttl_s),
    "loses each row": lambda row: None,
    "loses the rows of holds": lambda row: None if is_held(row) else row,
    "loses the owner": lambda row: replace(row, owner=-7) if is_held(row) else row,
    "resets the expiry": lambda row: with_expiry(row, 0.0),
    "loses the expiry": lambda row: with_expiry(row, math.inf),
    "caps the expiry": lambda row: with_expiry(row, min(row.until_s, now_s() + 1)),
    "resets the time to live": lambda row: replace(row, ttl_s=0.0),
    "loses the time to live": lambda row: replace(row, ttl_s=math.inf),
    "loses the value": lambda row: replace(row, value=None),
    "loses waiting tasks": lambda row: None if row.phase == "WAITING" else row,
    "loses failed tasks": lambda row: None if row.phase == "FAILED" else row,
    "reopens completed tasks": lambda row: with_phase(row, "COMPLETED", "WAITING"),
    "completes claimed tasks": lambda row: with_phase(row, "VALID", "COMPLETED"),
    "resets the epoch": lambda row: row if is_held(row) else replace(row, owner=0),
    "resets the attempts": lambda row: replace(row, claims=0),
    "loses the limit of retries": lambda row: with_task(row, retries_max=1000),
    "resets the limit of retries": lambda row: with_task(row, retries_max=0),
}
"""What becomes of a stored row."""


class Recovering(Generated):
    """Serves nobody for about `outage_s` after each start and each change of the leader, and then recovers.

    Its case says which methods are `unstored`, which of RECOVERIES applies, and whether the counter of grants is reset.
    With `twice`, a mistake hits only the rows that have not changed since the recovery before.
    """

    def __init__(self, version, options):
        super().__init__(version, options)
        self.case = json.loads(options["case"])
        self.stored = {}
        self.unchanged = set()
        self.term = None
        self.serves_at_s = 0.0
        self.grants_at_s = 0.0
        self.is_recovered = True

    async def boot(self, nodes):
        await super().boot(nodes)
        while not self.is_serving():
            await asyncio.sleep(0.1)

    async def status(self, node):
        status = await super().status(node)
        return status if self.is_serving() else msgspec.structs.replace(status, role="candidate")

    async def ready(self, node):
        return await super().ready(node) and self.is_serving()

    def is_serving(self):
        term = max(replica.term for replica in self._replicas.all)
        if term != self.term:
            self.term = term
            self.serves_at_s = now_s() + self.case["outage_s"] * self._random.uniform(0.9, 1.1)
            self.is_recovered = False
        if now_s() >= self.serves_at_s and not self.is_recovered:
            self.recover()
        return self.is_recovered

    def recover(self):
        recovery = RECOVERIES[self.case.get("recovery", "keeps everything")]
        hit = self.unchanged if self.case.get("twice") else self.stored
        rows = {key: recovery(row) if key in hit else row for key, row in self.stored.items()}
        self.stored = {key: row for key, row in rows.items() if row}
        self.unchanged = {*self.stored}
        self.service.rows.clear()
        self.service.rows |= {key: replace(row) for key, row in self.stored.items()}
        if self.case.get("resets_counter"):
            self.service.numbers = itertools.count(1)
        if self.case.get("waits_for_old_holds"):
            self.grants_at_s = max((row.until_s for row in self.stored.values()), default=0.0)
        self.is_recovered = True

    def serve(self, method, *args):
        if not self.is_serving():
            raise NotSent("connection refused")
        if method in GRANTS and now_s() < self.grants_at_s:
            raise Definite("held", None)
        if method in ("complete", "fail", "heartbeat") and args[0].task not in self.service.rows:
            raise Definite("no such task", None)

        result = super().serve(method, *args)
        key = key_of(method, args, result)
        is_change = result is not False and method not in ("is_held", "leader", "read", "status")
        if is_change and method not in self.case.get("unstored", ()):
            self.stored[key] = replace(self.service.rows.get(key, Row()))
            self.unchanged.discard(key)
        if self.case.get("tokens") and method in GRANTS:
            return msgspec.structs.replace(result, token=result.id)
        return result


def key_of(method, args, result):
    """Return the key of the row that a request was about."""
    match method:
        case "claim":
            return result.task
        case "grant":
            return result.id[0]
        case "keep_alive" | "revoke":
            return args[0][0]
        case "submit":
            return args[0].id
    return getattr(args[0], "key", None) or getattr(args[0], "task", args[0])
