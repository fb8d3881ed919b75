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
        session = Session.open(config, Quiet())
        run(_boot(session, config))
    except HarnessError as error:
        sys.exit(error.message.partition("\n")[0])


async def _boot(session: Session, config: RunConfig) -> None:
    stop = Stop()
    parts = session.usual_parts(session.possible(config))  # an engine may refuse the disks, too
    with stopped_by_signals(stop, Quiet().warn, may_block_s(session.system)):
        async with session.cluster(config, stop, parts) as cluster:
            await unless(stop, cluster.boot())
