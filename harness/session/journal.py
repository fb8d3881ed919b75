"""The journal of a session, runs.jsonl: one line for each finished run. A session resumes from it."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, HistoryError, UsageError
from kingslayer.harness.request import Request
from kingslayer.harness.run import stored_paths
from kingslayer.harness.run.store import RUNS, RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.history.verdict import Summary
from kingslayer.migrations.format_version import decoded, stamped
from kingslayer.migrations.records import upgraded_config
from kingslayer.options.config import RunConfig
from kingslayer.platforms.files import lock, point_link
from kingslayer.release import VERSION

NIGHT: Final = "night-"
LATEST: Final = "latest-night"
UNFINISHED: Final = "unfinished.json"
"""The marker file of a session that can be resumed. It is deleted when the session finishes."""


class _Start(msgspec.Struct):
    night: Any
    seed: int
    build: str
    kingslayer: str


class JournalLine(msgspec.Struct, omit_defaults=True):
    """A finished run.

    Attributes:
        case: the key of its regression case.
        label: the seed offset and the id of its test of the suite.
        own_test: the id of the user's test that has done it. Such a run is here only if it has a new anomaly.
        is_caught: that test has caught the anomaly, which takes back the earlier line of the same run.
    """

    elapsed_s: float
    outcome: Outcome
    case: str = ""
    label: str = ""
    own_test: str = ""
    is_caught: bool = False

    @classmethod
    def of(cls, request: Request, outcome: Outcome, elapsed_s: float) -> JournalLine:
        """Return the line of a request's run."""
        label = f"{request.seed_offset} {request.test}" if request.test else ""
        return cls(elapsed_s, outcome, request.case, label)

    @property
    def test(self) -> str:
        """The id of the suite's test that has asked for the run, if one has."""
        return self.label.partition(" ")[2]

    @property
    def seed_offset(self) -> int:
        """The increase of that test's seed."""
        return int(self.label.partition(" ")[0] or 0)


def lines_in(data: bytes, folder: Path) -> list[JournalLine]:
    """Return the runs in the content of a folder's journal. A kill may have cut the last line off."""
    *complete_lines, _ = data.split(b"\n")
    lines = [decoded(line, JournalLine, folder / RUNS) for line in complete_lines if line.strip()]
    return [replace(line, outcome=in_store(line.outcome, folder.parent)) for line in lines]


def key_of(config: RunConfig) -> bytes:
    """Return a hashable key of a run. It ignores `trial_facets`, which only adds a check of the description."""
    as_stored = msgspec.json.decode(msgspec.json.encode(config), type=RunConfig)  # in which 1 has become 1.0
    return msgspec.json.encode(replace(as_stored, trial_facets=()), order="sorted")


