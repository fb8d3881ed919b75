"""Scenarios: system-independent fault schedules that each provoke one classic bug.

Each TOML file in this folder defines a scenario, and is found automatically. docs/reference/scenarios.md describes the
format.

Besides fixed faults, a scenario may have a *mix* of random faults, a walk, or episodes with drawn conditions.

Times are in failovers. Faults name nodes by role: "old-leader" leads when the sequence begins, and "old-side" is a
minority that includes it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.compat import forwarding
from kingslayer.nemesis.scenarios.conditions import NODES_FOR_FAILOVER as NODES_FOR_FAILOVER
from kingslayer.nemesis.scenarios.conditions import Conditions, choices_in, covers
from kingslayer.nemesis.scenarios.mix import Mix
from kingslayer.nemesis.scenarios.over_store import PLAYS
from kingslayer.nemesis.scenarios.traits import ranked, unranked
from kingslayer.nemesis.scenarios.walk import Walk
from kingslayer.nemesis.schedule.language import SUFFIX, FaultTable
from kingslayer.options.conditions import spelled_episodes
from kingslayer.options.config import RunConfig
from kingslayer.options.settings_files import read_toml
from kingslayer.promises import situations, store_situations

HINT: Final = "`kingslayer docs scenarios` shows the format"
FILES: Final = {path.stem: path for path in sorted(Path(__file__).parent.glob(f"*{SUFFIX}"))}
"""The scenarios that come with kingslayer, by name."""

Failovers = Annotated[float, msgspec.Meta(gt=0, le=1000)]


class ScenarioSpec(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The [scenario] table of a scenario file: the bug to provoke, and the requirements.

    docs/reference/scenarios.md has the keys that users need. These place a built-in scenario in the suite.

    Attributes:
        runs: how many of the `workloads` the suite runs.
        also: more traits or workloads that can detect the mistake. The suite runs each, except on a general store.
        consensus: whether it is about a leader or a replicated log. The suite then skips it for stateless or
            leaderless replicas over a shared service.
        suite: False if even the full suite leaves it out.
        own_primitives: the suite runs it only for users' primitives, and for those in each short suite.
        short_suite: the traits or workloads with which each short suite runs it. A system that has none of them gets
            the best one that it has.
        suite_s: its time limit in the suite, unless the user sets one.
        suite_rate: its rate in the suite, unless the user sets one.
        earlier_options: what earlier releases played in place of `options`. Their stored runs and cases keep it.
        few_conditions: replaces `conditions` for a general store.
        plays: its episodes, by their names in over_store.py.
        both_sides: in these episodes, scripts ask both the old leader and its successor.
    """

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
    episodes: Annotated[int, msgspec.Meta(ge=0, le=100)] = 0
    suite: bool = True
    own_primitives: bool = False
    short_suite: tuple[str, ...] = ()
    options: dict[str, str] = {}
    earlier_options: dict[str, str] = {}
    suite_s: Annotated[float, msgspec.Meta(ge=0)] = 0.0
    suite_rate: Annotated[float, msgspec.Meta(ge=0)] = 0.0
    even: bool = False
    small: bool = True
    in_seconds: bool = False
    failover: bool = False
    waits: bool = False
    always: str = ""
    conditions: tuple[str, ...] = ()
    few_conditions: tuple[str, ...] = ()
    plays: tuple[str, ...] = ()
    both_sides: bool = False

    def nodes_near(self, count: int) -> int:
        """Return `count`, or a nearby even node count if the scenario needs one: 3 and 5 both become 4.

        It rounds down, but not to 2, where no majority survives the loss of a node. A single node stays single.
        """
        if not self.even or count % 2 == 0 or count < NODES_FOR_FAILOVER:
            return count
        return max(count - 1, NODES_FOR_FAILOVER + 1)

    def first_choices(self) -> list[str]:
        """Return the scenario's preferred workloads, best first, followed by those that run under every scenario."""
        return ranked((*self.workloads, *unranked()))

    def seeing(self) -> list[str]:
        """Return all workloads that can detect the bug that this scenario provokes, best first.

        `workloads` are the scenario's first choices, and `also` lists further ones.
        """
        return ranked((*self.workloads, *self.also, *unranked()))


class ScenarioFault(FaultTable, frozen=True):
    """A table [[fault]] of a scenario. Its times are multiples of the cluster's failover time."""

    delay: Annotated[float, msgspec.Meta(ge=0)] = 0.0
    optional: bool = False
    sweep: dict[str, Annotated[list[Any], msgspec.Meta(min_length=1)]] = msgspec.field(default_factory=dict)


