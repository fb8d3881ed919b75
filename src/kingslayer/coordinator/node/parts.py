"""The classes that a node consists of. A deliberate bug puts another one in the place of a correct one."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from kingslayer.coordinator.machine.clock import LeaderClock
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.disk import NodeFile
from kingslayer.coordinator.node.reads import Reads
from kingslayer.coordinator.node.watches import ClientWatch
from kingslayer.coordinator.node.writes import Writes
from kingslayer.coordinator.raft import reads as confirmations
from kingslayer.coordinator.raft.contract import Effects
from kingslayer.coordinator.raft.core import Raft
from kingslayer.coordinator.raft.log import RaftLog
from kingslayer.coordinator.raft.members import Configurations
from kingslayer.coordinator.raft.messages import Message
from kingslayer.coordinator.raft.replication import Replication
from kingslayer.coordinator.raft.votes import Votes

Messages = Sequence[tuple[int, Message]]


def promises_wait(effects: Effects) -> tuple[Messages, Messages]:
    """Return the messages that can leave at once, and those that wait for the disk (§3.8, §10.2.1)."""
    return effects.now, effects.promises


def monotonic_us() -> int:
    """Return a clock that nobody sets, in microseconds."""
    return time.monotonic_ns() // 1000


class NodeComponents(NamedTuple):
    """The classes and functions of a correct node."""

    raft: type[Raft] = Raft
    log: type[RaftLog] = RaftLog
    members: type[Configurations] = Configurations
    votes: type[Votes] = Votes
    replication: type[Replication] = Replication
    confirmations: type[confirmations.UnconfirmedReads] = confirmations.UnconfirmedReads
    clock: type[LeaderClock] = LeaderClock
    state: type[ReplicatedState] = ReplicatedState
    writes: type[Writes] = Writes
    reads: type[Reads] = Reads
    watch: type[ClientWatch] = ClientWatch
    disk: type[NodeFile] = NodeFile
    order: Callable[[Effects], tuple[Messages, Messages]] = promises_wait
    now_us: Callable[[], int] = monotonic_us
