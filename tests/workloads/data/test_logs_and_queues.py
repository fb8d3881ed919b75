"""Whole runs of the workloads log and queue in virtual time: a broker that loses messages, and its correct twins."""

from __future__ import annotations

import asyncio
import itertools

import pytest

from kingslayer import workloads
from kingslayer.api.errors import Indefinite, NotLeader
from kingslayer.clusters.systems.nats import Nats
from kingslayer.clusters.systems.noop import Noop
from kingslayer.options.config import RunConfig
from tests.harness import virtual_runs


class Broker(Noop):
    """Keeps all messages. Until the drain, every seventh answer is lost. A value comes again after two seconds."""

    loses_answers = True
    heals = True

    def __init__(self, version="", options=None):
        super().__init__(version, options)
        self.facets = dict.fromkeys(("log", "queue"), lambda node, options: Client(self))
        self.log, self.due, self.answers = [], {}, itertools.count(1)

    def keeps(self, message):
        return True

    def delay_s(self):
        return 2

    async def answer(self, value=None):
        await asyncio.sleep(0.01)
        if next(self.answers) % 7 == 0 and self.loses_answers:
            raise Indefinite("the answer is lost")
        return value


class Forgetful(Broker):
    """Loses every fifth message, also after polls have shown it."""

    def keeps(self, message):
        return message % 5 or (self.log and len(self.log) < 20)


class Lossy(Broker):
    """Loses answers during the drain, too."""

    heals = False


class LossyAndForgetful(Lossy, Forgetful):
    pass


class Hasty(Broker):
    """Never delivers a value again."""

    def delay_s(self):
        return 1e9


class Behind(Broker):
    """After 20 values it loses the next 300, which are more than a drain could send one by one."""

    taken = 0

    def keeps(self, message):
        self.taken += 1
        return not 20 < self.taken <= 320


class OnlyLeaderServes(Forgetful):
    """Its other nodes refuse every call."""

    def __init__(self, version="", options=None):
        super().__init__(version, options)
        self.facets = {"queue": lambda node, options: Client(self) if node.name == "n4" else Follower()}


class Follower:
    async def open(self): ...

    async def enqueue(self, *_):
        raise NotLeader

    async def close(self): ...

    dequeue = acknowledge = enqueue


class Client:
    """Both facets."""

    def __init__(self, broker):
        self.broker = broker

    async def open(self): ...

    async def close(self): ...

    async def send(self, key, message):
        self.broker.log.append((key, message))
        return await self.broker.answer(len(self.broker.log))

    async def poll(self, key, offset):
        log = enumerate(self.broker.log, 1)
        found = [(at, it) for at, (of, it) in log if of == key and at >= offset and self.broker.keeps(it)]
        return await self.broker.answer(found[:5])

    async def enqueue(self, value):
        if value < 0 and self.broker.heals:  # a probe of the drain
            self.broker.loses_answers = False
        if self.broker.keeps(value):
            self.broker.due[value] = 0
        await self.broker.answer()

    async def dequeue(self):
        now_s = asyncio.get_running_loop().time()
        self.last = next((value for value, due_s in self.broker.due.items() if due_s <= now_s), None)
        if self.last is not None:
            self.broker.due[self.last] = now_s + self.broker.delay_s()
        return await self.broker.answer(self.last)

    async def acknowledge(self):
        self.broker.due.pop(self.last, None)


@pytest.mark.parametrize(
    ("workload", "broker", "kinds"),
    [
        ("log", "Broker", set()),
        ("log", "Forgetful", {"message skipped"}),
        ("queue", "Broker", set()),
        ("queue", "Forgetful", {"lost element"}),
        ("queue", "OnlyLeaderServes", {"lost element"}),
        ("queue", "Hasty", {"lost element"}),
        ("queue", "Behind", {"lost element"}),
    ],
)
def test_losses_are_found(workload, broker, kinds, tmp_path) -> None:
    """A lost message is an anomaly although many outcomes are unknown, and a late or repeated one is none."""
    config = RunConfig(system=f"{__name__}:{broker}", workload=workload, nemesis=(), time_limit_s=2, rate=100, seed=1)
    summary = virtual_runs.run(config, tmp_path)[0]
    assert (summary.verdict, {each.kind for each in summary.anomalies}) == ("invalid" if kinds else "valid", kinds)


@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize(("broker", "verdict"), [("Lossy", "valid"), ("LossyAndForgetful", "unknown")])
def test_a_drain_whose_answers_get_lost_proves_no_loss(broker, verdict, seed, tmp_path) -> None:
    """Each lost answer may have been a delivery of the missing value."""
    config = RunConfig(system=f"{__name__}:{broker}", workload="queue", nemesis=(), time_limit_s=2, rate=100, seed=seed)
    assert virtual_runs.run(config, tmp_path)[0].verdict == verdict


def test_they_run_only_on_request() -> None:
    """Suites and campaigns of NATS have the workloads that they had without these facets."""
    assert workloads.fitting(Nats().facets) == ["register", "set", "append", "lock"]
