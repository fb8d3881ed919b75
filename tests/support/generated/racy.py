"""Servers that answer each single request rightly, and fail only in a race, for a reused id, or in a crowd."""

import asyncio
import json
from dataclasses import replace

from kingslayer import Definite, Indefinite, RunConfig
from tests.support.generated.cases import FULLEST, OTHERS, case
from tests.support.generated.servers import WORKLOADS, Generated, Holds, Tasks

WINDOW_S = 0.01
"""The time between a check and the change that relies on it."""
BATCH = 100


class ChecksThenReleases(Holds):
    async def release_slowly(self, grant):
        if not self.is_held(grant):
            return False
        await asyncio.sleep(WINDOW_S)
        self.rows.pop(grant.key, None)
        return True


class ChecksThenExtends(Holds):
    async def extend_slowly(self, grant, ttl_s):
        if not self.is_held(grant):
            return False
        await asyncio.sleep(WINDOW_S)
        self.rows[grant.key].owner = grant.id
        self.restart_timer(self.rows[grant.key])
        return True


class EvictsOldLocks(Holds):
    def try_acquire(self, key, ttl_s):
        held = [name for name, row in self.rows.items() if row.until_s > self.now_s]
        if len(held) > BATCH:
            del self.rows[held[-BATCH]]
        return super().try_acquire(key, ttl_s)


class IgnoresReleasesInCrowds(Holds):
    def release(self, grant):
        is_crowded = sum(row.until_s > self.now_s for row in self.rows.values()) > BATCH
        return True if is_crowded and "lasting" in grant.key else super().release(grant)


class LimitsLocks(Holds):
    """It is correct."""

    def try_acquire(self, key, ttl_s):
        if sum(row.until_s > self.now_s for row in self.rows.values()) > BATCH:
            raise Definite("too many locks", None)
        return super().try_acquire(key, ttl_s)


class FreesInBatches(Holds):
    """It is correct. It frees five keys of a crowd in a second."""

    freed_s = 0.0

    def request(self, request, key, grant):
        if request == "take" and "crowd" in key and self.rows[key].owner:
            if self.now_s < self.freed_s + 0.2:
                return False
            self.freed_s = self.now_s
        return super().request(request, key, grant)


class ChecksThenFails(Tasks):
    async def fail_slowly(self, claim, error=None):
        row = self.rows[claim.task]
        if self.standing(row, claim.epoch) != "VALID":
            raise Definite("not your claim", None)
        await asyncio.sleep(WINDOW_S)
        row.phase = "FAILED"
        row.due_s = 0.0


class ChecksThenInserts(Tasks):
    async def submit_slowly(self, task):
        if task.id not in self.rows:
            await asyncio.sleep(5 * WINDOW_S)
            if task.id in self.rows:
                self.rows[f"{task.id} again"] = replace(self.rows[task.id])
            self.submit(task)


class DropsBeyondItsBatch(Tasks):
    def claim(self, *arguments):
        expired = [row for row in self.rows.values() if self.standing(row, row.owner) == "EXPIRED"]
        for row in expired[BATCH:]:
            row.phase = "DEAD"
        return super().claim(*arguments)


class ReapsSlowly(Tasks):
    """It is correct, and gives back ten tasks a second."""

    reaped_s = 0.0

    def standing(self, row, epoch=-1):
        if row.phase == "VALID" and row.until_s <= self.now_s:
            row.due_s = self.reaped_s = max(self.reaped_s + 0.1, self.now_s)
        return super().standing(row, epoch)


class ReusesIds(Tasks):
    """It is correct, unless it promises `lasting_ids`."""

    def submit(self, task):
        row = self.rows.get(task.id)
        if row and row.phase == "COMPLETED":
            row.phase = "WAITING"
            row.due_s = 0.0
            self.renumber(row)
        super().submit(task)

    def renumber(self, row):
        row.owner += 1


class SubmitsLate(ReusesIds):
    """It is correct. A second submit times out, and arrives when the task may be completed."""

    def submit(self, task):
        if task.id in self.rows:
            asyncio.get_running_loop().call_later(0.3, super().submit, task)
            raise Indefinite("status 504")
        super().submit(task)


class RestartsItsEpochs(ReusesIds):
    def renumber(self, row):
        row.owner = 0


class Racy(Generated):
    """Serves a class of this file. A method with the suffix `_slowly` lets other requests in between."""

    info = replace(Generated.info, options={"case": (), "service": ()})

    def __init__(self, version, options):
        super().__init__(version, options)
        self.service = globals()[options["service"]](self.service.table, self.service.features)

    def client(self, node, options):
        client = super().client(node, options)
        for name in dir(self.service):
            if name.endswith("_slowly"):
                setattr(client, name.removesuffix("_slowly"), self._after_its_way(name))
        return client

    def _after_its_way(self, name):
        async def call(*arguments):
            await asyncio.sleep(self._random.expovariate(200))
            return await self.serve(name, *arguments)

        return call


def config(service, *promises, cycles="races", **stated):
    facet = "tasks" if issubclass(service, Tasks) else "lock"
    features = OTHERS["tasks"]["template"] if facet == "tasks" else FULLEST["lock"]
    features = features | stated | {"promises": [*features["promises"], "portable_grants", *promises]}
    options = {"case": json.dumps(case(facet, features)), "service": service.__name__, "cycles": cycles}
    usual = {"seed": 1, "backend": "simulated", "nodes": 3, "rate": 50.0, "time_limit_s": 3.0}
    return RunConfig(system=f"{__name__}:Racy", workload=WORKLOADS[facet], options=options, **usual)
