"""Loads published.toml, the known bugs and limits of the built-in systems that docs/findings.md describes."""

from __future__ import annotations

import functools
from pathlib import Path
from typing import Final

from kingslayer.harness.batch.night.signatures import Signature
from kingslayer.history.history import History
from kingslayer.history.verdict import Anomaly
from kingslayer.nemesis import family
from kingslayer.options.config import RunConfig
from kingslayer.options.settings_files import read_toml

_CRASHES: Final = ("server crashed", "restart loop", "panic")
"""Anomaly kinds that mean a server crash. A known-bug entry covers them only if it lists them explicitly."""


class Published(Signature, frozen=True, kw_only=True):
    """A documented bug in some releases of a system. If `versions` is empty, it is a limitation by design instead."""

    system: str
    versions: tuple[str, ...] = ()
    note: str


@functools.cache
def published() -> list[Published]:
    """Return the entries of published.toml."""
    return read_toml(Path(__file__).with_suffix(".toml"), dict[str, list[Published]])["finding"]


def _of(config: RunConfig) -> list[Published]:
    """Return the documented bugs and limitations of a run's system and version.

    The bugs of a release do not apply to a user's own build.
    """
    release = "" if config.binary or config.image else config.version
    return [each for each in published() if each.system == config.system and release in (each.versions or (release,))]


def explanation(anomaly: Anomaly, config: RunConfig, history: History) -> str:
    """Return the note of the published finding that matches an anomaly, or "" if none matches."""
    entries = (each for each in _of(config) if each.kinds or anomaly.kind not in _CRASHES)
    return next((entry.note for entry in entries if entry.fit(anomaly, config, history)), "")


def why_unpromised(config: RunConfig, name: str) -> str:
    """Return the documented reason why the run's system does not tolerate the fault family `name`, or ""."""
    tags = (name, *family(name).effects)
    entries = (each for each in _of(config) if not (each.versions or each.kinds))
    return next((entry.note for entry in entries if entry.are_possible(config, tags)), "")
