"""A task queue whose tasks can be cancelled, or failed for good. Usage: server.py IP FOLDER BUG"""

import sys
import uuid
from time import monotonic

from serving import open_database, serve

IP, FOLDER, BUG = sys.argv[1:]
database = open_database(FOLDER, "CREATE TABLE IF NOT EXISTS tasks (id PRIMARY KEY, state, token UNIQUE, due)")
if BUG.startswith("restart-revives-"):  # recovery does not know the new state, and takes the task for unfinished
    database.execute("UPDATE tasks SET state = 'open', due = 0 WHERE state = ?", [BUG.removeprefix("restart-revives-")])


def submit(task):
    database.execute("INSERT OR IGNORE INTO tasks VALUES (?, 'open', NULL, ?)", [task, monotonic()])
    return {}


def claim(ttl_s):
    query = "SELECT id FROM tasks WHERE state = 'open' AND due <= ? ORDER BY due LIMIT 1"
    for (task,) in database.execute(query, [monotonic()]).fetchall():
        token = uuid.uuid4().hex[:12]
        database.execute("UPDATE tasks SET token = ?, due = ? WHERE id = ?", [token, monotonic() + ttl_s, task])
        return {"task": task, "token": token}
    return None


def finish(token, state):
    statement = "UPDATE tasks SET state = ? WHERE token = ? AND state = 'open'"
    return database.execute(statement, [state, token]).rowcount or None


def cancel(task):
    statement = "UPDATE tasks SET state = 'cancelled' WHERE id = ? AND state = 'open'"
    return database.execute(statement, [task]).rowcount or None


serve(IP, submit, claim, finish, cancel)
