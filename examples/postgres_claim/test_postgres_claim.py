"""A task queue in PostgreSQL, with FOR UPDATE SKIP LOCKED and without. Run: pytest"""

import asyncio
from functools import partial

import asyncpg
import pytest

from kingslayer import AnomalyFound, Workers

CLAIM = "UPDATE tasks SET worker = $1 WHERE id = (SELECT id FROM tasks WHERE worker IS NULL LIMIT 1 {}) RETURNING id"


class Queue:
    """One worker's connection. `locking` ends the subquery of the claim."""

    def __init__(self, db, worker, locking):
        self.db = db
        self.worker = worker
        self.locking = locking

    async def submit(self, task):
        await self.db.execute("INSERT INTO tasks (id) VALUES ($1)", task)

    async def claim(self):
        return await self.db.fetchval(CLAIM.format(self.locking), self.worker)

    async def complete(self, task):
        await self.db.execute("DELETE FROM tasks WHERE id = $1", task)

    async def fail(self, task):
        await self.db.execute("UPDATE tasks SET worker = NULL WHERE id = $1", task)

    async def close(self):
        await self.db.close()


@pytest.fixture(scope="module")
def host(cluster):
    """The address of a new PostgreSQL."""
    cluster.boot()
    return cluster.nodes["n1"].ip


@pytest.fixture
def check(host):
    """A function that checks a claim on an empty table."""

    async def connect():
        return await asyncpg.connect(host=host, user="test", database="postgres", ssl=False)

    async def create():
        db = await connect()
        await db.execute("DROP TABLE IF EXISTS tasks; CREATE TABLE tasks (id text PRIMARY KEY, worker text)")
        await db.close()

    async def queue(locking, worker):
        return Queue(await connect(), worker, locking)

    asyncio.run(create())
    return lambda locking: Workers(partial(queue, locking), time_limit=3).check_claims()


def test_right_skip_locked(check):
    """A worker locks the row that it finds, and the others pass over it."""
    check("FOR UPDATE SKIP LOCKED")


def test_right_for_update_alone(check):
    """Without SKIP LOCKED the others wait for the row, and then see that it is taken."""
    check("FOR UPDATE")


def test_wrong_no_lock(check):
    """One statement is not enough: two subqueries find the same row, and both updates succeed."""
    with pytest.raises(AnomalyFound, match="double claim"):
        check("")
