"""Services that do what a table says: for each request in each standing, one answer and one effect.

This file imports no specification, so earlier releases can run it, too.
"""

import asyncio
import itertools
import json
import math
import tempfile
from collections import defaultdict
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

from kingslayer import Definite, Features, Indefinite, RunConfig
from kingslayer.api.errors import HarnessError
from kingslayer.api.facets import Claim, Grant, Leadership, Lease, Task, TaskStatus
from kingslayer.clusters.systems.memory.facet import MemoryFacet
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.harness.cluster import testbeds
from kingslayer.primitives.catalog import functions_of

WORKLOADS = {"lock": "lock", "election": "election", "leases": "lease", "tasks": "task-claim"}


@dataclass
class Row:
    """A key or a task."""

    owner: int | None = None
    until_s: float = 0.0
    due_s: float = 0.0
    ttl_s: float = 0.0
    task: Task | None = None
    phase: str = "WAITING"
    claims: int = 0
    value: object = None


class Service:
    """Holds expire `late_s` late, and come back `delay_s` after that. The answer "error" is a status 500."""

    def __init__(self, table, features, late_s=0.0, delay_s=0.0):
        self.table = table
        self.features = features
        self.late_s = late_s
        self.delay_s = delay_s
        self.rows = defaultdict(Row)
        self.numbers = itertools.count(1)
        self.now_s = 0.0

    def restart_timer(self, row):
        row.until_s = self.now_s + row.ttl_s + self.late_s
        row.due_s = row.until_s + self.delay_s


def is_yes(answer):
    if answer == "error":
        raise Indefinite("status 500")
    return answer == "yes"


class Holds(Service):
    """Locks, elections and leases."""

    def request(self, request, key, grant):
        row = self.rows[key]
        is_valid = row.until_s > self.now_s
        standing = "TAKEN" if is_valid else "FREE"
        if grant == row.owner:
            standing = "VALID" if is_valid else "EXPIRED"
        if (request, standing) == ("take", "FREE") and self.now_s < row.due_s:
            return False

        answer, effect = self.table[f"{request} {standing}"]
        if effect == "GRANT":
            if request == "take" or not is_valid:
                row.owner = grant
            self.restart_timer(row)
        elif effect == "PERSIST":
            row.until_s = math.inf
        elif effect in ("FREE", "FORGET"):
            row.owner = None
            row.until_s = row.due_s = 0.0
        return is_yes(answer)

    def try_acquire(self, key, ttl_s):
        if self.rows[key].until_s <= self.now_s:
            self.rows[key].ttl_s = ttl_s
        number = next(self.numbers)
        if not self.request("take", key, number):
            raise Definite("held", None)
        return Grant(key, number)

    acquire = try_acquire

    def extend(self, grant, ttl_s):
        return self.request("renew", grant.key, grant.id)

    def is_held(self, grant):
        return self.request("check", grant.key, grant.id)

    def release(self, grant):
        return self.request("release", grant.key, grant.id)

    def campaign(self, election, candidate, ttl_s):
        self.rows[election].value = Leadership(candidate, self.try_acquire(election, ttl_s).id)
        return self.rows[election].value

    def renew(self, election, leadership):
        return self.request("renew", election, leadership.term)

    def resign(self, election, leadership):
        return self.request("release", election, leadership.term)

    def leader(self, election):
        last = self.rows[election].value
        return last if last and self.request("check", election, last.term) else None

    def grant(self, ttl_s):
        grant = self.try_acquire(next(self.numbers), ttl_s)
        return Lease([grant.key, grant.id], ttl_s)

    def keep_alive(self, lease):
        return self.request("renew", *lease)

    def revoke(self, lease):
        return self.request("release", *lease)

    def attach(self, key, value, lease):
        self.rows[key].value = (value, lease)

    def read(self, key):
        value, lease = self.rows[key].value or (None, None)
        return value if lease and self.request("check", *lease) else None


