"""The child process of boot_in_child.py."""

from __future__ import annotations

import sys
from fnmatch import fnmatch
from typing import Final

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.api.nodes import assertions_file
from kingslayer.clusters.agent.image_root import CHANGES
from kingslayer.clusters.systems.described.system import DescribedSystem
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.signals.interrupt import may_block_s, run, stopped_by_signals, unless
from kingslayer.harness.signals.stop import Stop
from kingslayer.harness.subjects.cluster.boot_in_child import NO_DATA
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.session import Session
from kingslayer.options.config import RunConfig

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
        testbed = Session.open(config, Quiet())
        run(_boot(testbed, config))
    except HarnessError as error:
        sys.exit(error.message.partition("\n")[0])


async def _boot(testbed: Session, config: RunConfig) -> None:
    """Start machines with the instrumentation that the suite would use, boot the system, and remove them."""
    stop = Stop()
    parts = testbed.usual_parts(testbed.possible(config))  # an engine may refuse the disks, too
    with stopped_by_signals(stop, Quiet().warn, may_block_s(testbed.system)):
        async with testbed.cluster(config, stop, parts) as cluster:
            await unless(stop, cluster.boot())
            if cluster.services and not await _has_data(cluster):
                sys.stdout.write(f"\n{NO_DATA}\n")


async def _has_data(cluster: Cluster) -> bool:
    """Return whether any node has a file besides its logs and its settings."""
    system = cluster.system
    settings = system.description.server.config if isinstance(system, DescribedSystem) else {}
    patterns = (*_NOT_DATA, *system.logs, *settings)
    for node in cluster.nodes.values():
        for file in await node.data_files():
            if not any(fnmatch(file.path, pattern) for pattern in patterns):
                return True
    return False
