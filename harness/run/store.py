"""The store: the folder store/<name>/<time>/ holds the files of one run. store/latest links to the newest run."""

from __future__ import annotations

import contextlib
import os
import warnings
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final, TypeVar

import msgspec

from kingslayer.api.errors import ClusterError, HistoryError
from kingslayer.harness.run import stored_paths
from kingslayer.history.dated_log import Arrivals, DatedLog
from kingslayer.history.history import History, HistoryWarning
from kingslayer.history.tickets import Ticket, Tickets
from kingslayer.history.verdict import Summary
from kingslayer.migrations.format_version import UPGRADE, decoded, is_later, stamped, unstamped
from kingslayer.migrations.records import missing_end, upgraded_record
from kingslayer.options.limits import cut
from kingslayer.platforms.files import open_regular, point_link, regular_files
from kingslayer.release import VERSION
from kingslayer.text.quoting import file_name

if TYPE_CHECKING:
    from kingslayer.options.config import RunRecord

HISTORY: Final = "history.jsonl"
RUNS: Final = "runs.jsonl"
"""The journal in the folder of a session."""
RUN: Final = "run.json"
VERDICT: Final = "verdict.json"
SCHEDULE: Final = "schedule.json"
SITES: Final = "sites.json"
KNOWN: Final = "known.json"
REPORT: Final = "report.html"
TIMES: Final = ".times"
"""The suffix of the file beside a log that says when its lines arrived."""
NODES: Final = "nodes"
DATA: Final = "data"

LOG_BYTES: Final = 8 << 20
"""The maximum stored size of each server log. A longer log is cut to its tail."""
DATA_BYTES: Final = 64 << 20
"""The maximum uncompressed size of the files saved from each node after an invalid run.

A sparse region at the end of a file does not count.
"""


T = TypeVar("T")


