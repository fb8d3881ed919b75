"""A semaphore with two expiring permits for each key. Usage: server.py IP FOLDER BUG"""

import sys
import uuid
from time import monotonic

from serving import open_database, serve

IP, FOLDER, BUG = sys.argv[1:]
PERMITS = 3 if BUG == "one-too-many" else 2
database = open_database(FOLDER, "CREATE TABLE IF NOT EXISTS permits (id PRIMARY KEY, key, expiry)")
if BUG == "restart-loses-permits":  # recovery keeps one holder for each key, as for a lock
    database.execute("DELETE FROM permits WHERE rowid NOT IN (SELECT max(rowid) FROM permits GROUP BY key)")


def acquire(key, ttl_s):
    held = database.execute("SELECT id FROM permits WHERE key = ? AND expiry > ?", [key, monotonic()]).fetchall()
    if len(held) >= PERMITS:
        return None
    permit = uuid.uuid4().hex[:12]
    database.execute("INSERT INTO permits VALUES (?, ?, ?)", [permit, key, monotonic() + ttl_s])
    return {"permit": permit}


def extend(permit, ttl_s):
    statement = "UPDATE permits SET expiry = ? WHERE id = ? AND expiry > ?"
    return database.execute(statement, [monotonic() + ttl_s, permit, monotonic()]).rowcount or None


def release(permit):
    change = "UPDATE permits SET id = NULL" if BUG == "release-frees-nothing" else "DELETE FROM permits"
    return database.execute(f"{change} WHERE id = ? AND expiry > ?", [permit, monotonic()]).rowcount or None


serve(IP, acquire, extend, release)
