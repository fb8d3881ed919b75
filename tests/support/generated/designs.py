"""Safe and common designs of locks and queues, which no run may accuse."""
# ruff: noqa: RUF012 - nothing changes `stated`

import asyncio
import dataclasses
import json
import math
from collections import defaultdict
from functools import partial
from random import Random

from msgspec.structs import replace

from kingslayer import Definite, Indefinite
from kingslayer.api.facets import Grant
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.primitives.catalog import functions_of
from tests.support.generated.cases import FULLEST, NAMED, OTHERS, case
from tests.support.generated.recovering import Recovering, now_s
from tests.support.generated.servers import WORKLOADS, Holds, Tasks

LIMIT_S = 10.0
QUOTA = 100
RUNS = {
    "all": {"nodes": 3, "nemesis": (), "time_limit": 8.0, "options": {"cycles": "all"}},
    "races": {"nodes": 3, "nemesis": (), "time_limit": 3.0, "options": {"cycles": "races"}},
    "restarts": {"nodes": 1, "nemesis": ("restarts",), "options": {}},
    "leader-under-fire": {"nodes": 3, "nemesis": ("leader-under-fire",), "options": {}},
}
DESIGNS = {}
SERVICES = {}


def design(service):
    DESIGNS[service.__name__] = service
    return service


class Design:
    """A service that knows its `caller`, and may turn a request away before it looks at it."""

    followers = "forward"
    caller = None
    outage_s = 2.0

    def __init_subclass__(cls):
        SERVICES[cls.__name__] = cls

    def __init__(self, table, features):
        super().__init__(table, features)
        self.random = Random(1)
        self.notes = defaultdict(dict)

    def admit(self):
        pass

    def start(self):
        pass

    def recover(self):
        pass


class Lock(Design, Holds):
    """A lock with the promises that a usual HTTP description implies."""

    facet = "lock"
    stated = {"promises": [*NAMED, "portable_grants", "longer_renewals"], "ttl_unit": "ms"}

    def allowed_s(self, ttl_s):
        return ttl_s

    def try_acquire(self, key, ttl_s):
        return super().try_acquire(key, self.allowed_s(ttl_s))

    def acquire(self, key, ttl_s):
        return self.try_acquire(key, ttl_s)

    def extend(self, grant, ttl_s):
        if self.is_held(grant):
            self.rows[grant.key].ttl_s = self.allowed_s(ttl_s)
        return super().extend(grant, ttl_s)


class Queue(Design, Tasks):
    """A queue like that of the template."""

    facet = "tasks"
    stated = OTHERS["tasks"]["template"] | {"promises": [*NAMED, "portable_grants"]}

    def allowed_s(self, ttl_s):
        return ttl_s

    def visible(self, open_rows):
        return open_rows

    def submit(self, task):
        super().submit(replace(task, timeout_s=self.allowed_s(task.timeout_s)))

    def claim(self, *arguments):
        rows = self.rows
        open_rows = [row for row in rows.values() if row.phase != "COMPLETED"]
        self.rows = {row.task.id: row for row in self.visible(open_rows)}
        try:
            return super().claim(*arguments)
        finally:
            self.rows = rows


class Throttles:
    """It answers 429 above 50 requests a second."""

    error = Definite
    tokens = filled_s = 0.0

    def admit(self):
        self.tokens = min(50.0, self.tokens + 50 * (self.now_s - self.filled_s))
        self.filled_s = self.now_s
        if self.tokens < 1:
            raise self.error("status 429")
        self.tokens -= 1


class RefusesLongTimes:
    """It answers 400 to a time to live below a second or above its limit."""

    def allowed_s(self, ttl_s):
        if not 1 <= ttl_s <= LIMIT_S:
            raise Definite("status 400")
        return ttl_s


class RecoversSlowly:
    """After a restart, it is ready long before it has loaded its state, and answers 503 meanwhile."""

    errors_s = 40.0
    loaded_s = 0.0

    def start(self):
        if self.rows:
            self.loaded_s = self.now_s + self.errors_s * self.random.uniform(0.5, 1)

    def admit(self):
        if self.now_s < self.loaded_s:
            raise Indefinite("status 503")


@design
class SlowlyRecoveringLock(RecoversSlowly, Lock):
    """Its holds expire meanwhile."""


@design
class SlowlyRecoveringQueue(RecoversSlowly, Queue):
    """Its claims expire meanwhile."""


@design
class LockWithQuota(Lock):
    """It answers 429, which its description lists as a failure, while too many locks are held."""

    def try_acquire(self, key, ttl_s):
        if sum(row.until_s > self.now_s for row in self.rows.values()) >= QUOTA:
            raise Definite("status 429")
        return super().try_acquire(key, ttl_s)


