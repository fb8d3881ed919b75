"""The child process of boot_in_child.py."""

from __future__ import annotations

import asyncio
import itertools
import signal
import sys
import time
from fnmatch import fnmatch
from typing import TYPE_CHECKING, Final

import msgspec

from kingslayer.api.errors import ClusterError, ContractError, HarnessError
from kingslayer.api.nodes import Node, assertions_file
from kingslayer.api.topology import topology_of
from kingslayer.clusters.agent.image_root import CHANGES
from kingslayer.clusters.systems.described.system import DescribedSystem
from kingslayer.harness.cluster.boot_in_child import GRANT, NO_DATA
from kingslayer.harness.cluster.cluster import Cluster, output_of_boot
from kingslayer.harness.cluster.evidence.refused_writes import READ_ONLY
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.run.signals.interrupt import may_block_s, run, stopped_by_signals, unless
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.options.config import RunConfig

if TYPE_CHECKING:
    from kingslayer.clusters.backends.host_view import HostView

LOAD_S: Final = 3.0
"""How long nodes without a file get requests. A server may write in batches, or on a timer."""
SHUTDOWN_S: Final = 2.0

_NOT_DATA: Final = (
    "*.pyc",
    "*.pid",
    ".kingslayer-canary",
    assertions_file("*"),
    f"{CHANGES}/started",
    f"{CHANGES}/*/etc/*",
)
"""The files that the agent or a runtime writes, whatever the server does."""


def main() -> None:
    """Boot the system of the RunConfig on stdin, and remove it. The last line on stderr explains a failure."""
    config = msgspec.json.decode(sys.stdin.buffer.read(), type=RunConfig)
    try:
        testbed = Testbed.open(config, Quiet())
        run(_boot(testbed, config))
    except HarnessError as error:
        sys.exit(error.message.partition("\n")[0])


async def _boot(testbed: Testbed, config: RunConfig) -> None:
    """Start machines with the instrumentation that the suite would use, boot the system, and remove them."""
    stop = Stop()
    parts = testbed.usual_parts(testbed.possible(config))  # a container engine may refuse the disks, too
    with stopped_by_signals(stop, Quiet().warn, may_block_s(testbed.system)):
        async with testbed.cluster(config, stop, parts) as cluster:
            try:
                await unless(stop, cluster.boot())
            except (ClusterError, ContractError) as error:
                if advice := await _how_to_grant(cluster, error):
                    sys.stdout.write(f"\n{GRANT}{advice}\n")
                raise
            if await unless(stop, _keeps_no_data(cluster)):
                sys.stdout.write(f"\n{NO_DATA}\n")


async def _how_to_grant(cluster: Cluster, error: HarnessError) -> str:
    """Return the advice about `files` after a failed boot; "" if no hidden file can be the cause."""
    view: HostView | None = getattr(cluster.backend, "view", None)
    if view is None:
        return ""
    output = await output_of_boot(error, cluster.machines.values())
    has_only_tried_to_write = READ_ONLY.search(output) and not view.missed_in(output)
    return "" if has_only_tried_to_write else view.advice_for(output)


async def _keeps_no_data(cluster: Cluster) -> bool:
    """Return whether the nodes write no data file, even after some load on each of them and a clean shutdown.

    Only described replicas of a shared service are tested, unless they are already known to be stateless.
    """
    system = cluster.system
    topology = topology_of(system)
    needs_check = topology.has_plain_replicas and not topology.is_stateless
    if not needs_check or not isinstance(system, DescribedSystem) or await _has_data(cluster, system):
        return False

    nodes = cluster.nodes.values()
    numbers = itertools.count()
    end_s = time.monotonic() + LOAD_S
    try:
        while time.monotonic() < end_s:
            for node in nodes:
                await system.repeat_first_calls(node, next(numbers))
        if await _has_data(cluster, system):  # a clean shutdown may remove a journal
            return False
        await asyncio.gather(*map(_shut_down, nodes))
    except HarnessError:  # a node that does not serve may follow a leader
        return False
    return not await _has_data(cluster, system)


async def _shut_down(node: Node) -> None:
    """Ask a server to exit, and give it time to save what it has."""
    await node.signal(signal.SIGTERM)
    end_s = time.monotonic() + SHUTDOWN_S
    while time.monotonic() < end_s:
        if await node.state() == "dead":
            return
        await asyncio.sleep(0.05)


async def _has_data(cluster: Cluster, system: DescribedSystem) -> bool:
    """Return whether any node has a file besides its logs and its settings."""
    patterns = (*_NOT_DATA, *system.logs, *system.description.server.config)
    for node in cluster.nodes.values():
        for file in await node.data_files():
            if not any(fnmatch(file.path, pattern) for pattern in patterns):
                return True
    return False
