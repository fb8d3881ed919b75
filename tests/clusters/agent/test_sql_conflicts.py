"""A transaction gets no conflict on a row that it may hold already."""

import pytest

from kingslayer.clusters.agent.sql_conflicts import DEADLOCK, DEPENDENCIES, SERIALIZATION, Conflicts

LOCK = "SELECT id FROM jobs WHERE id = ? FOR UPDATE"
UPDATE = "UPDATE jobs SET state = ? WHERE id = ?"
OTHER = "UPDATE owners SET n = ?"


@pytest.mark.parametrize(
    ("before", "statement", "error"),
    [
        (f"BEGIN; {LOCK}", UPDATE, b""),
        (f"BEGIN; {LOCK} SKIP LOCKED", 'DELETE FROM public."jobs" WHERE id = ?', b""),
        (f"BEGIN; {UPDATE}", LOCK, b""),
        (f"BEGIN; {OTHER}; INSERT INTO jobs(id) VALUES (?)", UPDATE, b""),
        (f"BEGIN; {OTHER}; LOCK TABLE jobs", UPDATE, b""),
        (f"BEGIN; {OTHER}", f"{LOCK} SKIP LOCKED", b""),
        (f"BEGIN; {OTHER}", "INSERT INTO jobs VALUES (?) ON CONFLICT (id) DO UPDATE SET n = ?", DEADLOCK),
        (f"BEGIN; {OTHER}; SELECT id FROM jobs", UPDATE, DEADLOCK),
        (f"BEGIN; {LOCK}; COMMIT; BEGIN; {OTHER}", UPDATE, DEADLOCK),
        (f"BEGIN ISOLATION LEVEL REPEATABLE READ; {LOCK}", UPDATE, b""),
        (f"BEGIN ISOLATION LEVEL REPEATABLE READ; {LOCK}", OTHER, SERIALIZATION),
        (f"BEGIN ISOLATION LEVEL SERIALIZABLE; {LOCK}", UPDATE, DEPENDENCIES),
    ],
)
def test_only_a_new_row_can_be_contended(before, statement, error):
    conflicts = Conflicts()
    conflicts.error_at(before)
    assert conflicts.error_at(statement) == error