@design
class QueueWithQuota(Queue):
    """It answers 429, which its description lists as a failure, while too many tasks are open."""

    def submit(self, task):
        if sum(row.phase != "COMPLETED" for row in self.rows.values()) >= QUOTA:
            raise Definite("status 429")
        super().submit(task)


@design
class LimitsAttempts(Queue):
    """It never hands out a task again that was claimed five times, and its description says so."""

    stated = Queue.stated | {"attempts_max": 5}

    def visible(self, open_rows):
        return [row for row in open_rows if row.claims < self.stated["attempts_max"]]


@design
class ShortPolls(Queue):
    """Each claim sees only about half of the tasks."""

    def visible(self, open_rows):
        return [row for row in open_rows if self.random.random() < 0.5]


@design
class ThrottledQueue(Throttles, Queue):
    """Its description lists 429 as a failure."""


@design
class ThrottledLock(Throttles, Lock):
    """Its description lists 429 as a failure."""


@design
class QueueWithUnlisted429(Throttles, Queue):
    """Its description does not list 429, so the outcome is unknown."""

    error = Indefinite


@design
class LockWithUnlisted429(Throttles, Lock):
    """Its description does not list 429, so the outcome is unknown."""

    error = Indefinite


@design
class ReapsInBatches(Queue):
    """Once a second, a reaper gives back ten expired tasks."""

    reaped_s = 0.0

    def standing(self, row, epoch=-1):
        if row.phase == "VALID" and row.until_s <= self.now_s:
            self.reaped_s = max(self.reaped_s + 0.1, row.until_s)
            row.due_s = math.ceil(self.reaped_s)
        return super().standing(row, epoch)


@design
class OrderedGroups(Queue):
    """Tasks fall into four groups, and each waits until the earlier ones of its group are completed."""

    groups = 4

    def visible(self, open_rows):
        heads = {}
        for row in open_rows:
            heads.setdefault(sum(row.task.id.encode()) % self.groups, row)
        return heads.values()


@design
class OneOrderedGroup(OrderedGroups):
    """Each task waits until all earlier ones are completed."""

    groups = 1


@design
class LimitsOpenClaims(Queue):
    """At most five tasks are claimed at a time."""

    def visible(self, open_rows):
        return open_rows if sum(self.standing(row) == "TAKEN" for row in open_rows) < 5 else []


@design
class FairTickets(Lock):
    """A refused client keeps its place in line, until it has not asked for a second."""

    ticket_s = 1.0

    def try_acquire(self, key, ttl_s):
        line = {caller: end_s for caller, end_s in self.notes[key].items() if end_s > self.now_s}
        self.notes[key] = line
        line[self.caller] = self.now_s + self.ticket_s
        if next(iter(line)) != self.caller:
            raise Definite("held", None)
        grant = super().try_acquire(key, ttl_s)
        del line[self.caller]
        return grant


@design
class Reentrant(Lock):
    """A holder may take its lock again, and must then release it as often."""

    stated = {"promises": ["longer_renewals"], "ttl_unit": "ms"}

    def try_acquire(self, key, ttl_s):
        note = self.notes[key]
        grant = Grant(key, self.rows[key].owner)
        if note.get("caller") == self.caller and self.extend(grant, ttl_s):
            note["depth"] += 1
            return grant
        grant = super().try_acquire(key, ttl_s)
        note.update(caller=self.caller, depth=1)
        return grant

    def release(self, grant):
        if self.is_held(grant) and self.notes[grant.key]["depth"] > 1:
            self.notes[grant.key]["depth"] -= 1
            return True
        return super().release(grant)


@design
class DoublesAndDelays(Lock):
    """As in Consul, a hold lasts for twice its time to live, and a lock delay of 15 s follows."""

    stated = Lock.stated | {"lock_delay_s": 15}

    def restart_timer(self, row):
        row.until_s = self.now_s + 2 * row.ttl_s
        row.due_s = row.until_s + 15


@design
class Doubles(Lock):
    """A hold lasts for twice its time to live, and there is no lock delay."""

    def allowed_s(self, ttl_s):
        return 2 * ttl_s


@design
class DoublesAfterLongOutages(DoublesAndDelays):
    """It needs 10 s to recover, and then begins each doubled time again."""

    outage_s = 10.0

    def recover(self):
        for row in self.rows.values():
            if row.until_s > self.now_s:
                self.restart_timer(row)


@design
class LimitsLocks(Lock):
    """It keeps at most 50 locks at a time."""

    def try_acquire(self, key, ttl_s):
        if sum(row.until_s > self.now_s for row in self.rows.values()) >= 50:
            raise Definite("too many locks", None)
        return super().try_acquire(key, ttl_s)


