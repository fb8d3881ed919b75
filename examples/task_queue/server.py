"""One stateless replica of a task queue over PostgreSQL: `server.py OWN_IP DATABASE_IP BUG`. README.md has the bugs."""

import _thread
import json
import sys
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import psycopg
from psycopg.rows import dict_row

IP, DATABASE, BUG = sys.argv[1:]
NOW = "to_timestamp(%(clock)s)" if BUG == "replica-clock" else "now()"
EXPIRY = f"{NOW} + %(ttl_s)s * interval '1 second'"
OWNED = "id = %(id)s AND token = %(token)s AND state = 'running'"

local = threading.local()


def query(statement, **values):
    """Run one statement as its own transaction, and return its first row."""
    if not hasattr(local, "connection") or local.connection.closed:
        local.connection = psycopg.connect(
            host=DATABASE,
            user="postgres",
            autocommit=True,
            row_factory=dict_row,
            connect_timeout=2,
            tcp_user_timeout=2000,
        )
    return local.connection.execute(statement, {"clock": time.time(), **values}).fetchone()


def submit(payload):
    """Add a task. If the connection breaks, the row may exist, so a second INSERT is wrong."""
    insert = "INSERT INTO tasks (payload) VALUES (%(payload)s) RETURNING id"
    try:
        return query(insert, payload=payload)
    except psycopg.OperationalError:
        if BUG != "retried-insert":
            raise
        return query(insert, payload=payload)


def claim(ttl_s):
    """Hand out the oldest task that waits, or whose claim has expired."""
    row_lock = "" if BUG == "no-row-lock" else "FOR UPDATE SKIP LOCKED"
    return query(
        f"""UPDATE tasks SET state = 'running', token = %(token)s, expiry = {EXPIRY}
            WHERE id = (SELECT id FROM tasks WHERE state <> 'done' AND (state = 'queued' OR expiry < {NOW})
                        ORDER BY id LIMIT 1 {row_lock})
            RETURNING id, payload, token""",
        token=uuid.uuid4().hex,
        ttl_s=ttl_s,
    )


def heartbeat(**claim):
    """Renew a claim."""
    return query(f"UPDATE tasks SET expiry = {EXPIRY} WHERE {OWNED} RETURNING id", **claim)


def complete(**claim):
    """Finish a task."""
    owned = "id = %(id)s" if BUG == "unfenced-complete" else OWNED
    return query(f"UPDATE tasks SET state = 'done' WHERE {owned} RETURNING id", **claim)


def fail(**claim):
    """Put a task back."""
    owned = "id = %(id)s" if BUG == "unfenced-fail" else OWNED
    return query(f"UPDATE tasks SET state = 'queued' WHERE {owned} RETURNING id", **claim)


OPERATIONS = {function.__name__: function for function in (submit, claim, heartbeat, complete, fail)}


class Handler(BaseHTTPRequestHandler):
    """POST /NAME calls that operation with the fields of the body. 409 says no, and 503 that nobody knows."""

    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_POST(self):
        """Answer one request."""
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            answer = OPERATIONS[self.path[1:]](**request)
            status = 200 if answer else 409
        except psycopg.OperationalError as error:
            status = 503
            answer = str(error)
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        """Log no request."""


class Server(ThreadingTCPServer):
    """Gives each connection a thread."""

    allow_reuse_address = True
    request_queue_size = 128

    def process_request(self, *connection):
        """Start the thread without waiting for it: if memory is short, `Thread.start` can wait for ever."""
        _thread.start_new_thread(self.process_request_thread, connection)


Server((IP, 7000), Handler).serve_forever()
