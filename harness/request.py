"""A request: one run to do."""

from __future__ import annotations

from typing import Any

import msgspec

from kingslayer.options.config import RunConfig


class Request(msgspec.Struct, frozen=True):
    """What was asked of one run. Only `config` decides what the run does; the rest tells a session who has asked.

    Attributes:
        config: the settings, as users spell them.
        test: the id of the suite's test.
        seed_offset: the increase of that test's seed, for a further run.
        drawn: the settings that a further run adds to its test, and that a command must name to repeat it.
        is_swarm: its load was drawn, so it may starve a correct server.
        case: the key of the regression case.
        variant: tells apart the rows of a night that have the same system, workload and faults.
        group: requests with the same group and seed can share a cluster.
        may_miss: it is no failure if its faults are unsupported, or do not bring about their situation.
        is_retry: it is the second attempt after such a miss.
    """

    config: RunConfig
    test: str = ""
    seed_offset: int = 0
    drawn: dict[str, Any] = {}
    is_swarm: bool = False
    case: str = ""
    variant: str = ""
    group: str = ""
    may_miss: bool = False
    is_retry: bool = False
