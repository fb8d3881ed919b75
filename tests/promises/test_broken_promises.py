"""Each promise about data or a whole cluster has a server that breaks it, and one that keeps it."""

from collections import defaultdict
from dataclasses import replace

import pytest

from kingslayer import Features, Indefinite, NodeStatus
from kingslayer.clusters.systems.memory.facet import MemoryFacet
from kingslayer.clusters.systems.memory.system import Memory
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.keyspace import REVISIONS
from kingslayer.primitives.log import LOG_OFFSETS
from kingslayer.primitives.membership import MEMBERS
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.queue import QUEUE_DELIVERY, QUEUE_SINGLE_DELIVERY
from kingslayer.primitives.register import LINEARIZABLE
from kingslayer.primitives.registry import facets_with, promise_table
from kingslayer.primitives.transactions import ISOLATION
from kingslayer.primitives.watch import WATCH_DELIVERY
from kingslayer.promises import cluster
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests.harness.silent import Silent
from tests.nemesis.scenarios.test_orchestrators import WORK_PROMISES


class BrokerClient(MemoryFacet):
    def __init__(self, broker):
        self._broker = broker

    async def open(self):
        pass

    async def enqueue(self, value):
        self._broker.queue += [value] * self._broker.copies(value)

    async def dequeue(self):
        return self._broker.queue.pop(0) if self._broker.queue else None

    async def send(self, key, message):
        log = self._broker.messages[key]
        log += [message] * self._broker.copies(message)
        return len(log)

    async def poll(self, key, offset):
        return [(at, message) for at, message in enumerate(self._broker.messages[key], 1) if at >= offset]


class Broker(Memory):
    """It has a queue and a log, and stores `odd_copies` of every fifth message."""

    info = replace(Memory.info, features={"queue": Features(has=[], delivery="at-most-once")})
    odd_copies = 1

    def __init__(self, version="", options=None):
        super().__init__(version, options)
        self.queue, self.messages = [], defaultdict(list)
        self.facets = dict.fromkeys(("queue", "log"), lambda *_: BrokerClient(self))

    def copies(self, value):
        return self.odd_copies if value % 5 == 4 else 1


class Drops(Broker):
    odd_copies = 0


class Repeats(Broker):
    odd_copies = 2


class Exclusive(Memory):
    info = replace(Memory.info, exclusive_s=0.5)


class AllLead(Exclusive):
    async def status(self, node):
        return NodeStatus(role="leader")


class WithoutErrors(Memory):
    info = replace(Memory.info, no_errors=True)


class FailsToSwap(WithoutErrors):
    def __init__(self, version="", options=None):
        super().__init__(version, options)
        connect = self.facets["register"]

        async def deadlock(*_):
            raise Indefinite("deadlock detected")

        def failing(node, options):
            register = connect(node, options)
            vars(register)["cas"] = deadlock
            return register

        self.facets = {"register": failing}


def named(system):
    return f"{__name__}:{system.__name__}"


EVIDENCE, REPLICAS = "tests.harness.evidence_systems", "tests.harness.replica_systems"
FIXED = "tests.harness.cluster.test_failover:FixedLeader"
SERVERS = {
    LINEARIZABLE: ("memory", "lost-writes", "none"),
    WATCH_DELIVERY: ("memory", "watch-skips", "none"),
    MEMBERS: ("memory", "member-join-lost", "none"),
    ISOLATION: ("memory", "txn-lost-update", "none"),
    REVISIONS: ("memory", "keyspace-lost-puts", "none"),
    QUEUE_DELIVERY: (named(Broker), named(Drops), "none"),
    QUEUE_SINGLE_DELIVERY: (named(Broker), named(Repeats), "none"),
    LOG_OFFSETS: (named(Broker), named(Repeats), "none"),
    cluster.POWER: ("coordinator", "ack-before-flush", "blackout"),
    cluster.CRASH: ("memory", f"{EVIDENCE}:Forgetful", "kill"),
    cluster.FAILOVER: ("coordinator", FIXED, "leader-stays-dead"),
    cluster.AVAILABILITY: ("coordinator", FIXED, "leader-stays-dead"),
    cluster.SINGLE_LEADER: ("memory", f"{REPLICAS}:BriefRivals", "none"),
    cluster.EXCLUSIVE_LEADER: (named(Exclusive), named(AllLead), "none"),
    cluster.AGREEMENT: ("memory", f"{REPLICAS}:OneWrongEntry", "none"),
    cluster.CATCH_UP: ("coordinator", f"{REPLICAS}:Behind", "none"),
    cluster.RECOVERY: ("coordinator", f"{EVIDENCE}:CrashLoop", "kill"),
    cluster.LIVENESS: ("memory", f"{EVIDENCE}:HangsAfterRestart", "kill"),
    cluster.NO_ERRORS: (named(WithoutErrors), named(FailsToSwap), "none"),
    cluster.NO_CRASH: ("coordinator", f"{EVIDENCE}:Crashes", "none"),
}
"""By promise: a correct system; a broken system, or a planted bug of the correct one; and the faults."""


def state_after_a_run(promise, store, system, options, faults):
    workload = promise.workloads[0] if promise.workloads else "register"
    values = {"backend": "simulated", "nodes": 3, "seed": 1, "rate": 100.0, "time_limit": 6.0, "interval": 2.0}
    values |= {"workload": workload, "options": options, "nemesis": () if faults == "none" else (faults,)}
    summary = testbeds.run(configure(system, values), store, Silent()).summary

    states = {found.promise: found.state for found in standings([PromiseRun(workload, summary)], {})}
    assert states.keys() <= {*promise_table()}
    return states[promise]


@pytest.mark.parametrize("promise", SERVERS, ids=lambda promise: promise.name)
def test_a_promise_tells_a_broken_server_from_a_correct_one(promise, tmp_path):
    """The same run shows it as held for one, and as broken for the other."""
    correct, wrong, faults = SERVERS[promise]
    system, options = (wrong, {}) if ":" in wrong else (correct, {"bug": wrong})
    assert state_after_a_run(promise, tmp_path, correct, {}, faults) is PromiseState.HELD
    assert state_after_a_run(promise, tmp_path, system, options, faults) is PromiseState.BROKEN


def test_no_promise_lacks_a_broken_server():
    """The wrong servers of holds and tasks are generated, and those of work and removals run on real nodes."""
    assert {*promise_table()} - SERVERS.keys() - WORK_PROMISES.keys() - {cluster.REMOVAL} == {
        row for facet in facets_with(Trait.EXPIRING) & BUILT_IN.keys() for row in BUILT_IN[facet].promises
    }
