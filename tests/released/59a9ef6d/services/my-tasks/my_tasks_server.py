"""A stand-in for your task queue. The first node keeps the data in SQLite. The others refuse clients.

python3 my_tasks_server.py OWN_IP FIRST_IP FOLDER BUG
"""

import json
import sqlite3
import sys
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

IP, FIRST, FOLDER, BUG = sys.argv[1:]

mutex = threading.Lock()
database = sqlite3.connect(f"{FOLDER}/data.sqlite", check_same_thread=False)
database.execute("PRAGMA journal_mode = WAL")
now = time.monotonic  # no change of the time of day can end a hold
database.execute("CREATE TABLE IF NOT EXISTS tasks (id INTEGER PRIMARY KEY, payload, token, expiry DEFAULT 0)")


def submit(payload):
    """Add a task."""
    return {"id": database.execute("INSERT INTO tasks (payload) VALUES (?)", [payload]).lastrowid}


def claim(ttl_s):
    """Hand out the oldest task that waits, or whose claim has expired."""
    row = database.execute("SELECT id, payload FROM tasks WHERE expiry <= ? ORDER BY id LIMIT 1", [now()]).fetchone()
    if row is None:
        return None
    token = uuid.uuid4().hex
    database.execute("UPDATE tasks SET token = ?, expiry = ? WHERE id = ?", [token, now() + ttl_s, row[0]])
    return {"id": row[0], "payload": row[1], "token": token}


def complete(id, token):
    """Remove a task."""
    return database.execute("DELETE FROM tasks WHERE id = ? AND token = ?", [id, token]).rowcount


def fail(id, token):
    """Put a task back."""
    update = "UPDATE tasks SET token = NULL, expiry = 0 WHERE id = ? AND token = ?"
    return database.execute(update, [id, token]).rowcount


def heartbeat(id, token, ttl_s):
    """Renew a claim."""
    update = "UPDATE tasks SET expiry = max(expiry, ?) WHERE id = ? AND token = ?"
    return database.execute(update, [0 if BUG == "no-renewal" else now() + ttl_s, id, token]).rowcount


OPERATIONS = {"submit": submit, "claim": claim, "complete": complete, "fail": fail, "heartbeat": heartbeat}


class Handler(BaseHTTPRequestHandler):
    """POST /NAME calls that operation with the fields of the body. 409 says no, and 503 that nobody knows."""

    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_POST(self):
        """Answer one request."""
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            with mutex, database:
                answer = IP == FIRST and OPERATIONS[self.path[1:]](**request)
            status = 421 if IP != FIRST else 200 if answer else 409
        except sqlite3.Error as error:
            status, answer = 503, str(error)
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        """Log no request."""


ThreadingTCPServer.allow_reuse_address, ThreadingTCPServer.request_queue_size = True, 128
ThreadingTCPServer((IP, 7000), Handler).serve_forever()