class RunFolder:
    """The folder of one run. All files but the growing history are written completely or not at all.

    The folder is untrusted, so only regular files are read: a symlink could point to any file on this machine, and
    reading a FIFO could block forever.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    @classmethod
    def create(cls, store: Path, name: str) -> RunFolder:
        """Create the folder of a new run, and let store/latest link to it.

        Args:
            store: folder of all runs.
            name: what the run tests, such as etcd-3.5.1-register.

        Raises:
            ClusterError: the store cannot be written.
        """
        try:
            while True:
                started = datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%f")[:-3]
                path = store / file_name(name) / started
                with contextlib.suppress(FileExistsError):  # another run began in the same millisecond
                    path.mkdir(parents=True)
                    break
            folder = cls(path)
            folder.point_latest(store)
        except OSError as error:
            raise _cannot_write(store, error) from error
        return folder

    def point_latest(self, store: Path) -> None:
        """Point the symlink `store`/latest at this folder, which must be inside `store`."""
        # The name is unique, even if an earlier run was killed and has left its link.
        temporary_link = store / f".latest-{self.path.parent.name}-{self.path.name}"
        point_link(store / "latest", self.path.relative_to(store), temporary_link)

    def write(self, name: str, data: bytes | str) -> Path:
        """Write a file of the run, and return its path.

        Raises:
            ClusterError: the file cannot be written.
        """
        try:
            path = stored_paths.inside(self.path, name)
        except OSError as error:
            raise _cannot_write(self.path / name, error) from error
        partial = path.with_name(f".{path.name}.partial")
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            partial.unlink(missing_ok=True)  # an earlier write was killed, or it is somebody's link to another file
            with partial.open("xb") as file:
                file.write(data.encode() if isinstance(data, str) else data)
            partial.replace(path)
        except OSError as error:
            with contextlib.suppress(OSError):
                partial.unlink()
            raise _cannot_write(path, error) from error
        return path

    def append(self, name: str, data: bytes) -> None:
        """Append data to a file of the run. Raises the same errors as `write`."""
        try:
            with stored_paths.file_inside(self.path, name).open("ab") as file:
                file.write(data)
        except OSError as error:
            raise _cannot_write(self.path / name, error) from error

    def write_json(self, name: str, value: Any) -> Path:
        """Write a struct as indented JSON with its format version, and return the path."""
        return self.write(name, msgspec.json.format(stamped(value), indent=2) + b"\n")

    def open(self, name: str) -> BinaryIO:
        """Open a file of the run for reading.

        Raises:
            OSError: it is missing, or no regular file.
        """
        return open_regular(stored_paths.inside(self.path, name))

    def record(self) -> RunRecord | None:
        """Return the content of run.json; None if there is no such file.

        Raises:
            HistoryError: the file is corrupt, or newer than this release.
        """
        from kingslayer.options.config import RunRecord  # the check of a file need not load it

        record = self._read(RUN, RunRecord)
        return upgraded_record(record) if record else None

    def summary(self) -> Summary | None:
        """Return the content of verdict.json; None if there is no such file.

        Raises:
            HistoryError: the file is corrupt, or newer than this release.
        """
        return self._read(VERDICT, Summary)

    def tickets(self) -> tuple[Ticket, ...]:
        """Return the content of known.json; nothing if it is missing or cannot be read, as no verdict depends on it."""
        with contextlib.suppress(HistoryError):
            return (self._read(KNOWN, Tickets) or Tickets()).tickets
        return ()

    def history(self) -> History:
        """Load the run's history. Emit a HistoryWarning if a newer kingslayer release recorded it.

        Raises:
            HistoryError: the file is missing, corrupt, or newer than this release.
        """
        path = self.path / HISTORY
        try:
            with open_regular(path) as file:
                data = file.read()
        except OSError as error:
            raise HistoryError(
                f"cannot read {path}: {error.strerror}", "give the folder of a run, such as store/latest"
            ) from error
        with self._blaming_a_later_release():
            data += missing_end(data, self._raw_record(), has_verdict=(self.path / VERDICT).exists())
            history = History.decode(data, path)
        if later := self._later_release():
            message = (
                f"the run is newer than this kingslayer: {later} wrote it. What {VERSION} does not know is ignored"
            )
            warnings.warn(HistoryWarning(message), stacklevel=2)
        return history

    def _later_release(self) -> str:
        """Return the kingslayer version that recorded the run if it is newer than this one, and otherwise "".

        Raises:
            HistoryError: the run has a format that this release does not know.
        """
        # `unstamped` checks the file's format version. `cut` shortens the untrusted text for messages.
        versions = unstamped(self._raw_record(), self.path).get("versions")
        version = versions.get("kingslayer") if isinstance(versions, dict) else None
        return cut(version) if isinstance(version, str) and is_later(version) else ""

    def logs(self, tail_bytes: int = LOG_BYTES) -> dict[str, dict[str, str]]:
        """Return the last `tail_bytes` of each log, by node and name of the log."""
        logs_by_node: dict[str, dict[str, str]] = {}
        nodes = self.path / NODES
        for path, file in regular_files(nodes) if nodes.is_dir() else ():
            # A log is nodes/NODE/NAME. A DatedLog is its text, and also knows when each line arrived.
            if path.parent.parent == nodes and path.suffix != TIMES:
                with contextlib.suppress(OSError):
                    offset = file.seek(max(0, os.fstat(file.fileno()).st_size - tail_bytes))
                    log = DatedLog.of(file.read(tail_bytes), offset, _arrivals(path))
                    logs_by_node.setdefault(path.parent.name, {})[path.name] = log
        return dict(sorted(logs_by_node.items()))

    def cut_logs(self) -> dict[str, str]:
        """Return, by node, the name of a log of which only the last LOG_BYTES were kept."""
        paths = (self.path / NODES).glob("*/*")
        return {path.parent.name: path.name for path in paths if path.lstat().st_size >= LOG_BYTES}

    def _read(self, name: str, kind: type[T]) -> T | None:
        """Decode a JSON file of the run; None if it is missing."""
        path = self.path / name
        try:
            with open_regular(path) as file:
                return decoded(file.read(), kind, path)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, RecursionError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            with self._blaming_a_later_release():
                raise HistoryError(
                    f"cannot read {path}: {reason}",
                    "if you edited this file, undo the edit; the run's history is a separate file, "
                    "and may still be intact",
                ) from error

    def _raw_record(self) -> dict[str, Any]:
        """Return run.json as plain JSON; empty if it cannot be read."""
        with contextlib.suppress(OSError, ValueError, RecursionError), self.open(RUN) as file:
            return msgspec.json.decode(file.read(), type=dict[str, Any])
        return {}

    @contextlib.contextmanager
    def _blaming_a_later_release(self) -> Iterator[None]:
        """If a later release wrote the run, turn a read error into advice to upgrade."""
        later = self._later_release()
        try:
            yield
        except HistoryError as error:
            if not later:
                raise
            message = (
                f"the run is newer than this kingslayer: version {later} wrote it, and version {VERSION} cannot read it"
            )
            raise HistoryError(f"{message} ({error.message})", UPGRADE) from error


def _cannot_write(path: Path, error: OSError) -> ClusterError:
    if isinstance(error, stored_paths.UnsafePath):
        return ClusterError(f"refusing to write a file: {error}", "get an intact copy of the run")
    return ClusterError(f"cannot write {path}: {error.strerror}", "free space there, or choose another --store")


__all__ = ["HISTORY", "LOG_BYTES", "NODES", "REPORT", "RUN", "SCHEDULE", "VERDICT", "RunFolder"]


def _arrivals(log: Path) -> Arrivals:
    """Return when the lines of a stored log arrived; nothing if the run has not noted that.

    Each entry is an offset in the log, and a time of the history in nanoseconds.
    """
    with contextlib.suppress(OSError, msgspec.DecodeError), open_regular(log.with_name(log.name + TIMES)) as file:
        return msgspec.json.decode(file.read(), type=list[tuple[int, int]])
    return ()
