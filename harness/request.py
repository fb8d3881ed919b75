"""A request: one run to do."""

from __future__ import annotations

from enum import Enum, auto
from functools import cached_property
from typing import Any, Literal, NamedTuple

import msgspec

from kingslayer.history.op import SCRIPT
from kingslayer.nemesis.scenarios import Scenario, scenario_in
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.options.config import RunConfig


class Origin(Enum):
    """Where the faults of a run come from."""

    RANDOM = auto()
    """They are drawn from some families, or from none."""
    SCENARIO = auto()
    WRITTEN = auto()
    """A user's TOML file or script lists them."""
    STORED = auto()
    """They are those of an earlier run, which this one replays."""
    TEST = auto()
    """An experiment injects them while it runs."""


class Faults(NamedTuple):
    """The faults that a request asks for. A replay has a scenario, too, if its first run had one."""

    origin: Origin
    scenario: Scenario | None


class Request(msgspec.Struct, frozen=True, dict=True):
    """What was asked of one run. `config` and `is_experiment` decide what it does; the rest is for a session.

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
        is_experiment: a test directs the run.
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
    is_experiment: bool = False

    @cached_property
    def faults(self) -> Faults:
        """Its faults, which are parsed at the first use.

        Raises:
            UsageError: a scenario is combined with other faults, or its file is invalid.
        """
        config = self.config
        scenario = scenario_in(config.nemesis)
        if self.is_replay:
            origin = Origin.STORED
        elif self.is_experiment:
            origin = Origin.TEST
        elif scenario:
            origin = Origin.SCENARIO
        elif SCRIPT in config.options or any(name.endswith(SUFFIX) for name in config.nemesis):
            origin = Origin.WRITTEN
        else:
            origin = Origin.RANDOM
        return Faults(origin, scenario)

    @property
    def is_replay(self) -> bool:
        """Whether it injects the stored faults of an earlier run."""
        return bool(self.config.schedule)

    def leaves_open(self, key: Literal["time_limit", "concurrency", "rate", "op_timeout"]) -> bool:
        """Return whether the user gave no value for an option, so that the run may fit it to the cluster."""
        return key in self.config.adapts
