"""Delayed answers: responses arrive late, possibly after a granted lease has expired or the client has timed out."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Annotated

import msgspec

from kingslayer.api.relays import Trouble
from kingslayer.nemesis.connections import ConnectionParams, connection_family
from kingslayer.nemesis.family import log_uniform
from kingslayer.nemesis.targets import pick


class DelayAnswerParams(ConnectionParams, frozen=True):
    """Answers on client connections arrive late."""

    delay_ms: Annotated[float, msgspec.Meta(ge=10, le=3_600_000)] = 1000.0
    """How long each answer is held back. The heal ends that early."""

    def trouble(self) -> Trouble:
        return Trouble("delay", "answers", delay_ms=self.delay_ms)


def choose(random: Random, nodes: Sequence[str]) -> DelayAnswerParams:
    """Choose random target nodes, and a response delay between 50 ms and 5 s."""
    return DelayAnswerParams(*pick(random, nodes), log_uniform(random, 50, 5000, 2))


FAMILY = connection_family("delay-answer", "delays each answer on clients' connections", DelayAnswerParams, choose)
