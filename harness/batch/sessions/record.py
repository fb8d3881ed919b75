"""The record of a pytest session, in store/session-<time>/session.json."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.compat.format_version import decoded
from kingslayer.harness.batch.night.journal import in_store
from kingslayer.harness.batch.outcome import Outcome
from kingslayer.harness.run.store import RunFolder

RECORD: Final = "session.json"
PREFIX: Final = "session-"
LATEST: Final = "latest-session"

State = Literal["failed", "passed", "xfailed", "skipped", "not run"]


class Run(msgspec.Struct, frozen=True):
    """One run of a test. `is_known` says that its anomalies are published findings."""

    outcome: Outcome
    is_scenario: bool = False
    is_known: bool = False


class Case(msgspec.Struct, frozen=True):
    """A test that uses the cluster, or any test that failed. `why` is the message of its failure or skip."""

    id: str
    state: State
    why: str = ""
    runs: tuple[Run, ...] = ()


class Addition(msgspec.Struct, frozen=True):
    """Lines that the system's description lacks, what they would add, and the page of the manual about them."""

    gain: str
    lines: str
    page: str


class Scope(msgspec.Struct, frozen=True):
    """All that the suite can test. Each name has the reason why it does not fit the system, or "" if it fits."""

    workloads: dict[str, str] = {}
    families: dict[str, str] = {}
    scenarios: dict[str, str] = {}
    additions: tuple[Addition, ...] = ()


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The content of session.json.

    Attributes:
        system: with its version, as runs name it.
        header: the system, the nodes, the backend and the seed, in one line.
        exit_code: of pytest; None while it runs, or if it was killed.
        stopped: why the session ended early.
    """

    system: str
    header: str
    scope: Scope = Scope()
    seconds: float = 0.0
    exit_code: int | None = None
    stopped: str = ""
    cases: tuple[Case, ...] = ()


def sessions_in(path: Path) -> list[Path]:
    """Return the folders of the sessions in a store, the oldest first; or `path`, if it is a session's folder."""
    return [file.parent.resolve() for file in [*path.glob(RECORD)] or sorted(path.glob(f"{PREFIX}*/{RECORD}"))]


def newest_session(path: Path, warn: Callable[[str], None]) -> Path:
    """Return the folder of the session that a path stands for.

    Raises:
        UsageError: it has none.
    """
    if not (found := sessions_in(path)):
        raise UsageError(f"{path} has no results of a pytest session", "give the store of each shard")
    if len(found) > 1:
        warn(f"{path} has {len(found)} sessions, and only the newest is used; for all, give {path / PREFIX}*")
    return found[-1]


def read_record(folder: Path) -> Record:
    """Return a session's record. Its runs are looked up in the store around the folder, which may have moved.

    Raises:
        HistoryError: it is damaged, or newer than this release.
    """

    def moved(case: Case) -> Case:
        runs = (replace(run, outcome=in_store(run.outcome, folder.parent)) for run in case.runs)
        return replace(case, runs=tuple(runs))

    try:
        with RunFolder(folder).open(RECORD) as file:
            record = decoded(file.read(), Record, folder / RECORD)
        return replace(record, cases=tuple(map(moved, record.cases)))
    except (OSError, ValueError, RecursionError, msgspec.DecodeError) as error:
        hint = "download the artifact again, or repeat the session"
        raise HistoryError(f"cannot read {folder / RECORD}: {error}", hint) from None
