"""Reads the large files of a run for the server, with little memory."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import accumulate
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from kingslayer.api.errors import HistoryError
from kingslayer.harness.run.store import HISTORY, REPORT, VERDICT, RunFolder
from kingslayer.history.history import NEVER
from kingslayer.history.op import Op
from kingslayer.reports import logs, operations, pages

_DECODER: Final = msgspec.json.Decoder(Op)
_CHUNK_BYTES: Final = 1 << 18
_REPORT_BYTES_MAX: Final = 50 << 20
_ONE_TABLE: Final = threading.Lock()
_ONE_REPORT: Final = threading.Lock()


def next_events(file: BinaryIO) -> list[tuple[int, Op]]:
    """Return some more events of a history, each with its position in the file. Empty at the end.

    A last line that is still being written is left for the next call.

    Raises:
        HistoryError: a line is not an event.
    """
    start = file.tell()
    lines = file.readlines(_CHUNK_BYTES)
    if lines and not lines[-1].endswith(b"\n"):
        file.seek(-len(lines.pop()), 1)  # back to the start of the incomplete line
    offsets = accumulate(map(len, lines), initial=start)
    try:
        return [
            (offset, _DECODER.decode(line)) for offset, line in zip(offsets, lines, strict=False) if not line.isspace()
        ]
    except (ValueError, RecursionError) as error:
        message = f"{HISTORY} has a line that is not an event: {error}"
        raise HistoryError(message, "run `kingslayer check` on the run's folder to find the damaged line") from error


def table(folder: RunFolder) -> operations.Table:
    """Return all operations of a run. The most recently requested table is cached.

    Raises:
        OSError, HistoryError: the history is missing or corrupt.
    """
    with _ONE_TABLE:
        return _table(folder.path, _version(folder))


@lru_cache(1)
def _table(path: Path, _cache_key: object) -> operations.Table:
    _table.cache_clear()  # or two tables would be in memory for a while

    def events() -> Iterator[tuple[int, Op]]:
        with RunFolder(path).open(HISTORY) as file:
            while batch := next_events(file):
                yield from batch

    return operations.tabulate(events())


def texts(folder: RunFolder, rows: Sequence[int]) -> list[str]:
    """Return the texts of some rows of the table; "" for a row that does not exist. It raises what `table` does."""
    op_table = table(folder)
    with folder.open(HISTORY) as file:

        def event(offset: int) -> Op:
            file.seek(offset)
            return _DECODER.decode(file.readline())

        def text(invoke_offset: int, complete_offset: int) -> str:
            return operations.describe(
                event(invoke_offset), None if complete_offset == NEVER else event(complete_offset)
            )

        return [text(op_table.invoke[row], op_table.complete[row]) if row < len(op_table) else "" for row in rows]


def log_lines(folder: RunFolder) -> bytes:
    """Return the merged logs of a run as JSON. It raises what `table` does."""
    record = folder.record()
    duration_s = table(folder).end_s.max(initial=0.0)
    with _ONE_TABLE:
        return msgspec.json.encode(logs.merge(folder.logs(), record.epoch_ns if record else 0, float(duration_s)))


def report(folder: RunFolder) -> str:
    """Return the report of a run. If the stored one is missing or of another version of kingslayer, a new one is made.

    Raises:
        HistoryError: a file of the run is missing or corrupt.
    """
    with suppress(OSError, UnicodeDecodeError), folder.open(REPORT) as file:
        stored = file.read(_REPORT_BYTES_MAX).decode()
        if _is_current(stored):
            return stored
    with _ONE_REPORT:
        return _new_report(folder.path, _version(folder))


def _is_current(report: str) -> bool:
    """Return whether a report is complete, and begins with this release's <head> and its Content-Security-Policy.

    It must have no other <meta> element, which could redirect the browser.
    """
    head = pages.page("base.html").partition("<title>")[0]
    return report.startswith(head) and report.endswith("</html>") and "<meta" not in report[len(head) :].lower()


@lru_cache(4)
def _new_report(path: Path, _cache_key: object) -> str:
    """Make a report in another process, which gives the memory of the whole history back when it ends."""
    argv = [sys.executable, "-P", "-m", "kingslayer.addons.serve.new_report", str(path)]
    done = subprocess.run(argv, capture_output=True, encoding="utf-8", errors="replace")  # noqa: S603 (an argv list)
    if done.returncode:
        reason = (done.stderr.strip().splitlines() or [f"exit code {done.returncode}"])[-1]
        raise HistoryError(reason, f"if the cluster did not boot, the logs in {path} say why")
    return done.stdout


def _version(folder: RunFolder) -> object:
    """Return a value that changes when the history or the verdict does."""
    stats = [path.lstat() for name in (HISTORY, VERDICT) if (path := folder.path / name).exists()]
    return tuple((stat.st_size, stat.st_mtime_ns) for stat in stats)
