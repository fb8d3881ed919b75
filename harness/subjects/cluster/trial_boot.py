"""The child process with which default_backend.py finds out whether a system boots on a backend."""

from __future__ import annotations

import sys

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.signals.interrupt import may_block_s, run, stopped_by_signals, unless
from kingslayer.harness.signals.stop import Stop
from kingslayer.harness.subjects.cluster.session import Session
from kingslayer.options.config import RunConfig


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