@design
class RivalWatches(Lock):
    """As with DynamoDB's client, a rival must itself see a hold unchanged for a whole time to live."""

    def try_acquire(self, key, ttl_s):
        row = self.rows[key]
        seen_s = self.notes[key].setdefault((self.caller, row.until_s), self.now_s)
        if row.owner and self.now_s < seen_s + row.ttl_s:
            raise Definite("held", None)
        return super().try_acquire(key, ttl_s)


@design
class WaitingRivalWatches(RivalWatches):
    """It has only a blocking request, so a rival that times out must begin again."""

    stated = Lock.stated | {"without": ["try_acquire"]}


@design
class LockRefusesLongTimes(RefusesLongTimes, Lock):
    """It refuses such a grant or extension."""


@design
class QueueRefusesLongTimes(RefusesLongTimes, Queue):
    """It refuses such a task."""


@design
class ReportsItsLimit(Lock):
    """It shortens a long time to live, and its grant says so."""

    def allowed_s(self, ttl_s):
        return min(ttl_s, LIMIT_S)

    def try_acquire(self, key, ttl_s):
        return replace(super().try_acquire(key, ttl_s), ttl_s=self.allowed_s(ttl_s))


@design
class ReportsALowLimit(ReportsItsLimit):
    """Its limit is below the workload's usual time to live."""

    def allowed_s(self, ttl_s):
        return min(ttl_s, 2.0)


@design
class ReportsAHighLimit(ReportsItsLimit):
    """Its limit is just below the longest time to live of a run with faults."""

    def allowed_s(self, ttl_s):
        return min(ttl_s, 55.0)


@design
class ReportsItsMinimum(ReportsItsLimit):
    """As in etcd, it lengthens a short time to live."""

    def allowed_s(self, ttl_s):
        return max(ttl_s, 5.0)


@design
class DeclaresItsLimit(Queue):
    """It shortens a long timeout, and its description says so."""

    stated = Queue.stated | {"ttl_max_s": 5}

    def allowed_s(self, ttl_s):
        return min(ttl_s, 5.0)


@design
class LockWithFixedTime(Lock):
    """Each hold lasts for 10 s."""

    stated = Lock.stated | {"ttl_s": LIMIT_S}

    def allowed_s(self, ttl_s):
        return LIMIT_S


@design
class QueueWithFixedTime(Queue):
    """Each claim lasts for 5 s."""

    stated = Queue.stated | {"ttl_s": 5}

    def allowed_s(self, ttl_s):
        return 5.0


@design
class LeaderOnlyLock(Lock):
    """Followers refuse each request, and name no leader."""

    followers = "refuse"


@design
class LeaderOnlyElection(LeaderOnlyLock):
    """Followers refuse each request, and name no leader."""

    facet = "election"
    stated = FULLEST["election"]


@design
class LeaderOnlyQueue(Queue):
    """Followers send each client to the leader."""

    followers = "redirect"


class Designed(Recovering):
    """Serves a design, which keeps all of its state through each outage."""

    info = dataclasses.replace(Recovering.info, options={"case": (), "design": (), "followers": ()})

    def __init__(self, version, options):
        super().__init__(version, options)
        self.service = SERVICES[options["design"]](self.service.table, self.service.features)
        self.callers = {}

    async def start(self, node):
        await super().start(node)
        self.service.now_s = now_s()
        self.service.start()

    def recover(self):
        self.service.now_s = now_s()
        self.service.recover()
        self.is_recovered = True

    def client(self, node, options):
        client = super().client(node, options)
        caller = object()

        async def call(method, *arguments):
            self.callers[asyncio.current_task()] = caller
            return await method(*arguments)

        for name in functions_of(self.kind):
            if hasattr(client, name):
                setattr(client, name, partial(call, getattr(client, name)))
        return client

    def serve(self, method, *arguments):
        if self.is_serving():
            self.service.caller = self.callers[asyncio.current_task()]
            self.service.now_s = now_s()
            self.service.admit()
        return super().serve(method, *arguments)


def config(name, run, seed=1):
    service = SERVICES[name]
    server = case(service.facet, service.stated) | {"outage_s": service.outage_s}
    options = RUNS[run]["options"] | {"case": json.dumps(server), "design": name, "followers": service.followers}
    usual = {"workload": WORKLOADS[service.facet], "backend": "simulated", "rate": 50.0, "seed": seed}
    return configure(f"{__name__}:Designed", usual | RUNS[run] | {"options": options})


def summary_of(name, run, store):
    return testbeds.run(config(name, run), store, has_report=False).summary
