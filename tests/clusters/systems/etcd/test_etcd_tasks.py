"""Tasks on a real etcd: no change arrives twice, etcd decides when a claim ends, and constraints are kept."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any

import pytest

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Claim, Task, TaskStatus
from kingslayer.clusters.systems.etcd.system import CLIENT_PORT
from kingslayer.clusters.systems.etcd.tasks import CLAIM, OPEN, EtcdTasks
from kingslayer.clusters.systems.etcd.wire.kv import get
from kingslayer.harness.cluster.trial import lost_messages
from kingslayer.harness.cluster.trial.lost_messages import ClientUnderTest
from kingslayer.harness.cluster.trial.relay import Proxy
from tests.support.local.local_etcd import ask, version
from tests.support.local.local_node import LocalNode
from tests.wording import gives

LONG_S = 60.0
ODD = ("odd",)
"""A capability that no other worker has, so that only this test claims the task."""


@pytest.fixture
def node(etcd: LocalNode) -> LocalNode:
    """A real etcd."""
    return etcd


@asynccontextmanager
async def opened(node: LocalNode) -> AsyncIterator[EtcdTasks]:
    tasks = EtcdTasks(f"{node.ip}:{CLIENT_PORT}")
    await tasks.open()
    try:
        yield tasks
    finally:
        await tasks.close()


class Prepared(EtcdTasks):
    """Knows beforehand what a change needs to read, so that the proxy can only lose the change itself."""

    ahead: Ahead

    async def read(self, key: Any) -> Any:
        """Send a request without effect through the proxy."""
        return await EtcdTasks._read(self, [])

    async def _read(self, what: Any) -> Any:
        return self.ahead.seen

    async def lease(self, ttl_s: float) -> tuple[int, int]:
        return self.ahead.lease


class Ahead:
    """A task that is ready for one of the calls, with what the call would read, and a lease."""

    def __init__(self, direct: EtcdTasks, key: str) -> None:
        self._direct, self._key = direct, key
        self._claim = Claim(key, "w1", 1)
        self.lease = (0, 0)
        self.seen: Sequence[Any] = []

    async def prepare(self, call: str) -> None:
        if call != "submit":
            await self._direct.submit(Task(self._key, timeout_s=LONG_S, retries_max=9, capabilities=ODD))
        if call not in ("submit", "claim"):
            assert await self._direct.claim("w1", ODD, self._key) == self._claim
        name = self._key.encode()
        self.seen = await self._direct._read([get(OPEN + name), get(CLAIM + name)])
        self.lease = await self._direct.lease(LONG_S)

    async def submit(self, tasks: Any, key: str) -> None:
        await tasks.submit(Task(key, capabilities=ODD))

    async def claim(self, tasks: Any, key: str) -> None:
        await tasks.claim("w1", ODD, key)

    async def complete(self, tasks: Any, key: str) -> None:
        await tasks.complete(self._claim, 7)

    async def fail(self, tasks: Any, key: str) -> None:
        await tasks.fail(self._claim, "no luck")

    async def offer(self, tasks: Any, key: str) -> None:
        await tasks.offer(self._claim, "w2")

    async def steal(self, tasks: Any, key: str) -> None:
        await tasks.steal(self._claim, "w2", ODD)


BEFORE = {"submit": 0, "claim": 1, "complete": 0, "fail": 2, "offer": 2, "steal": 2}
"""How often the key was written before the call."""


@pytest.mark.parametrize("call", BEFORE)
@pytest.mark.parametrize("check", lost_messages.CHECKS, ids=lambda check: check.__name__)
def test_one_invoke_is_at_most_one_arrival(
    node: LocalNode, key: str, check: Callable[..., Awaitable[None]], call: str
) -> None:
    """Whatever is lost, a change of a task arrives at most once, never later, and with an honest outcome."""

    async def main() -> None:
        proxy = Proxy(node.ip, CLIENT_PORT)
        await proxy.start()
        async with opened(node) as direct:
            ahead = Ahead(direct, key)
            await ahead.prepare(call)

            def connect(address: str) -> Any:
                tasks = Prepared(address)
                tasks.ahead = ahead
                return tasks

            async def arrivals(task: str) -> int:
                prefix = b"tasks/done/" if call == "complete" else OPEN
                return max(0, await version(node, prefix + task.encode()) - BEFORE[call])

            try:
                await check(ClientUnderTest(proxy, connect, arrivals), getattr(ahead, call), key)
            finally:
                await proxy.stop()

    asyncio.run(main())


def test_a_lost_lease_leaves_the_task_alone(node: LocalNode, key: str) -> None:
    """If the reply with the lease is lost, the claim fails definitely. There is one more lease, and nothing else."""

    async def leases() -> set[str]:  # not their number: those of other tests expire meanwhile
        return {lease["ID"] for lease in (await ask(node, "/v3/lease/leases", {})).get("leases", [])}

    async def main() -> None:
        proxy = Proxy(node.ip, CLIENT_PORT)
        await proxy.start()
        async with opened(node) as direct:
            await direct.submit(Task(key, timeout_s=LONG_S, capabilities=ODD))
            tasks = EtcdTasks(proxy.address)
            await tasks.open()
            tasks._read, tasks._commit = direct._read, direct._commit  # type: ignore[method-assign]
            before = await leases()
            proxy.lose(replies=True)
            pending = asyncio.ensure_future(tasks.claim("w1", ODD, key))
            async with asyncio.timeout(10):
                while not await leases() - before:
                    await asyncio.sleep(0.01)
            await proxy.cut()  # while replies are still lost: the one with the lease may be on its way
            proxy.lose()
            with pytest.raises(Definite):
                await asyncio.wait_for(pending, 10)
            assert await direct.status(key) == TaskStatus("submitted")
            assert len(await leases() - before) == 1
            await tasks.close()
            await proxy.stop()

    asyncio.run(main())


def test_a_claim_ends_with_its_lease_and_not_before(node: LocalNode, key: str) -> None:
    """Nobody else can claim the task while the claim is valid. Then somebody can, and the first worker is too late."""

    async def main() -> None:
        async with opened(node) as tasks:
            loop = asyncio.get_running_loop()
            await tasks.submit(Task(key, timeout_s=1.5, retries_max=1))
            begin_s = loop.time()
            claim = await tasks.claim("w1", [], key)
            assert await tasks.status(key) == TaskStatus("claimed", 1, "w1")
            async with asyncio.timeout(20):
                while True:
                    try:
                        again = await tasks.claim("w2", [], key)
                        break
                    except Definite:
                        await asyncio.sleep(0.02)
            assert loop.time() - begin_s >= 1.5
            assert again == Claim(key, "w2", 2)
            for late in (tasks.complete(claim, 1), tasks.fail(claim, "late"), tasks.steal(claim, "w3", [])):
                with pytest.raises(Definite, match="epoch 1"):
                    await late
            await tasks.complete(again, 2)
            assert await tasks.status(key) == TaskStatus("completed", 2, "w2", 2)
            with pytest.raises(Definite):
                await tasks.claim("w3", [], key)

    asyncio.run(main())


def test_claims_keep_priorities_and_constraints(node: LocalNode) -> None:
    """A worker gets the task with the greatest priority that it may have, and none for which it lacks a capability."""

    async def main() -> None:
        async with opened(node) as tasks:
            for task in (
                Task("low", capabilities=("prio",)),
                Task("high", priority=2, capabilities=("prio",)),
                Task("higher", priority=3, capabilities=("prio", "gpu")),
                Task("highest", priority=4, capabilities=("prio",), excluded=("w1",)),
                Task("late", priority=5, capabilities=("prio",), deadline_s=0.001),
            ):
                await tasks.submit(task)
            await asyncio.sleep(0.002)
            assert [(await tasks.claim("w1", ["prio"])).task for _ in range(2)] == ["high", "low"]
            with pytest.raises(Definite) as caught:
                await tasks.claim("w1", ["prio"])
            assert gives(caught.value, "no", "task")
            highest = await tasks.claim("w2", ["prio"])
            assert highest.task == "highest"
            with pytest.raises(Definite) as caught:
                await tasks.offer(highest, "w1")
            assert gives(caught.value, "w1", "excluded")
            with pytest.raises(Definite) as caught:
                await tasks.steal(highest, "w3", ["gpu"])
            assert gives(caught.value, "prio", "needs")
            assert await tasks.steal(highest, "w3", ["prio"]) == Claim("highest", "w3", 2)
            assert await tasks.status("late") == TaskStatus("failed")
            assert await tasks.status("nothing") is None
            with pytest.raises(Definite) as caught:
                await tasks.submit(Task("low"))
            assert gives(caught.value, "low", "exists")

    asyncio.run(main())


def test_a_task_fails_when_its_retries_are_used_up(node: LocalNode, key: str) -> None:
    """A task can be claimed once, and again for each retry. Offers do not count."""

    async def main() -> None:
        async with opened(node) as tasks:
            await tasks.submit(Task(key, retries_max=1, timeout_s=LONG_S))
            claim = await tasks.offer(await tasks.claim("w1", [], key), "w2")
            await tasks.fail(claim, "no luck")
            assert await tasks.status(key) == TaskStatus("submitted", 2, "w2")
            await tasks.fail(await tasks.claim("w1", [], key), "again")
            assert await tasks.status(key) == TaskStatus("failed", 3, "w1")
            with pytest.raises(Definite):
                await tasks.claim("w1", [], key)

    asyncio.run(main())


def test_of_many_who_claim_at_once_each_gets_another_task(node: LocalNode, key: str) -> None:
    """Of twelve workers, at most six get one of six tasks, all different; the others fail definitely."""

    async def main() -> None:
        async with opened(node) as tasks:
            for number in range(6):
                await tasks.submit(Task(f"{key} {number}", capabilities=("crowd",), timeout_s=LONG_S))
            asked = (tasks.claim(f"w{number}", ["crowd"]) for number in range(12))
            answers = await asyncio.gather(*asked, return_exceptions=True)
            claims = [answer for answer in answers if isinstance(answer, Claim)]
            assert len({claim.task for claim in claims}) == len(claims) >= 3
            assert all(isinstance(answer, Claim | Definite) for answer in answers)

    asyncio.run(main())
