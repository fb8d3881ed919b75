"""Measure what a team's claims, its status and its idle agents cost with few and with many open tasks.

    python -m benchmarks.team [FEW MANY]

One node of the coordinator, and one of etcd, on loopback. The figures are CPU time, of the client and the server
together. Both queues are filled first, and then take turns, because the speed of a machine changes.
"""

from __future__ import annotations

import asyncio
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager, suppress
from pathlib import Path

from kingslayer.addons.team.cli.answers import WATCH_S
from kingslayer.addons.team.service.engines import node_command
from kingslayer.addons.team.storage.store import Transaction
from kingslayer.addons.team.storage.versions import encode, plain
from kingslayer.addons.team.tasks.board import COUNT
from kingslayer.addons.team.tasks.card_index import card_key, count_key, index_of
from kingslayer.addons.team.tasks.cards import Card
from kingslayer.clusters.systems.etcd.install import install
from kingslayer.clusters.systems.etcd.system import Etcd
from kingslayer.migrations.team_tasks import ALL, CHECKED
from kingslayer.team import Team, UnreachableError, connect

REAL = True
TINY = {"few": 3, "many": 6, "rounds": 1, "calls": 2, "idle_s": 0.1, "services": ("coordinator",)}
IP = "127.0.0.77"
BATCH = 20


@contextmanager
def served(service: str, port: int) -> Iterator[tuple[str, int]]:
    """Run a node, and give its address and its pid."""
    with tempfile.TemporaryDirectory() as folder:
        client = f"http://{IP}:{port}"
        peer = f"http://{IP}:{port + 1}"
        command = node_command(IP, port, Path(folder), "")
        if service == "etcd":
            command = [
                *install(Etcd().version).command, f"--data-dir={folder}", f"--initial-cluster=default={peer}",
                f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
                f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            ]  # fmt: skip
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as node:  # noqa: S603
            try:
                yield f"{service}://{IP}:{port}", node.pid
            finally:
                node.kill()


async def fill(team: Team, count: int) -> None:
    """Write the keys that this many calls of `add` would, many at a time."""
    for _ in range(10):
        with suppress(UnreachableError):
            await team.tasks()
            break
    store = team._cards.store  # noqa: SLF001
    counts = dict[str, int]()
    for start in range(1, count + 1, BATCH):
        writes: dict[str, object] = {}
        for number in range(start, min(start + BATCH, count + 1)):
            card = Card(f"T-{number}", number, "ready", time.time())
            writes |= {card_key(card.id): encode(card), f"task/{card.id}/payload": "x", **plain(index_of(card))}
            counts[count_key(card.id)] = counts.get(count_key(card.id), 0) + 1

        async def plan(transaction: Transaction, writes: dict[str, object] = writes) -> None:
            transaction.writes |= writes

        await store.transact(plan)
    for key, ready in counts.items():
        await store.put(key, {"ready": ready})
    await team._records.update(COUNT, int, lambda _: count)  # noqa: SLF001
    await store.put(CHECKED, ALL)  # or the first measured command would look for old tasks


async def cost_s(pid: int, work: Awaitable[object]) -> float:
    """Return the CPU time that this process and a server need for some work."""

    def used_s() -> float:
        threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
        return time.process_time() + sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9

    before_s = used_s()
    await work
    return used_s() - before_s


async def claim(team: Team) -> None:
    """Claim the next task, and complete it."""
    task = await team.claim()
    assert task is not None
    await task.complete()


async def repeated(call: Callable[[Team], Awaitable[object]], team: Team, times: int) -> None:
    """Make a call several times."""
    for _ in range(times):
        await call(team)


async def idle(team: Team, what: str, seconds: float) -> None:
    """Be an agent that finds no task for itself, or a monitor."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while what == "monitor":
                await team.summary()
                await asyncio.sleep(WATCH_S)
            await anext(team.work(wait=True, steal_s=3600))


async def measure(nodes: dict[int, tuple[str, int]], rounds: int, calls: int, idle_s: float) -> None:
    """Print the figures of one service, which has a node for each number of tasks."""
    async with AsyncExitStack() as stack:
        teams = {count: await stack.enter_async_context(connect(nodes[count][0], project="default")) for count in nodes}
        for count, team in teams.items():
            await fill(team, count)
        for name, call in {
            "add": lambda team: team.add("x"),
            "claim and complete": claim,
            "status": Team.summary,
        }.items():
            costs: dict[int, list[float]] = {count: [] for count in teams}
            for _ in range(rounds):
                for count, team in teams.items():
                    costs[count].append(await cost_s(nodes[count][1], repeated(call, team, calls)) / calls * 1000)
            few, many = map(statistics.median, costs.values())
            print(
                f"  {name}: {few:.1f} ms with {min(nodes):,} tasks, {many:.1f} ms with {max(nodes):,}: {many / few:.2f}"
            )
        address, pid = nodes[max(nodes)]
        alone_s = await cost_s(pid, asyncio.sleep(idle_s))
        for what, project in ("agent", "empty"), ("monitor", "default"):
            async with connect(address, project=project) as team:
                await team.summary()
                share = (await cost_s(pid, idle(team, what, idle_s)) - alone_s) / idle_s
            print(f"  an idle {what}: {share:.1%} of a core")


def main(
    few: int = 200, many: int = 20_000, rounds: int = 5, calls: int = 20, idle_s: float = 20.0,
    services: tuple[str, ...] = ("coordinator", "etcd"),
) -> None:  # fmt: skip
    """Measure each service."""
    for service in services:
        print(service)
        with ExitStack() as stack:
            nodes = {count: stack.enter_context(served(service, port)) for count, port in ((few, 7480), (many, 7490))}
            asyncio.run(measure(nodes, rounds, calls, idle_s))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:3]))  # type: ignore[arg-type]
