"""Lost answer: the server executes a request, but its response is dropped. A retry executes the request twice."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from kingslayer.api.relays import Trouble
from kingslayer.nemesis.connections import LossParams, choose_loss, connection_family


class LoseAnswerParams(LossParams, frozen=True):
    """Each client connection loses an answer, after the server has executed the request, and all later data."""

    def trouble(self) -> Trouble:
        return Trouble("lose", "answers", self.after, hangs=self.hangs)


def choose(random: Random, nodes: Sequence[str]) -> LoseAnswerParams:
    """Choose random target nodes, and after how many messages each client connection loses a response."""
    return LoseAnswerParams(*choose_loss(random, nodes))


FAMILY = connection_family(
    "lose-answer", "loses an answer of each connection, which then hangs or is reset", LoseAnswerParams, choose
)
