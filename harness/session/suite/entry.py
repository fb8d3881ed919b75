"""A test of the suite, as data."""

from __future__ import annotations

from enum import Enum
from typing import Final, NamedTuple

from kingslayer.workloads import suite

UNFIT: Final = "the scenario does not fit"
SWARM: Final = "swarm"
"""The scenario of the swarm runs: dense faults of a random subset of all families."""
OWN_FAULTS: Final = "own-faults"
"""The name of the test that injects the user's own faults, and performs the system's actions."""
LEFT: Final = "left to the full suite, which --cluster-full runs; other seeds also choose other tests"


class Function(Enum):
    """The test functions of workloads/suite.py."""

    LIFE_CYCLES = suite.test_life_cycles.__name__
    RACES = suite.test_races.__name__
    WORKLOAD = suite.test_workload.__name__
    SCENARIO = suite.test_scenario.__name__

    @property
    def id(self) -> str:
        """What pytest calls the function."""
        return f"{suite.__name__}::{self.value}"

    @property
    def is_scripted(self) -> bool:
        """Whether clients play scripts without faults."""
        return self in (Function.LIFE_CYCLES, Function.RACES)


class SuiteTest(NamedTuple):
    """A test function with its arguments.

    Attributes:
        name: the part of its id in brackets.
        faults: a scenario, or fault families with commas between them.
        why_unfit: why it cannot apply to the system; empty if it can.
    """

    function: Function
    name: str
    workload: str
    faults: str
    why_unfit: str = ""

    @property
    def id(self) -> str:
        """What pytest calls the test."""
        return f"{self.function.id}[{self.name}]"

    @property
    def scenario(self) -> str:
        """Its scenario; empty if it has none."""
        return self.faults if self.function is Function.SCENARIO else ""

    @property
    def topic(self) -> str:
        """Its scenario, or else its name."""
        return self.scenario or self.name
