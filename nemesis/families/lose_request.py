"""A lost request: the server never sees it, and the client cannot tell that from a lost answer."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from kingslayer.api.relays import Trouble
from kingslayer.nemesis.connections import LossParams, choose_loss, connection_family


class LoseRequestParams(LossParams, frozen=True):
    """Each client connection loses a request before it reaches the server, and all later data."""

    def trouble(self) -> Trouble:
        return Trouble("lose", "requests", self.after, hangs=self.hangs)


def choose(random: Random, nodes: Sequence[str]) -> LoseRequestParams:
    """Choose random target nodes, and after how many messages each client connection loses a request."""
    return LoseRequestParams(*choose_loss(random, nodes))


FAMILY = connection_family(
    "lose-request", "loses a request of each connection, which then hangs or is reset", LoseRequestParams, choose
)
