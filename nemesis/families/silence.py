"""Silence: connections stay open and carry nothing, as behind a stuck proxy. After the heal, what was sent arrives."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from kingslayer.api.relays import Trouble
from kingslayer.nemesis.connections import ConnectionParams, connection_family
from kingslayer.nemesis.targets import pick


class SilenceParams(ConnectionParams, frozen=True):
    """[Client connections](#connections) stay open and carry nothing. The heal delivers the data that was held back."""

    def trouble(self) -> Trouble:
        return Trouble("silence")


def choose(random: Random, nodes: Sequence[str]) -> SilenceParams:
    """Choose random nodes whose client connections stall."""
    return SilenceParams(*pick(random, nodes))


FAMILY = connection_family("silence", "delays all data on client connections until the heal", SilenceParams, choose)