class RunJournal:
    """The append-only record of a session's finished runs.

    Args:
        folder: where the file is; None keeps the runs only in memory.
        earlier: the lines from before an interruption; None if the session cannot resume.
        clock: returns the time in seconds.

    Attributes:
        seed: the seed of the session.
        lines: all finished runs, in order of completion.
        outcomes: their outcomes, except those of regression cases and of the user's own tests.
        of_cases: the outcomes of each regression case.
        elapsed_s: the session's running time when the last run finished.
    """

    def __init__(
        self,
        folder: Path | None,
        seed: int,
        earlier: Sequence[JournalLine] | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._folder = folder
        self.seed = seed
        self.can_resume = earlier is not None
        self.lines: list[JournalLine] = []
        self.outcomes: list[Outcome] = []
        self.of_cases: dict[str, list[Outcome]] = {}
        self._by_key: dict[bytes, Outcome] = {}
        for line in earlier or ():
            self._keep(line)

        self.elapsed_s = self.lines[-1].elapsed_s if self.lines else 0.0
        self._clock = clock
        self._start_s = clock() - self.elapsed_s

    @property
    def folder(self) -> Path:
        """The folder of the session."""
        assert self._folder is not None, "this journal is only in memory"
        return self._folder

    def greeting(self) -> str:
        """Return a log line that says whether the session is starting or resuming."""
        if not self.lines:
            return f"beginning {self.folder}"
        return f"resuming {self.folder} after run {len(self.lines)}; remove its {UNFINISHED} to start over"

    def now_s(self) -> float:
        """Return the session's running time in seconds, excluding interruptions."""
        return self._clock() - self._start_s

    def count_until(self, elapsed_s: float) -> None:
        """Count time that the session has used after its last run, and before an interruption."""
        self._start_s -= max(0.0, elapsed_s - self.elapsed_s)

    def outcome_of(self, config: RunConfig) -> Outcome | None:
        """Return the outcome of a run with these settings, unless there is none or a regression case has asked."""
        return self._by_key.get(key_of(config))

    def _keep(self, line: JournalLine) -> None:
        self.lines.append(line)
        if line.case:
            self.of_cases.setdefault(line.case, []).append(line.outcome)
        elif not line.own_test:
            self.outcomes.append(line.outcome)
            self._by_key[key_of(line.outcome.config)] = line.outcome

    def add(self, request: Request, outcome: Outcome) -> None:
        """Add a run, and flush it to the disk.

        Raises:
            OSError: it cannot be written, and the session may have to resume from it.
        """
        self._append(JournalLine.of(request, outcome, self.now_s()))

    def add_own(self, test: str, outcome: Outcome, *, is_caught: bool = False) -> None:
        """Add a run of a user's test, so that no kill loses its anomaly. With a full disk, its report must do."""
        with suppress(OSError):
            self._append(JournalLine(self.now_s(), outcome, own_test=test, is_caught=is_caught))

    def _append(self, line: JournalLine) -> None:
        self.elapsed_s = line.elapsed_s
        self._keep(line)
        if self._folder is None:
            return
        try:
            with (self._folder / RUNS).open("ab") as file:
                file.write(stamped(line) + b"\n")
                file.flush()
                os.fsync(file)
        except OSError:
            if self.can_resume:  # otherwise the results are in memory, and say so if they cannot be written
                raise

    def finish(self) -> None:
        """Mark the session as finished, so that the next command starts a new one instead of resuming."""
        (self.folder / UNFINISHED).unlink(missing_ok=True)


def new_folder(store: Path, prefix: str) -> Path:
    """Return the folder for a session that begins now."""
    name = f"{prefix}{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"
    return store / (name[:-3] if prefix == NIGHT else name)  # a night's name ends in milliseconds


def _earlier_lines(file: BinaryIO, folder: Path) -> list[JournalLine]:
    """Return the runs in an open journal, and remove a last line that a kill has cut off."""
    file.seek(0)
    data = file.read()
    try:
        lines = lines_in(data, folder)
    except (msgspec.DecodeError, stored_paths.UnsafePath) as error:
        raise HistoryError(
            f"the session cannot be resumed, because {folder / RUNS} is damaged: {error}",
            f"remove {folder / UNFINISHED} to start over",
        ) from None
    file.truncate(data.rfind(b"\n") + 1)
    return lines


@contextmanager
def open_journal(
    store: Path, night: msgspec.Struct, seed: int, build: str = "", prefix: str = NIGHT
) -> Iterator[RunJournal]:
    """Open the journal of an unfinished session with the same settings, build and kingslayer, or start a new one.

    Raises:
        UsageError: another command is running this campaign.
        HistoryError: its journal is damaged, or a later release has an unfinished campaign in the store.
        ClusterError: the store cannot be written.
    """
    folder = store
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
            else:  # no session can be resumed
                folder = new_folder(store, prefix)
                RunFolder(folder).write(".write-test", "").unlink()
                # The lock comes first. Otherwise another session could take this one for an interrupted one.
                file = stack.enter_context(_locked(folder))
                RunFolder(folder).write_json(UNFINISHED, _Start(night, seed, build, VERSION))

            if prefix == NIGHT:
                (folder / LATEST).unlink(missing_ok=True)  # a kill may have left it behind
                point_link(store / LATEST, Path(folder.name), spare=folder / LATEST)
            yield RunJournal(folder, seed, _earlier_lines(file, folder))
    except OSError as error:
        raise ClusterError(
            f"the session in {folder} cannot continue: {error}",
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
    """Yield the folder and the seed of each unfinished session with these settings, the newest first."""
    for path in sorted(store.glob(f"{prefix}*/{UNFINISHED}"), reverse=True):
        with suppress(OSError, msgspec.DecodeError):
            start = decoded(stored_paths.file_inside(path.parent, UNFINISHED).read_bytes(), _Start, path)
            settings = _as_stored(msgspec.convert(start.night, type(night)))
            if (settings, start.build, start.kingslayer) == (_as_stored(night), build, VERSION):
                yield path.parent, start.seed


def _as_stored(settings: msgspec.Struct) -> object:
    """Return settings as they come back from JSON, in which a tuple has become a list."""
    return msgspec.json.decode(msgspec.json.encode(settings))
