"""Builds the plan of a campaign from command-line flags instead of a TOML file."""

from __future__ import annotations

import math
import os
from collections.abc import Sequence
from pathlib import Path

import msgspec

from kingslayer.harness.session.night.run import ListedRuns
from kingslayer.harness.session.sources.night_file import SeedSeries
from kingslayer.options.config import RunConfig


class _Campaign(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The identity of a campaign. An interrupted campaign resumes only if all these fields are unchanged.

    Attributes:
        commands: the command line of each row's first run.
        changed_ns: when the user's binaries and descriptions were last changed. Runs of an older build prove nothing.
    """

    commands: tuple[str, ...]
    seeds: int | None
    changed_ns: tuple[int, ...]


def batch_of(rows: Sequence[RunConfig], seeds: int | None, seconds: float | None) -> ListedRuns:
    """Return a plan that runs each configuration with `seeds` different seeds.

    Without `seeds`, each configuration repeats until `seconds` have passed, or runs once if there is no time budget.
    """
    distinct = {row.command(): row for row in rows}
    seeds = seeds or (None if seconds else 1)
    files = sorted({name for row in rows for name in (row.system, row.binary, row.upgrade_to, *row.nemesis)})
    changed_ns = tuple(os.stat(name).st_mtime_ns for name in files if os.path.isfile(name))
    series = [SeedSeries(config, seeds, 1.0) for config in distinct.values()]
    identity = _Campaign(tuple(distinct), seeds, changed_ns)
    return ListedRuns(
        identity=identity,
        series=series,
        seed=rows[0].seed,
        seconds=seconds or math.inf,
        known_file=Path("known.toml"),
        ends_if_refused=True,
    )
