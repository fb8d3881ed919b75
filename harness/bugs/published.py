"""Loads published.toml, the known bugs and limits of the built-in systems that docs/findings.md describes."""

from __future__ import annotations

import functools
from pathlib import Path
from typing import Final

from kingslayer.harness.bugs.signatures import Signature
from kingslayer.history.history import History
from kingslayer.history.kinds import about
from kingslayer.history.verdict import Anomaly
from kingslayer.nemesis import family
from kingslayer.options.config import RunConfig
from kingslayer.options.settings_files import read_toml

SOURCE: Final = "`kingslayer docs findings`"


class Published(Signature, frozen=True, kw_only=True):
    """A documented bug in some releases of a system. If `versions` is empty, it is a limitation by design instead."""

    system: str
    versions: tuple[str, ...] = ()
    note: str
    name: str = ""

    def is_in(self, config: RunConfig) -> bool:
        """Return whether the tested build is known to have it. A user's own build may have fixed a release's bug."""
        if self.system != config.system:
            return False
        if not self.versions:
            return True
        is_release = not (config.binary or config.image)
        return is_release and config.version in self.versions


@functools.cache
def published() -> list[Published]:
    """Return the entries of published.toml."""
    return read_toml(Path(__file__).with_suffix(".toml"), dict[str, list[Published]])["finding"]


def matching(anomaly: Anomaly, config: RunConfig, history: History) -> Published | None:
    """Return the published bug whose signature fits an anomaly. A user's own build may have any release's bugs."""
    entries = [entry for entry in published() if entry.is_in(config)]
    if config.binary or config.image:
        entries += [entry for entry in published() if entry.system == config.system and entry.versions]
    for entry in entries:
        may_cover_kind = entry.kinds or not about(anomaly.kind).is_crash  # a crash must be listed
        if may_cover_kind and entry.fit(anomaly, config, history):
            return entry
    return None


def explanation(anomaly: Anomaly, config: RunConfig, history: History) -> str:
    """Return the note of the published bug that excuses an anomaly; an empty string if there is none."""
    entry = matching(anomaly, config, history)
    return entry.note if entry and entry.is_in(config) else ""


def resemblance(name: str) -> str:
    """Return a sentence about an anomaly that has the signature of this published bug."""
    note = next((entry.note for entry in published() if entry.name == name), f"see {SOURCE}")
    return f"It matches the published bug {name}: {note}"


def why_unpromised(config: RunConfig, name: str) -> str:
    """Return the documented reason why the run's system does not tolerate the fault family `name`, or ""."""
    tags = (name, *family(name).effects)
    entries = (entry for entry in published() if entry.is_in(config) and not (entry.versions or entry.kinds))
    return next((entry.note for entry in entries if entry.are_possible(config, tags)), "")
