"""The journal of a batch, in its folder in the store. It records each finished run, so that the batch can resume."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, HistoryError, UsageError
from kingslayer.harness.run import stored_paths
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.history.verdict import Summary
from kingslayer.migrations.format_version import decoded, stamped
from kingslayer.migrations.records import upgraded_config
from kingslayer.platforms.files import lock, point_link
from kingslayer.release import VERSION

NIGHT: Final = "night-"
LATEST: Final = "latest-night"
UNFINISHED: Final = "unfinished.json"
"""The marker file of a campaign that can be resumed. It is deleted when the campaign finishes."""
RUNS: Final = "runs.jsonl"


class _Start(msgspec.Struct):
    night: Any
    seed: int
    build: str
    kingslayer: str


class JournalLine(msgspec.Struct, omit_defaults=True):
    """A finished run. `case` is the key of its regression case, and `label` names its test of the suite."""

    elapsed_s: float
    outcome: Outcome
    case: str = ""
    label: str = ""


def lines_in(data: bytes, folder: Path) -> list[JournalLine]:
    """Return the runs in the content of a folder's journal. A kill may have cut the last line off."""
    *complete_lines, _ = data.split(b"\n")
    lines = [decoded(line, JournalLine, folder / RUNS) for line in complete_lines if line.strip()]
    return [replace(line, outcome=in_store(line.outcome, folder.parent)) for line in lines]


class RunJournal:
    """The append-only record of a campaign's finished runs.

    Attributes:
        seed: the seed of the first run.
        outcomes: the finished runs, in order of completion, except those of regression cases.
        of_cases: the finished runs of each regression case.
        labels: the names under which runs were added.
        elapsed_s: the campaign's running time when the last run finished.
        start_s: the campaign's start by `time.monotonic`, shifted forward to exclude interruptions.
    """

    def __init__(self, folder: Path, seed: int, file: BinaryIO) -> None:
        self.folder = folder
        self.seed = seed
        self._file = file
        self.outcomes: list[Outcome] = []
        self.of_cases: dict[str, list[Outcome]] = {}
        self.labels: list[str] = []

        file.seek(0)
        data = file.read()
        try:
            lines = lines_in(data, folder)
        except (msgspec.DecodeError, stored_paths.UnsafePath) as error:
            raise HistoryError(
                f"the batch of runs cannot be resumed, because {folder / RUNS} is damaged: {error}",
                f"remove {folder / UNFINISHED} to start over",
            ) from None
        for line in lines:
            self._keep(line)
        file.truncate(data.rfind(b"\n") + 1)
        self.elapsed_s = lines[-1].elapsed_s if lines else 0.0
        self.start_s = time.monotonic() - self.elapsed_s

    def greeting(self) -> str:
        """Return a log line that says whether the campaign is starting or resuming."""
        runs = len(self.outcomes) + sum(map(len, self.of_cases.values()))
        if not runs:
            return f"beginning {self.folder}"
        return f"resuming {self.folder} after run {runs}; remove its {UNFINISHED} to start over"

    def now_s(self) -> float:
        """Return the campaign's running time in seconds, excluding interruptions."""
        return time.monotonic() - self.start_s

    def _keep(self, line: JournalLine) -> None:
        """Add a line of the journal to the outcomes and labels in memory."""
        if line.case:
            self.of_cases.setdefault(line.case, []).append(line.outcome)
        else:
            self.outcomes.append(line.outcome)
        if line.label:
            self.labels.append(line.label)

    def add(self, outcome: Outcome, *, case: str = "", label: str = "") -> None:
        """Add a run, and flush it to the disk."""
        self.elapsed_s = self.now_s()
        line = JournalLine(self.elapsed_s, outcome, case, label)
        self._keep(line)
        self._file.write(stamped(line) + b"\n")
        self._file.flush()
        os.fsync(self._file)

    def finish(self) -> None:
        """Mark the campaign as finished, so that the next command starts a new one instead of resuming."""
        (self.folder / UNFINISHED).unlink(missing_ok=True)


@contextmanager
def open_journal(
    store: Path, night: msgspec.Struct, seed: int, build: str = "", prefix: str = NIGHT
) -> Iterator[RunJournal]:
    """Open the journal of an unfinished batch with the same settings, build and kingslayer, or start a new one.

    Raises:
        UsageError: another command is running this campaign.
        HistoryError: its journal is damaged, or a later release has an unfinished campaign in the store.
        ClusterError: the store cannot be written.
    """
    name = f"{prefix}{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"
    new_folder = store / (name[:-3] if prefix == NIGHT else name)  # a night's name ends in milliseconds
    folder = new_folder
    try:
        with ExitStack() as stack:
            for folder, earlier_seed in _unfinished(store, night, build, prefix):
                try:
                    file = stack.enter_context(_locked(folder))
                except (UsageError, OSError):
                    if prefix == NIGHT:
                        raise
                    continue  # another pytest session with the same settings may be using this folder
                if (folder / UNFINISHED).exists():  # it may have finished before we got the lock
                    seed = earlier_seed
                    break
            else:  # no batch can be resumed
                folder = new_folder
                RunFolder(folder).write(".write-test", "").unlink()
                # The lock comes first. Otherwise another session could take this one for an interrupted one.
                file = stack.enter_context(_locked(folder))
                RunFolder(folder).write_json(UNFINISHED, _Start(night, seed, build, VERSION))

            if prefix == NIGHT:
                (folder / LATEST).unlink(missing_ok=True)  # a kill may have left it behind
                point_link(store / LATEST, Path(folder.name), spare=folder / LATEST)
            yield RunJournal(folder, seed, file)
    except OSError as error:
        raise ClusterError(
            f"the batch of runs in {folder} cannot continue: {error}",
            "fix the cause, then run the same command again to resume",
        ) from error


@contextmanager
def _locked(folder: Path) -> Iterator[BinaryIO]:
    """Open the journal in a folder for this process alone. Raise UsageError if another one has it."""
    with stored_paths.file_inside(folder.parent, f"{folder.name}/{RUNS}").open("a+b") as file:
        try:
            lock(file, wait=False)
        except BlockingIOError:
            raise UsageError(
                f"another kingslayer command is using {folder}", "wait until it ends, or choose another --store"
            ) from None
        yield file


def in_store(outcome: Outcome, store: Path) -> Outcome:
    """Return a stored outcome with its paths resolved in this store. See `stored_paths.run_in` for errors."""

    def moved(summary: Summary) -> Summary:
        return replace(summary, store=summary.store and str(stored_paths.run_in(store, summary.store)))

    others = tuple(map(moved, outcome.others))
    return replace(outcome, config=upgraded_config(outcome.config), summary=moved(outcome.summary), others=others)


def _unfinished(store: Path, night: msgspec.Struct, build: str, prefix: str) -> Iterator[tuple[Path, int]]:
    """Yield the folder and the seed of each unfinished batch with these settings, the newest first."""
    for path in sorted(store.glob(f"{prefix}*/{UNFINISHED}"), reverse=True):
        with suppress(OSError, msgspec.DecodeError):
            start = decoded(stored_paths.file_inside(path.parent, UNFINISHED).read_bytes(), _Start, path)
            settings = msgspec.to_builtins(msgspec.convert(start.night, type(night)))
            if (settings, start.build, start.kingslayer) == (msgspec.to_builtins(night), build, VERSION):
                yield path.parent, start.seed
