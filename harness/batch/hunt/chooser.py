"""Chooses the workload, the settings and the faults of each run of a hunt. Its seed and its number decide them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.config import RunConfig
from kingslayer.effects import Effect
from kingslayer.errors import UsageError
from kingslayer.harness.batch.hunt.mixes import mix_file
from kingslayer.harness.batch.night.published import why_unpromised
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.batch.place import Place
from kingslayer.harness.cluster import session
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.registry import node_count, system_of
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.run.store import RunFolder
from kingslayer.nemesis import FAMILIES, family
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.nemesis.schedule.run_plan import GROUPS, expand

T = TypeVar("T")

VALUES: Final[Mapping[str, Sequence[float]]] = {
    "nodes": (1, 1, 3, 3, 3, 3, 5),
    "concurrency": (6, 20, 20, 60),
    "rate": (100.0, 300.0, 1000.0),
    "op_timeout": (0.3, 1.0, 1.0, 3.0, 8.0),
    "interval": (2.0, 2.0, 3.0, 6.0),
}
"""The options of a run that a hunt varies. A value that stands twice comes twice as often."""
FAULTS: Final = 4
"""A run has time for so many."""
OF_SYSTEMS: Final = ("settings", "entries")
OF_WORKLOADS: Final = ("keys", "hot_keys", "old_reads")
"""The options that it varies, of shipped systems and of workloads. None of their values weakens a promise.
The default, which everybody tests, comes half as often as another value."""
NONE: Final = "none"
DRAWS_MAX: Final = 50


class Hunt(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the user has decided. The same again resumes an unfinished hunt.

    Attributes:
        system: as users type it.
        workloads, faults: the names to choose among. Empty: all that are possible and promised.
        values: of options that all runs have, by key.
    """

    system: str
    workloads: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    values: dict[str, Any] = {}


class Choice(NamedTuple):
    """A run, and its main family of faults."""

    config: RunConfig
    main: str