class Tasks(Service):
    """A queue. It prefers the task that was claimed least often, so a task that comes back goes to the end."""

    def standing(self, row, epoch=-1):
        if row.phase == "VALID" and row.until_s <= self.now_s:
            row.phase = "EXPIRED"
        if row.phase in ("EXPIRED", "FAILED") and "retries" in self.features and row.claims > row.task.retries_max:
            row.phase = "DEAD"
        if epoch == row.owner or row.phase in ("COMPLETED", "DEAD"):
            return row.phase
        return "TAKEN" if row.phase == "VALID" else "WAITING"

    def submit(self, task):
        self.rows.setdefault(task.id, Row(task=task, ttl_s=task.timeout_s, owner=0))

    def claim(self, worker, capabilities, task):
        for row in sorted(self.rows.values(), key=lambda row: row.claims):
            standing = self.standing(row)
            if standing == "WAITING" and self.now_s < row.due_s:
                continue
            answer, effect = self.table[f"claim {standing}"]
            epoch = row.owner + 1
            if effect == "GRANT":
                row.owner = epoch
                row.claims += 1
                row.phase = "VALID"
                self.restart_timer(row)
            if is_yes(answer):
                return Claim(row.task.id, worker, epoch, token=epoch)
        raise Definite("no task", None)

    def report(self, request, claim, value=None):
        row = self.rows[claim.task]
        answer, effect = self.table[f"{request} {self.standing(row, claim.epoch)}"]
        if effect == "COMPLETE":
            row.phase = "COMPLETED"
            row.value = value
        elif effect == "GIVE_BACK":
            row.phase = "FAILED"
            row.due_s = self.now_s + self.delay_s
        elif effect == "RENEW":
            row.phase = "VALID"
            self.restart_timer(row)
        if not is_yes(answer):
            raise Definite("not your claim", None)

    def complete(self, claim, result=None):
        self.report("complete", claim, result)

    def fail(self, claim, error=None):
        self.report("fail", claim)

    def heartbeat(self, claim):
        self.report("heartbeat", claim)

    def status(self, task):
        if task not in self.rows:
            return None
        row = self.rows[task]
        standing = self.standing(row, row.owner).replace("VALID", "TAKEN")
        state, _ = self.table[f"status {standing}"]
        return None if state == "gone" else TaskStatus(state, row.owner, result=row.value)


def service_of(case):
    """Return a new service for a case of cases.py."""
    kind = Tasks if case["facet"] == "tasks" else Holds
    return kind(case["table"], Features(**case["features"]), **case["pace"])


class Generated(Memory):
    """Serves the case of its option. `acquire` and `campaign` wait, as they do for a described service."""

    info = replace(Memory.info, options={"case": ()})

    def __init__(self, version, options):
        super().__init__(version, options)
        case = json.loads(options["case"])
        self.kind = case["facet"]
        self.poll_s = case.get("poll_s", 0.05)
        self.answer_s = case.get("answer_s", 0)
        self.service = service_of(case)
        self.info = replace(self.info, features={self.kind: self.service.features})
        self.facets = {self.kind: self.client}

    def serve(self, method, *args):
        self.service.now_s = asyncio.get_running_loop().time() + 1000
        return getattr(self.service, method)(*args)

    def client(self, node, options):
        link = MemoryFacet(self._replicas, self._replica(node))

        async def call(method, *args):
            while True:
                await asyncio.sleep(self.answer_s + self._random.expovariate(200))
                try:
                    return await link._do(self.serve, method, *args)
                except Definite as refusal:
                    if method not in ("acquire", "campaign") or refusal.error != "held":
                        raise
                await asyncio.sleep(self.poll_s)

        methods = [name for name in functions_of(self.kind) if self.service.features.has_method(self.kind, name)]
        return SimpleNamespace(open=link.open, close=link.close, **{name: partial(call, name) for name in methods})


def run(case, seed=1, faults=()):
    """Return the summary of the suite's test of life cycles, or of its test under these faults."""
    options = {"case": json.dumps(case), "cycles": "no" if faults else "all"}
    if case["facet"] == "lock":
        options["hot_keys"] = "6"
    config = RunConfig(
        system=f"{__name__}:Generated",
        options=options,
        workload=WORKLOADS[case["facet"]],
        nemesis=faults,
        seed=seed,
        backend="simulated",
        nodes=3,
        rate=100.0,
        time_limit_s=8.0,
        interval_s=2.0,
    )
    with tempfile.TemporaryDirectory() as folder:
        return testbeds.run(config, Path(folder), has_report=False).summary


def outcome(case, seed=1):
    """Return the verdict of the first of those two tests that does not pass, and why."""
    for faults in ((), ("partition", "pause", "kill")):
        try:
            summary = run(case, seed, faults)
        except HarnessError as error:
            return "error", str(error)
        if summary.verdict != "valid":
            missing = [check.why for check in summary.checks if check.is_missing]
            return summary.verdict, [*(anomaly.summary for anomaly in summary.anomalies), *missing, ""][0]
    return "valid", ""
