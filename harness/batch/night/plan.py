"""The file of a night, and the order of its runs. docs/how-to-night.md describes the file."""

from __future__ import annotations

import heapq
import itertools
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Annotated, NamedTuple, TypeVar

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from kingslayer import workloads
from kingslayer.config import RunConfig, families
from kingslayer.errors import UsageError
from kingslayer.harness.batch import campaign
from kingslayer.harness.batch.children import combination
from kingslayer.harness.cluster.registry import make_system
from kingslayer.nemesis.schedule.language import SUFFIX

T = TypeVar("T")
Count = Annotated[int, Meta(ge=1, le=10**9)]
Positive = Annotated[float, Meta(gt=0, le=1e6)]
Names = Annotated[tuple[str, ...], Meta(min_length=1)]


class Runs(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One table [[runs]]: each system with each workload and each choice of faults. The limits are those of `run`."""

    systems: Names
    workloads: tuple[str, ...] = ()
    faults: Names = ("common",)
    seeds: Count | None = None
    weight: Positive = 1.0
    nodes: Annotated[int, Meta(ge=1, le=99)] = 5
    time_limit: Annotated[float, Meta(ge=0.1)] = 30.0
    concurrency: Annotated[int, Meta(ge=1, le=10_000)] = 20
    rate: Annotated[float, Meta(ge=0)] = 500.0
    op_timeout: Annotated[float, Meta(ge=0.01)] = 1.0
    interval: Annotated[float, Meta(ge=0.5)] | None = None
    backend: str = ""
    facets: dict[str, str] = {}
    options: dict[str, str | int | float] = {}


class Night(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The whole file. Each table of `runs` has the values of `defaults` for the keys that it lacks."""

    runs: Annotated[tuple[dict[str, object], ...], Meta(min_length=1)]
    defaults: dict[str, object] = {}
    minutes: Positive | None = None
    seed: Annotated[int, Meta(ge=0, le=10**15)] | None = None
    jobs: Count = 1
    known: str = "known.toml"


class Series(NamedTuple):
    """Runs that differ only in their seeds. Without a number of `seeds`, they go on until the night ends.

    `variant` names the table, if another series has the same system, workload and faults.
    """

    config: RunConfig
    seeds: int | None
    weight: float
    variant: str = ""


def read_toml(path: Path, kind: type[T]) -> T:
    """Return the content of a file.

    Raises:
        UsageError: it cannot be read, or has a wrong key or value.
    """
    try:
        return msgspec.toml.decode(path.read_text(encoding="utf-8-sig"), type=kind)
    except OSError as error:
        raise UsageError(f"{path}: {error.strerror}") from None
    except (msgspec.DecodeError, UnicodeError) as error:
        raise UsageError(f"{path}: {error}", "docs/how-to-night.md describes the file") from None


def series_of(night: Night, path: Path) -> list[Series]:
    """Return the series of the night in the file at `path`.

    Raises:
        UsageError: a key, a name or a version is unknown, or a series is there twice.
    """
    found: dict[str, Series] = {}
    for number, table in enumerate(night.runs, 1):
        try:
            runs = msgspec.convert(night.defaults | table, Runs)
            seeds = runs.seeds or (None if night.minutes else 1)
            for config in _configs(runs, path.parent):
                if config.command() in found:
                    raise UsageError(f"{' '.join(combination(config))} is there twice", "use `weight` or `seeds`")
                found[config.command()] = Series(config, seeds, runs.weight, f"(table {number})")
        except msgspec.ValidationError as error:
            hint = f"the keys are {', '.join(Runs.__struct_fields__)}"
            raise UsageError(f"{path}: [[runs]] number {number}, or [defaults]: {error}", hint) from None
        except UsageError as error:
            raise UsageError(f"{path}: [[runs]] number {number}: {error.message}", error.hint) from None
    counts = Counter(combination(each.config) for each in found.values())
    return [each if counts[combination(each.config)] > 1 else each._replace(variant="") for each in found.values()]


def _configs(runs: Runs, folder: Path) -> Iterator[RunConfig]:
    base = RunConfig(
        system="", nodes=runs.nodes, backend=runs.backend, time_limit_s=runs.time_limit, concurrency=runs.concurrency,
        rate=runs.rate, op_timeout_s=runs.op_timeout, facets=runs.facets,
        options={name: str(value) for name, value in runs.options.items()},
    )  # fmt: skip
    faults = [(str(folder / text),) if text.endswith(SUFFIX) else families(text) for text in runs.faults]
    for config in campaign.plan(runs.systems, runs.workloads, faults, 1, base):
        version = make_system(config.system, config.version, config.options).version
        yield replace(config, version=version, interval_s=runs.interval or workloads.interval_s(config.workload))


def in_order(series: Sequence[Series], seed: int) -> Iterator[RunConfig]:
    """Yield the runs, with the seeds from `seed` on.

    Each series gets one run first. From then on, the numbers of their runs are in proportion to their weights, whenever
    the night ends. This is stride scheduling (Waldspurger and Weihl, 1995).
    """

    def turns(one: Series) -> Iterator[tuple[float, RunConfig]]:
        for number in itertools.islice(itertools.count(), one.seeds):
            yield number / one.weight, replace(one.config, seed=seed + number)

    mixed = Random(seed).sample(series, len(series))  # noqa: S311 (so that heavy systems do not all run at once)
    return (config for _, config in heapq.merge(*map(turns, mixed), key=lambda turn: turn[0]))
