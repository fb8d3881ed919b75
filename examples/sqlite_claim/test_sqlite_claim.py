"""A task queue in SQLite, with a right claim and a wrong one. Run: pytest"""

import sqlite3
from functools import partial

import pytest

from kingslayer import AnomalyFound, Workers

NEXT = "SELECT id FROM tasks WHERE worker IS NULL LIMIT 1"
CLAIM = "UPDATE tasks SET worker = ? WHERE id = (SELECT id FROM tasks WHERE worker IS NULL LIMIT 1) RETURNING id"


class Queue:
    """Finds a task and marks it in one statement."""

    def __init__(self, path, worker):
        self.db = sqlite3.connect(path, isolation_level=None)
        self.worker = worker
        self.db.execute("PRAGMA journal_mode = WAL")
        self.db.execute("CREATE TABLE IF NOT EXISTS tasks (id TEXT PRIMARY KEY, worker TEXT)")

    def submit(self, task):
        self.db.execute("INSERT INTO tasks (id) VALUES (?)", [task])

    def claim(self):
        rows = self.db.execute(CLAIM, [self.worker]).fetchall()
        return rows[0][0] if rows else None

    def complete(self, task):
        self.db.execute("DELETE FROM tasks WHERE id = ?", [task])

    def fail(self, task):
        self.db.execute("UPDATE tasks SET worker = NULL WHERE id = ?", [task])

    def close(self):
        self.db.close()


class TwoSteps(Queue):
    """Finds a task, and then marks it."""

    def claim(self):
        for (task,) in self.db.execute(NEXT).fetchall():
            self.db.execute("UPDATE tasks SET worker = ? WHERE id = ?", [self.worker, task])
            return task
        return None


def test_right_one_statement(tmp_path):
    """SQLite runs one writing statement at a time."""
    Workers(partial(Queue, tmp_path / "tasks.db"), time_limit=3).check_claims()


def test_wrong_select_then_update(tmp_path):
    """Two workers find the same task before either has marked it."""
    with pytest.raises(AnomalyFound, match="double claim"):
        Workers(partial(TwoSteps, tmp_path / "tasks.db"), time_limit=3).check_claims()
