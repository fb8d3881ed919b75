"""Reset: the open connections of clients are reset at both ends, and so is each new one until the heal."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from kingslayer.api.relays import Trouble
from kingslayer.nemesis.connections import ConnectionParams, connection_family
from kingslayer.nemesis.targets import pick


class ResetParams(ConnectionParams, frozen=True):
    """[Client connections](#connections) are reset, and so is each new one until the heal."""

    def trouble(self) -> Trouble:
        return Trouble("reset")


def choose(random: Random, nodes: Sequence[str]) -> ResetParams:
    """Choose random nodes whose client connections are reset."""
    return ResetParams(*pick(random, nodes))


FAMILY = connection_family("reset", "resets clients' connections, and each new one until the heal", ResetParams, choose)
