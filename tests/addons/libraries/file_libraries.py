"""A lock, an elector and a queue on the files of one folder. Each is correct unless a bug is named.

Every change is one atomic step of SQLite or of the kernel, so a worker may be paused, killed or cancelled anywhere.
"""

import asyncio
import fcntl
import sqlite3
import threading
import time

NOW = "(julianday('now') * 86400)"
"""Is read inside the statement, so that a pause cannot make it stale."""


def database(folder, table):
    """Return a connection whose statements are transactions."""
    db = sqlite3.connect(folder / "db", isolation_level=None, timeout=60, check_same_thread=False)
    db.execute("PRAGMA synchronous = OFF")
    db.execute(f"CREATE TABLE IF NOT EXISTS {table}")
    return db


class RecordLock:
    """A POSIX record lock: it separates processes, and no threads."""

    def __init__(self, folder, worker):
        self.file = (folder / "lock").open("w")

    def acquire(self):
        fcntl.lockf(self.file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return True

    def release(self):
        fcntl.lockf(self.file, fcntl.LOCK_UN)

    def close(self):
        self.file.close()


class Lease:
    """A lock that expires. With the bug "two steps", it gets its expiry by a second statement."""

    def __init__(self, folder, timeout_s, bug, worker):
        self.db = database(folder, "lease (id PRIMARY KEY, owner, until)")
        self.worker, self.timeout_s, self.bug = worker, timeout_s + 0.01, bug

    def acquire(self):
        take = (
            f"INSERT INTO lease VALUES (1, ?1, {NOW} + ?2) ON CONFLICT DO UPDATE SET owner = ?1, until = {NOW} + ?2 "
            f"WHERE until < {NOW} OR owner = ?1"
        )
        is_taken = self.db.execute(take, [self.worker, 1e9 if self.bug == "two steps" else self.timeout_s]).rowcount > 0
        if is_taken and self.bug == "two steps":
            self.db.execute(f"UPDATE lease SET until = {NOW} + ? WHERE owner = ?", [self.timeout_s, self.worker])
        return is_taken

    def release(self):
        return self.db.execute("DELETE FROM lease WHERE owner = ?", [self.worker]).rowcount

    def close(self):
        self.db.close()


class Elector(Lease):
    """Renews a lease in the background. With the bug "deaf", a leader is never told that it has lost."""

    def __init__(self, *args):
        super().__init__(*args)
        self.closed = threading.Event()

    def campaign(self, started, stopped):
        while not self.closed.wait(self.timeout_s / 5):
            if self.acquire():
                started()
            elif self.bug != "deaf":
                stopped()
        self.db.close()

    def close(self):
        self.closed.set()


class Queue:
    """An async queue whose claims expire. With the bug "two steps", a claim gets its expiry by a second statement."""

    def __init__(self, folder, timeout_s, bug, worker):
        self.db = database(folder, "tasks (id PRIMARY KEY, owner, until)")
        self.worker, self.timeout_s, self.bug = worker, timeout_s + 0.01, bug

    async def ask(self, statement, *args):
        rows = self.db.execute(statement, args).fetchall()
        await asyncio.sleep(0.001)
        return rows

    async def submit(self, task):
        await self.ask("INSERT INTO tasks VALUES (?, NULL, 0)", task)

    async def claim(self):
        free = f"SELECT id FROM tasks WHERE until < {NOW} LIMIT 1"
        claim = f"UPDATE tasks SET owner = ?, until = {NOW} + ? WHERE id = ({free}) RETURNING id"
        for (task,) in await self.ask(claim, self.worker, 1e9 if self.bug == "two steps" else self.timeout_s):
            if self.bug == "two steps":
                await self.ask(f"UPDATE tasks SET until = {NOW} + ? WHERE id = ?", self.timeout_s, task)
            return task
        return None

    async def complete(self, task):
        return len(await self.ask("DELETE FROM tasks WHERE id = ? AND owner = ? RETURNING id", task, self.worker))

    def close(self):
        self.db.close()


class Beating(Lease):
    """A heartbeat renews the lease.

    With the bug "stale", it goes on after a refused release, and renews any lease. With "idle", it renews nothing.
    """

    def __init__(self, *args):
        super().__init__(*args)
        self.holds, self.closed, self.beats = 0, threading.Event(), database(args[0], "lease (id)")
        threading.Thread(target=self.beat, daemon=True).start()

    def beat(self):
        renew = f"UPDATE lease SET until = {NOW} + ? WHERE until > {NOW} AND (owner = ? OR ?)"
        while not self.closed.wait(self.timeout_s / 4):
            if self.holds:
                owner = "nobody" if self.bug == "idle" else self.worker
                self.beats.execute(renew, [self.timeout_s, owner, self.bug == "stale"])
        self.beats.close()

    def acquire(self):
        self.holds += (is_taken := super().acquire())
        return is_taken

    def release(self):
        is_freed = super().release()
        self.holds -= is_freed or self.bug != "stale"
        return is_freed

    def close(self):
        self.closed.set()
        super().close()


class Sweeping:
    """A claim first puts back the tasks that have expired. With the bug "two steps", it deletes and inserts them."""

    def __init__(self, folder, timeout_s, bug, worker):
        self.db, self.timeout_s, self.bug = database(folder, "tasks (id, until)"), timeout_s + 0.01, bug

    def submit(self, task):
        self.db.execute("INSERT INTO tasks VALUES (?, NULL)", [task])

    def claim(self):
        how = "DELETE FROM tasks" if self.bug else "UPDATE tasks SET until = NULL"
        for (task,) in self.db.execute(f"{how} WHERE until < {NOW} RETURNING id").fetchall():
            self.db.execute("INSERT INTO tasks SELECT ?, NULL WHERE ?", [task, bool(self.bug)])
        free = "SELECT id FROM tasks WHERE until IS NULL LIMIT 1"
        claim = f"UPDATE tasks SET until = {NOW} + ? WHERE id = ({free}) RETURNING id"
        return next((task for (task,) in self.db.execute(claim, [self.timeout_s]).fetchall()), None)

    def complete(self, task):
        return self.db.execute("DELETE FROM tasks WHERE id = ?", [task]).rowcount


class AsyncSweeping(Sweeping):
    """The same with an async claim, which waits only before its first request."""

    async def claim(self):
        await asyncio.sleep(0)
        return super().claim()


GUARD = threading.Lock()


class Guarded:
    """Looks for a file, and then makes it. Only a lock of its own process hides that race."""

    def __init__(self, folder, worker):
        self.path = folder / "lock"

    def acquire(self):
        with GUARD:
            if self.path.exists():
                return False
            time.sleep(0.2)
            self.path.touch()
            return True

    def release(self):
        self.path.unlink(missing_ok=True)
