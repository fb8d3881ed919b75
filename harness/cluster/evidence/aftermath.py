"""Monitors idle nodes after the last heal, for resource leaks and crash loops."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from kingslayer.api.errors import HarnessError
from kingslayer.api.protocols import Node
from kingslayer.checkers.every_run.server_ends import LOOP_ENDS
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence.recovery import broken_disk
from kingslayer.harness.run.recorder import Recorder
from kingslayer.history.op import GROWTH

RATES_MIN: Final = {"memory": 1 << 20, "disk": 256 << 10, "log": 20 << 10}
"""The lowest growth rates that are reported, in bytes per second."""
PERIODS_S: Final = (0.2, 0.4, 0.8, 1.6)
"""Successive sampling periods. Sampling stops at the first period without growth."""
LIVES_S: Final = 5.0
"""A server that stays up for this long is not in a crash loop."""
POLL_S: Final = 0.1


async def watch(cluster: Cluster, recorder: Recorder) -> None:
    """Record memory, disk and log growth on each idle node, and restart servers that crash.

    Call it only if all nodes have recovered after the last heal.
    """

    async def watch_node(node: Node) -> None:
        with suppress(HarnessError):  # the run notices by itself when a machine is gone
            if rates := await _growth(cluster, node):
                recorder.record(f"{GROWTH}:{node.name}", "ok", GROWTH, node.name, None, rates)
            await _supervise(cluster, node)

    await asyncio.gather(*(watch_node(cluster.nodes[name]) for name in cluster.serving))


async def _growth(cluster: Cluster, node: Node) -> dict[str, int]:
    """Return the resources that grew in every period, with their last rates in bytes per second."""

    async def measure() -> tuple[float, dict[str, int]]:
        log = sum([await node.size(name) for name in cluster.system.logs])
        return asyncio.get_running_loop().time(), {"log": log, **await node.usage()}

    # Not every node can measure its usage.
    if not await node.usage():
        return {}
    before_s, before = await measure()
    rates = dict(RATES_MIN)  # only its keys matter: at first, each resource may be growing
    for period_s in PERIODS_S:
        await asyncio.sleep(period_s)
        now_s, now = await measure()
        rates = {name: round((now[name] - before[name]) / (now_s - before_s)) for name in rates}
        rates = {name: rate for name, rate in rates.items() if rate >= RATES_MIN[name]}
        if not rates:
            break
        before_s = now_s
        before = now
    return rates


async def _supervise(cluster: Cluster, node: Node) -> None:
    """Restart a crashing server until it stays up for LIVES_S, at most LOOP_ENDS times.

    That many exits in a healed cluster are what the checker needs to report a crash loop.
    """
    for _ in range(LOOP_ENDS):
        if await node.state() == "dead":
            if await broken_disk(node):  # its crashes would be the fault of this machine
                return
            await cluster.restart(node.name)
        elif not any(end.ago_ns < LIVES_S * 1e9 for end in await node.ends()):
            return  # it runs, and has not exited lately
        try:
            async with asyncio.timeout(LIVES_S):
                while await node.state() != "dead":
                    await asyncio.sleep(POLL_S)
        except TimeoutError:
            return  # the server has stayed up
