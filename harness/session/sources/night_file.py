"""Parses the TOML file of a nightly campaign; see docs/reference/hunts.md."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any, Final, TypeVar

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.border import ByName
from kingslayer.harness.cluster.configure import read_options
from kingslayer.harness.cluster.registry import version_for_batch
from kingslayer.harness.session.outcome import combination
from kingslayer.harness.session.sources.combinations import combinations
from kingslayer.harness.session.sources.rows import Series
from kingslayer.nemesis.schedule.language import SUFFIX
from kingslayer.options import settings_files
from kingslayer.options.config import OPTIONS, RunConfig, families
from kingslayer.options.option import Option, duration_s

T = TypeVar("T")
Count = Annotated[int, Meta(ge=1, le=10**9)]
Positive = Annotated[float, Meta(gt=0, le=1e6)]
Names = Annotated[tuple[str, ...], Meta(min_length=1)]


KEYS: Final = tuple(key for key in OPTIONS if key not in ("workload", "nemesis", "seed", "schedule"))
"""The run options that a [[runs]] table may set directly. The remaining options are set for each run by the planner."""
TIME_LIMIT_S: Final = 30.0
_HINT: Final = "`kingslayer docs hunts` describes the file"


class Runs(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One [[runs]] table of a campaign file. It stands for every combination of its systems, workloads and faults.

    In place of systems, a table can have `tests` of libraries and job queues, or the options of a Maelstrom test. The
    table's general run options (KEYS) are parsed separately.
    """

    systems: tuple[str, ...] = ()
    tests: tuple[str, ...] = ()
    maelstrom: dict[str, Any] = {}
    workloads: tuple[str, ...] = ()
    faults: Names = ("common",)
    seeds: Count | None = None
    weight: Positive = 1.0


OTHER_TABLES: Final = ByName[Callable[[Runs, Path], Iterator[RunConfig]]](
    {"tests": "kingslayer.addons.libraries.night:runs_of", "maelstrom": "kingslayer.addons.maelstrom.night:runs_of"}
)
"""For each key that can stand in place of `systems`, what yields the table's runs. Paths are relative to a folder."""


class NightFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parsed TOML file of a nightly campaign. Each table in `runs` inherits missing keys from `defaults`."""

    runs: Annotated[tuple[dict[str, object], ...], Meta(min_length=1)]
    defaults: dict[str, object] = {}
    minutes: Positive | None = None
    seed: Annotated[int, Meta(ge=0, le=10**15)] | None = None
    jobs: Count = 1
    known: str = "known.toml"
    budget: str = msgspec.field(default="", name="for")
    keep_valid: bool = True

    def __post_init__(self) -> None:
        # Reading `seconds` also checks that `for` is a valid duration.
        if self.seconds and self.budget and self.minutes:
            raise ValueError("`for` and `minutes` both set the campaign's time budget: give only one of them")

    @property
    def seconds(self) -> float:
        """The campaign's time budget in seconds, after which no new run starts. Infinite if the file sets none."""
        return duration_s(self.budget) if self.budget else 60 * (self.minutes or math.inf)


def read_toml(path: Path, kind: type[T]) -> T:
    """Parse a campaign's TOML file into the type `kind`. Errors point to the manual's page on nightly runs."""
    return settings_files.read_toml(path, kind, _HINT)


def series_of(night: NightFile, path: Path) -> list[Series]:
    """Expand the [[runs]] tables into one Series for each combination of system, workload and faults.

    Raises:
        UsageError: a key, a name or a version is unknown, or a series is there twice.
    """
    by_command: dict[str, Series] = {}
    for number, table in enumerate(night.runs, 1):
        try:
            given = {"time_limit": TIME_LIMIT_S} | night.defaults | table
            runs = msgspec.convert({key: value for key, value in given.items() if key not in KEYS}, Runs)
            values = read_options({key: value for key, value in given.items() if key in KEYS})
            seeds = runs.seeds or (None if night.seconds < math.inf else 1)
            configs = _configs(runs, values, path.parent) if runs.systems else _others(runs, table, path.parent)
            for config in configs:
                if config.command() in by_command:
                    raise UsageError(
                        f"{' '.join(combination(config))} is listed twice in the file",
                        "list each combination once; to run it more often, use `weight` or `seeds`",
                    )
                by_command[config.command()] = Series(config, seeds, runs.weight, f"(table {number})")
        except msgspec.ValidationError as error:
            hint = f"the keys are {', '.join((*Runs.__struct_fields__, *KEYS))}"
            raise UsageError(
                f"{path}: [[runs]] number {number} or [defaults] has an invalid setting: {error}", hint
            ) from None
        except UsageError as error:
            raise UsageError(f"{path}: [[runs]] number {number}: {error.message}", error.hint) from None

    # Only series that share a combination need their table's number as a label.
    counts = Counter(combination(entry.config) for entry in by_command.values())
    return [
        entry if counts[combination(entry.config)] > 1 else entry._replace(variant="") for entry in by_command.values()
    ]


def _others(runs: Runs, table: Mapping[str, object], folder: Path) -> Iterator[RunConfig]:
    """Yield the runs of a library or Maelstrom table. Cluster options in [defaults] do not apply to them."""
    if bool(runs.tests) == bool(runs.maelstrom):
        raise UsageError("the table needs exactly one of the keys `systems`, `tests` and `maelstrom`", _HINT)
    if cluster_keys := sorted(table.keys() - {"tests", "maelstrom", "seeds", "weight"}):
        raise UsageError(
            f"`{cluster_keys[0]}` applies only to a [[runs]] table with `systems`",
            "remove the key here, and set the option in the test's own code or in the `maelstrom` table",
        )
    yield from OTHER_TABLES["tests" if runs.tests else "maelstrom"](runs, folder)


def _configs(runs: Runs, values: Mapping[str, Any], folder: Path) -> Iterator[RunConfig]:
    """Yield the runs of a table with `systems`. Its paths are relative to `folder`."""
    if runs.tests or runs.maelstrom:
        raise UsageError(
            "the table combines `systems` with `tests` or `maelstrom`",
            "put each of these keys in a separate [[runs]] table",
        )
    values = {key: as_typed(OPTIONS[key], value, folder) for key, value in values.items()}
    faults = [(str(folder / text),) if text.endswith(SUFFIX) else families(text) for text in runs.faults]
    systems = [str(folder / text) if SUFFIX in text else text for text in runs.systems]
    for system in systems:
        configs = combinations([system], runs.workloads, faults, values)
        version = version_for_batch(configs[0]) if configs else ""
        yield from (replace(config, version=version) for config in configs)


def as_typed(option: Option, value: Any, folder: Path) -> Any:
    """Convert a TOML value to its command-line form. Paths are relative to `folder`."""
    if option.kind is dict:
        return {name: str(item) for name, item in msgspec.convert(value, dict[str, str | int | float]).items()}
    # A value counts as a path only if it exists, and as a folder only if it also has a slash.
    if (
        option.is_path
        and isinstance(value, str)
        and ((folder / value).is_file() or ("/" in value and (folder / value).is_dir()))
    ):
        return str(folder / value)
    return value
