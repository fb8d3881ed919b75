"""Cut: connections are closed after some bytes, so the client or the server reads half a message."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Annotated, get_args

import msgspec

from kingslayer.api.relays import Direction, Trouble
from kingslayer.nemesis.connections import ConnectionParams, connection_family
from kingslayer.nemesis.family import log_uniform
from kingslayer.nemesis.targets import pick


class CutParams(ConnectionParams, frozen=True):
    """Client connections close in the middle of a message."""

    direction: Direction = "answers"
    """Whether the bytes of requests or of answers are counted."""
    after_bytes: Annotated[int, msgspec.Meta(ge=0, le=1_000_000)] = 1
    """The number of bytes that each connection passes before it is closed."""

    def trouble(self) -> Trouble:
        return Trouble("cut", self.direction, self.after_bytes)


def choose(random: Random, nodes: Sequence[str]) -> CutParams:
    """Choose random target nodes, a direction, and the number of bytes after which connections close.

    The scale is logarithmic, so cuts within the first few bytes and cuts far into the stream are both common.
    """
    return CutParams(*pick(random, nodes), random.choice(get_args(Direction)), round(log_uniform(random, 1, 2000, 3)))


FAMILY = connection_family(
    "cut", "closes each client connection after some bytes of its requests or answers", CutParams, choose
)