class Scenario(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename={"facts": "scenario", "faults": "fault"}
):
    """A parsed scenario file: a sequence of faults that provokes one classic bug, and that a run repeats."""

    facts: ScenarioSpec
    faults: list[ScenarioFault] = []
    mix: Mix | None = None
    walk: Walk | None = None

    def __post_init__(self) -> None:
        has_own_faults = self.faults or self.mix
        if self.facts.plays:
            if self.has_preset or self.facts.conditions or not self.facts.services:
                raise ValueError("`plays` needs `services = true`, and allows no other faults")
            if unknown := [name for name in self.facts.plays if name not in PLAYS]:
                raise ValueError(f"`plays` has {unknown[0]!r}, which is not one of {', '.join(PLAYS)}")
        elif not (self.has_preset or self.facts.conditions):
            raise ValueError("a scenario needs a [[fault]], a [mix], a [walk] or `conditions`")
        if self.walk and (has_own_faults or self.facts.nodes_min < NODES_FOR_FAILOVER):
            raise ValueError("a [walk] needs three nodes, and plans all faults itself: it allows no [[fault]] or [mix]")

    @property
    def has_preset(self) -> bool:
        """Whether the scenario has faults for a run without conditions."""
        return bool(self.faults or self.mix or self.walk)

    def under(self, options: Mapping[str, Any]) -> Scenario:
        """Return the scenario as a run with these options plays it: with its conditions, or else with its preset."""
        episodes = spelled_episodes(options) or ([] if self.has_preset else self.facts.conditions)
        facts = replace(self.facts, conditions=tuple(episodes))
        if self.walk or not episodes:
            return replace(self, facts=facts)
        return Scenario(replace(facts, episodes=len(episodes), waits=False))

    def without(self, families: Collection[str]) -> Scenario:
        """Return a copy without these families among its optional and random faults, unless none would remain.

        A run uses this to drop the faults that its backend or system does not support. If a list would become empty, it
        stays whole, so the run reports the unsupported fault instead of passing without any.
        """
        faults = [fault for fault in self.faults if not (fault.optional and fault.kind in families)] or self.faults
        mix = self.mix
        if mix:
            remaining = [fault for fault in mix.faults if fault.kind not in families]
            mix = replace(mix, faults=remaining or mix.faults)
        walk = self.walk
        if walk:
            walk = replace(walk, faults=tuple(kind for kind in walk.faults if kind not in families))
        return replace(self, faults=faults, mix=mix, walk=walk)

    def aims_at_leader(self) -> bool:
        """Return whether the scenario must know the leader: it expects an election, or its faults target the leader.

        Targets are ignored if the nodes keep their state in a shared service, because they are then interchangeable.
        """
        node_lists = [fault.params.get(key) for fault in self.faults for key in ("nodes", "order")]
        targets_leader = any(
            role in ("old-leader", "old-side") for value in node_lists if isinstance(value, list) for role in value
        )
        if not self.has_preset:
            targets_leader = any(str(text).startswith("leader") for text in self.facts.conditions)
        return bool(self.facts.new_leaders) or (targets_leader and not self.facts.services)

    def families(self) -> list[str]:
        """Return the distinct fault families that the scenario uses. Of drawn conditions, only `always` counts."""
        if self.facts.plays:  # it needs none of them, but leaves out the episodes that it cannot have
            return []
        if not self.has_preset:
            return Conditions(**{name: words[0] for name, words in choices_in(self.facts.always).items()}).families()
        mixed = [fault.kind for fault in self.mix.faults] if self.mix else []
        walked = ["partition", *self.walk.faults] if self.walk else []
        return list(dict.fromkeys([fault.kind for fault in self.faults] + mixed + walked))


@cache
def shipped(name: str) -> Scenario:
    """Return the built-in scenario with this name. It also plays the episode of each situation that names it."""
    scenario = read_toml(FILES[name], Scenario, HINT)
    facts = scenario.facts
    if facts.plays:
        wanted = (row.episode for row in store_situations.ROWS if row.scenario == name)
        return replace(
            scenario, facts=replace(facts, plays=(*facts.plays, *(p for p in wanted if p not in facts.plays)))
        )

    episodes = [row.episode for row in situations.ROWS if row.scenario == name and row.episode]
    conditions = _with_episodes(facts.conditions, facts.always, episodes)
    few_conditions = _with_episodes(facts.few_conditions, facts.always, episodes) if facts.few_conditions else ()
    return replace(scenario, facts=replace(facts, conditions=conditions, few_conditions=few_conditions))


def _with_episodes(texts: Sequence[str], always: str, episodes: Sequence[str]) -> tuple[str, ...]:
    """Return the conditions of a scenario's file, and then the episodes that none of them covers."""
    played = [*texts]
    for episode in episodes:
        if not any(covers(text, episode, always) for text in played):
            played.append(episode)
    return tuple(played)


def scenario_in(nemesis: Sequence[str]) -> Scenario | None:
    """Return the scenario that --nemesis names, by its name or by a user's file; None if it names none.

    Raises:
        UsageError: the scenario is combined with other faults, or its file is invalid.
    """
    name = next((name for name in nemesis if name in FILES or _is_scenario_file(name)), None)
    if name is None:
        return None
    if len(nemesis) > 1:
        raise UsageError(
            f"--nemesis {','.join(nemesis)} combines a scenario with other faults, but a scenario must run alone",
            f"use --nemesis {name}",
        )
    return shipped(name) if name in FILES else read_toml(Path(name), Scenario, HINT)


def scenario_of(config: RunConfig) -> Scenario | None:
    """Return the scenario of a run, under the conditions that the run asks for. Raises as `scenario_in`."""
    scenario = scenario_in(config.nemesis)
    return scenario.under(config.options) if scenario else None


def _is_scenario_file(name: str) -> bool:
    """Return whether a name is a TOML file with a [scenario] table. Other TOML files are plain schedules."""
    return name.endswith(SUFFIX) and Path(name).is_file() and "scenario" in read_toml(Path(name), dict[str, Any])


forwarding.restore(__name__)
