"""Scenarios: schedules that each look for one classic mistake, and know nothing of any one server.

Each TOML file in this folder is one, and needs no other entry. docs/scenarios.md describes the format.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.compat import forwarding
from kingslayer.nemesis.schedule.language import SUFFIX, FaultTable
from kingslayer.options.settings_files import read_toml

HINT: Final = "`kingslayer docs scenarios` shows the format"
FILES: Final = {path.stem: path for path in sorted(Path(__file__).parent.glob(f"*{SUFFIX}"))}
"""The scenarios that come with kingslayer, by name."""
NODES_FOR_FAILOVER: Final = 3
"""A smaller cluster has no majority without its leader, so it need not elect another."""

Failovers = Annotated[float, msgspec.Meta(gt=0, le=1000)]


class ScenarioSpec(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The table [scenario]. docs/scenarios.md explains the keys."""

    mistake: str
    reaches: str
    workloads: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)] = ("register",)
    runs: Annotated[int, msgspec.Meta(ge=1)] = 1
    new_leaders: Annotated[int, msgspec.Meta(ge=0)] = 0
    rest: Failovers = 1.0
    op_timeout: Failovers | None = None
    least_failover_s: Annotated[float, msgspec.Meta(ge=0, le=3600)] = 0.0
    also: tuple[str, ...] = ()
    nodes_min: Annotated[int, msgspec.Meta(ge=1)] = NODES_FOR_FAILOVER
    services: bool = False
    consensus: bool = False
    optional_line: bool = False

    def seeing(self) -> list[str]:
        """Return all workloads that can detect the mistake, best first."""
        return list(dict.fromkeys((*self.workloads, *self.also)))


class ScenarioFault(FaultTable, frozen=True):
    """A table [[fault]] of a scenario. Its times are in failovers."""

    delay: Annotated[float, msgspec.Meta(ge=0)] = 0.0


class Scenario(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename={"facts": "scenario", "faults": "fault"}
):
    """The whole file. Its faults are one episode, which a run repeats."""

    facts: ScenarioSpec
    faults: Annotated[list[ScenarioFault], msgspec.Meta(min_length=1)]

    def aims_at_leader(self) -> bool:
        """Return whether it matters which node leads. Replicas over a service are all alike."""
        named = [fault.params.get(key) for fault in self.faults for key in ("nodes", "order")]
        has_role = any(role in ("old-leader", "old-side") for each in named if isinstance(each, list) for role in each)
        return bool(self.facts.new_leaders) or (has_role and not self.facts.services)

    def families(self) -> list[str]:
        """Return the families of its faults, each once."""
        return list(dict.fromkeys(fault.kind for fault in self.faults))


@cache
def shipped(name: str) -> Scenario:
    """Return the built-in scenario with this name."""
    return read_toml(FILES[name], Scenario, HINT)


def scenario_in(nemesis: Sequence[str]) -> Scenario | None:
    """Return the scenario that --nemesis names, by its name or by a user's file; None if it names none.

    Raises:
        UsageError: it stands beside other names, or its file is wrong.
    """
    name = next((name for name in nemesis if name in FILES or _is_file_of_one(name)), None)
    if name is None:
        return None
    if len(nemesis) > 1:
        raise UsageError(
            f"--nemesis {','.join(nemesis)} combines a scenario with other faults, but a scenario must run alone",
            f"use --nemesis {name}",
        )
    return shipped(name) if name in FILES else read_toml(Path(name), Scenario, HINT)


def _is_file_of_one(name: str) -> bool:
    return name.endswith(SUFFIX) and Path(name).is_file() and "scenario" in read_toml(Path(name), dict[str, Any])


forwarding.restore(__name__)
