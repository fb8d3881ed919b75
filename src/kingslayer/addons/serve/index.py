"""An index of the runs in a store, in SQLite. The files of the runs are the truth: the index can be lost any time."""

from __future__ import annotations

import os
import sqlite3
import threading
import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from kingslayer.addons.serve import listing
from kingslayer.addons.serve.listing import Listed
from kingslayer.harness.run.store import RunFolder

CHOICES: Final = ("verdict", "system", "workload", "faults")
Filters = Mapping[str, str]
"""By a name in CHOICES, the value that a run must have; by "anomaly", a part of its first anomaly."""

_BATCH: Final = 500
_SETTLED_NS: Final = 2 * 10**9
"""File systems round the time of a change. So a folder that changed so recently may change again at the same time."""
_SCHEMA: Final = f"""
    PRAGMA synchronous = OFF;
    CREATE TABLE IF NOT EXISTS runs ({", ".join(Listed._fields)}, PRIMARY KEY (name, started));
    CREATE INDEX IF NOT EXISTS by_age ON runs (started_s);
    CREATE INDEX IF NOT EXISTS by_verdict ON runs (verdict, started_s);
    CREATE INDEX IF NOT EXISTS by_test ON runs (system, workload, faults, started_s);
    CREATE INDEX IF NOT EXISTS by_cell ON runs (system, workload, faults, verdict);
"""


class Index:
    """The runs of a store. Several threads may use it.

    Args:
        store: the folder of the runs.
        file: the path of the database. If it is missing or damaged, it is built again.
    """

    def __init__(self, store: Path, file: Path) -> None:
        self._store = store
        self._file = file
        self._lock = threading.RLock()
        self._changed_ns: dict[str, int] = {}
        self._unread: dict[tuple[str, str], None] = {}  # the newest is the last

    def clear(self) -> None:
        """Forget all runs."""
        with self._lock:
            self._file.unlink(missing_ok=True)
            self._changed_ns.clear()

    def refresh(self) -> int:
        """Find new and deleted runs, and index a batch of the newest. Return how many runs are still unread."""
        with self._lock:
            if not self._file.exists():
                self.clear()
            indexed_names = {name for (name,) in self._sql("SELECT DISTINCT name FROM runs")}
            for name in indexed_names | _folders(self._store):
                self._compare(name)

            # Runs without a verdict are read again, because they may have one by now.
            query = "SELECT name, started FROM runs WHERE verdict IN (?, ?, ?, ?) ORDER BY started_s DESC LIMIT ?"
            self._read(self._sql(query, (listing.RUNNING, listing.UNFINISHED, listing.BROKEN, listing.NEWER, _BATCH)))
            return self.read_more()

    def read_more(self) -> int:
        """Read some more of the runs that `refresh` found. Return how many are still to be read."""
        with self._lock:
            batch_size = min(_BATCH, len(self._unread))
            self._read([self._unread.popitem()[0] for _ in range(batch_size)])
            return len(self._unread)

    def runs(self, filters: Filters, most: int, skip: int = 0) -> list[Listed]:
        """Return at most `most` runs, the newest first, after `skip` newer ones."""
        clauses = f"ORDER BY started_s DESC LIMIT {most:d} OFFSET {skip:d}"
        return [Listed(*row) for row in self._select("*", filters, clauses)]

    def cells(self, filters: Filters) -> list[tuple[dict[str, str], int]]:
        """Return each combination of CHOICES that occurs, with the number of its runs."""
        rows = self._select(f"{', '.join(CHOICES)}, count(*)", filters, "GROUP BY system, workload, faults, verdict")
        return [(dict(zip(CHOICES, values, strict=True)), count) for *values, count in rows]

    def _compare(self, name: str) -> None:
        """If store/`name` has changed, drop its deleted runs from the index, and queue its new runs for reading."""
        try:
            changed_ns = (self._store / name).lstat().st_mtime_ns
        except OSError:
            changed_ns = 0
        if self._changed_ns.get(name) == changed_ns:
            return
        # File systems round their times, so remember a time only when no later change can get the same one.
        if time.time_ns() - changed_ns > _SETTLED_NS:
            self._changed_ns[name] = changed_ns

        on_disk = _folders(self._store / name)
        indexed = {started for (started,) in self._sql("SELECT started FROM runs WHERE name = ?", (name,))}
        self._sql("DELETE FROM runs WHERE name = ? AND started = ?", [(name, started) for started in indexed - on_disk])
        self._unread |= dict.fromkeys((name, started) for started in sorted(on_disk - indexed))

    def _read(self, runs: list[tuple[str, str]]) -> None:
        """Read runs, each given as (name, started), from their folders into the index."""
        paths = (self._store.joinpath(*run) for run in runs)
        rows = [listing.read(RunFolder(path)) for path in paths if os.path.isdir(path)]
        self._sql(f"REPLACE INTO runs VALUES ({', '.join('?' * len(Listed._fields))})", rows)  # noqa: S608 (it adds only placeholders)

    def _select(self, columns: str, filters: Filters, clauses: str) -> list[Any]:
        """Return the rows of the runs that match `filters`. `clauses` is the SQL that follows WHERE."""
        conditions = {name: f"{name} = ?" for name in CHOICES} | {"anomaly": "instr(anomaly, ?)"}
        where = " AND ".join(conditions[name] for name in filters) or "true"
        return self._sql(f"SELECT {columns} FROM runs WHERE {where} {clauses}", (*filters.values(),))  # noqa: S608 (values are bound)

    def _sql(self, statement: str, values: tuple[Any, ...] | list[Any] = ()) -> list[Any]:
        """Execute a statement, and return its rows. If `values` is a list, execute it once for each element.

        After a database error, delete the index and try once more.
        """
        with self._lock:
            try:
                return self._execute(statement, values)
            except sqlite3.DatabaseError:
                self.clear()
                return self._execute(statement, values)

    def _execute(self, statement: str, values: tuple[Any, ...] | list[Any]) -> list[Any]:
        with closing(sqlite3.connect(self._file)) as database, database:  # the second one commits
            database.executescript(_SCHEMA)
            execute = database.executemany if isinstance(values, list) else database.execute
            return execute(statement, values).fetchall()


def _folders(path: Path) -> set[str]:
    """Return the names of the folders in a folder, without links and hidden ones."""
    try:
        with os.scandir(path) as entries:
            names = (entry.name for entry in entries if entry.is_dir(follow_symlinks=False))
            return {name for name in names if name.isprintable() and not name.startswith(".")}
    except OSError:
        return set()
