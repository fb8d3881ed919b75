"""What the lists of the server say about one run."""

from __future__ import annotations

import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, NamedTuple

from kingslayer.api.errors import HarnessError
from kingslayer.harness.run.store import HISTORY, VERDICT, RunFolder
from kingslayer.migrations.format_version import UPGRADE
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.run_plan import families_of
from kingslayer.reports import text, words

RUNNING: Final = "running"
UNFINISHED: Final = "unfinished"
BROKEN: Final = "broken"
NEWER: Final = "newer"
"""These stand in place of a verdict: the run goes on, it was killed or did not boot, its files cannot be read, or a
later release wrote them."""

SILENT_S: Final = 30.0
"""A run without a verdict counts as running for this long after its last write."""


class Listed(NamedTuple):
    """One run in a list.

    Attributes:
        name, started: it is stored in store/<name>/<started>.
        started_s: the same time, in seconds since 1970.
        system: with its version, its options, and the test of a library.
        anomaly: the first one, or else the error.
        missed: the chosen faults that were not in its schedule.
        command: the command that replays the run.
    """

    name: str
    started: str
    started_s: float
    verdict: str
    system: str
    workload: str = "?"
    faults: str = "?"
    anomaly: str = ""
    missed: str = ""
    command: str = ""

    @property
    def path(self) -> str:
        """Its folder in the store."""
        return f"{self.name}/{self.started}"


def is_running(folder: RunFolder) -> bool:
    """Return whether a run seems to be in progress: it has no verdict, and has written recently."""
    return not (folder.path / VERDICT).exists() and abs(time.time() - _written_s(folder)) < SILENT_S


def read(folder: RunFolder) -> Listed:
    """Return the entry of a run, whatever is wrong with its files."""
    name, started = folder.path.parts[-2:]
    try:
        started_s = datetime.fromisoformat(started).replace(tzinfo=UTC).timestamp()
    except ValueError:
        started_s = _written_s(folder)
    # Until its files are read, the run counts as broken, and its folder's name stands for its system.
    entry = Listed(name, started, started_s, BROKEN, words.cut(name))

    try:
        if record := folder.record():
            config = record.config
            options = (f"{name}={value}" for name, value in (config.facets | config.options).items())
            test = record.test and f"in {record.test}"
            entry = entry._replace(
                system=words.cut(" ".join(filter(None, [config.system, config.version, *options, test])), 200),
                workload=words.cut(config.workload),
                faults=words.cut(", ".join(config.nemesis) or config.schedule or "none", 200),
                missed=", ".join(sorted({*config.nemesis} & {*FAMILIES} - {*families_of(record.schedule)})),
                command=config.command(),
            )
        summary = folder.summary()
    except HarnessError as error:
        why = words.cut(error.message.replace(f"{folder.path}/", ""), 160)
        is_from_newer_release = error.hint == UPGRADE
        return entry._replace(verdict=NEWER if is_from_newer_release else BROKEN, anomaly=why)

    if summary is None:
        return entry._replace(verdict=RUNNING if is_running(folder) else UNFINISHED)
    headline = text.name_of(summary.anomalies[0]) if summary.anomalies else summary.error or ""
    return entry._replace(verdict=summary.verdict, anomaly=words.cut(headline, 160))


def _written_s(folder: RunFolder) -> float:
    """Return the modification time of a run's history, or else of its folder; 0 if neither can be read."""
    for path in (folder.path / HISTORY, folder.path):
        with suppress(OSError):
            return path.lstat().st_mtime
    return 0.0