class Chooser:
    """Knows what is possible in a hunt.

    Attributes:
        base: a run without faults, with the settings that all runs share.
        workloads, families: among which it chooses.
        left_out: the possible families under which the system promises nothing, each with the reason.

    Raises:
        UsageError: a name or an option is wrong, or no run is possible.
        ClusterError: no backend works.
    """

    def __init__(self, hunt: Hunt, place: Place) -> None:
        self._hunt = hunt
        self._given = dict(hunt.values)
        first = configure(hunt.system, self._given)
        self._system = system = system_of(first)
        self._session = None
        with place.checking():
            self._session = session.Session.find(first)
        self._varied = {key: values for key, values in VALUES.items() if key not in self._given}
        if first.hosts or node_count(first.system):
            self._varied.pop("nodes", None)
        self._offered = getattr(system, "options", {}) if first.system in SYSTEMS else {}
        names = hunt.workloads or session.workloads_for_bug(system, first.options.get("bug")) or ["register"]
        self.workloads = self._possible(names, lambda name: self._plain(first, name), is_named=bool(hunt.workloads))
        self.base = replace(self._plain(first, self.workloads[0]), version=system.version)
        if "fsync" in self._offered:
            flushing = replace(self.base, options={"fsync": "on"} | self.base.options)
            with suppress(UsageError):  # this version cannot
                system_of(flushing)
                self.base, self._given["options"] = flushing, flushing.options
        self.left_out: dict[str, str] = {}
        self.families = self._families()

    def _plain(self, config: RunConfig, workload: str) -> RunConfig:
        return replace(config, workload=workload, nemesis=())

    def _families(self) -> list[str]:
        named = [name for name in self._hunt.faults if name not in GROUPS]
        if files := [name for name in named if name.endswith(SUFFIX)]:
            raise UsageError(
                f"a hunt chooses its own faults, and cannot use {files[0]}", "name families, or do a night"
            )
        usual = [name for name, each in FAMILIES.items() if self.base.upgrade_to or not each.needs_next_version]
        usual = [name for name in usual if Effect.DAMAGES_DATA not in family(name).effects]
        grouped = expand(name for name in self._hunt.faults if name in GROUPS)
        others = [name for name in usual if name not in named and (name in grouped or not self._hunt.faults)]
        others = [name for name in others if not self._refusal(self._under(name))]
        self.left_out = {name: why for name in others if (why := self._why_never(name))}
        named = self._possible(named, self._under, is_named=True) if named else []
        chosen = [*named, *(name for name in others if name not in self.left_out)]
        return chosen if chosen and self._hunt.faults else [*chosen, NONE]

    def _under(self, name: str) -> RunConfig:
        return replace(self.base, nemesis=() if name == NONE else (name,))

    def _why_never(self, name: str) -> str:
        reasons = [why_unpromised(replace(self.base, workload=workload), name) for workload in self.workloads]
        return reasons[0] if all(reasons) else ""

    def _possible(self, names: Sequence[str], run: Callable[[str], RunConfig], *, is_named: bool) -> list[str]:
        """Return the names whose runs are possible. One must be; and all, if the user has named them."""
        refusals = {name: self._refusal(run(name)) for name in names}
        if (all, any)[is_named](refusals.values()):
            raise next(filter(None, refusals.values()))
        return [name for name, refusal in refusals.items() if refusal is None]

    def _refusal(self, config: RunConfig) -> UsageError | None:
        """Return why a run is not possible. Without a backend on this machine, only a worker can tell."""
        try:
            if self._session:
                self._session.prepare(config, Quiet())
        except UsageError as error:
            return error
        return None

    def learn(self, outcome: Outcome) -> None:
        """Drop a family that a run has refused. Some can tell only from the running server that they are impossible.

        Raises:
            UsageError: the user has named that family.
        """
        for name in tuple(self.families) if outcome.is_refused else ():
            if (outcome.summary.error or "").startswith(f"no {name} with "):
                if name in self._hunt.faults:
                    outcome.require_possible()
                self.families.remove(name)

    def choose(self, first_seed: int, number: int, folder: Path) -> Choice:
        """Return a run that is possible. Workloads and main families come in shuffled rounds, so each has its turn.

        Args:
            first_seed: of the hunt.
            number: of the run, from 0. Its seed is so much greater.
            folder: gets the file of its faults, if it needs one.

        Raises:
            UsageError: the given options allow hardly any run.
        """
        seed = first_seed + number
        random = Random(f"hunt-{seed}")  # noqa: S311 - reproducible, not secret
        bag = [name for name in self.families for _ in range(_weight(name))]
        workload = _in_rounds(self.workloads, f"workloads-{first_seed}", number)
        main = _in_rounds(bag, f"faults-{first_seed}", number)
        for _ in range(DRAWS_MAX):
            config = self._settings(random, workload, seed)
            promised = [name for name in bag if name == NONE or self._may_choose(config, name)] or [NONE]
            chosen = main if main in promised else random.choice(promised)
            config = self._with_faults(config, random, chosen, [name for name in promised if name != NONE], folder)
            if (refusal := self._refusal(config)) is None:
                return Choice(config, chosen)
        raise refusal or AssertionError

    def _may_choose(self, config: RunConfig, name: str) -> bool:
        return name in self._hunt.faults or not why_unpromised(config, name)

    def _settings(self, random: Random, workload: str, seed: int) -> RunConfig:
        values: dict[str, Any] = {key: random.choice(choices) for key, choices in self._varied.items()} | self._given
        if "time_limit" in values and "interval" in self._varied:
            values["interval"] = min(values["interval"], round(values["time_limit"] / (FAULTS + 1), 3))
        values.setdefault("time_limit", (FAULTS + 1) * values["interval"])
        made = workloads.find(workload)({})
        offered = {name: made.options[name] for name in OF_WORKLOADS if name in made.options}
        offered |= {name: self._offered[name] for name in OF_SYSTEMS if name in self._offered}
        options = {name: random.choice((*choices, *choices[1:])) for name, choices in offered.items()}
        varieties = [name.split("=") for name in self._system.facets if "=" in name]
        facets = {name: kind for name, kind in random.sample(varieties, len(varieties)) if name in made.facets}
        values |= {"options": options | values.get("options", {}), "facets": facets | values.get("facets", {})}
        config = configure(self._hunt.system, values | {"workload": workload, "seed": seed})
        return replace(config, version=self.base.version)

    def _with_faults(self, config: RunConfig, random: Random, main: str, bag: list[str], folder: Path) -> RunConfig:
        """Add the main family and up to two others. In half of the runs, a file says how they mix."""
        if main == NONE:
            return replace(config, nemesis=())
        bag = [name for name in bag if family(name).nodes_min <= config.nodes] or [main]
        common = [name for name in GROUPS["common"] if name in bag]
        others = [random.choice(random.choice((common or bag, bag))) for _ in range(random.randint(0, 2))]
        names = tuple(dict.fromkeys((main, *others)))
        if random.random() < 0.5:
            return replace(config, nemesis=names)
        text = mix_file(random, names, bag, config.time_limit_s, config.interval_s)
        return replace(config, nemesis=(str(RunFolder(folder).write(f"faults/{config.seed}{SUFFIX}", text)),))


def _weight(name: str) -> int:
    """Prefer faults with effects on servers, and most of all those at points: they have many sites to go through."""
    if name == NONE or not family(name).effects:
        return 1
    return 12 if family(name).decides else 4


def _in_rounds(items: Sequence[T], seed: str, number: int) -> T:
    turn, at = divmod(number, len(items))
    return Random(f"{seed}-{turn}").sample(items, len(items))[at]  # noqa: S311
