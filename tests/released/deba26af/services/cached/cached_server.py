"""A stand-in for your lock service. The first node keeps the data in SQLite. The others refuse clients.

python3 cached_server.py OWN_IP FIRST_IP FOLDER BUG
"""

import _thread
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
database.execute("CREATE TABLE IF NOT EXISTS locks (key PRIMARY KEY, owner, expiry)")


def acquire(key, ttl_ms):
    """Take a lock if it is free."""
    database.execute("DELETE FROM locks WHERE key = ? AND expiry <= ?", [key, now()])
    row = [key, owner := uuid.uuid4().hex, now() + ttl_ms / 1000]
    return database.execute("INSERT OR IGNORE INTO locks VALUES (?, ?, ?)", row).rowcount and {"owner": owner}


def extend(key, owner, ttl_ms):
    """Renew a lock that this owner still has."""
    update = "UPDATE locks SET expiry = ? WHERE key = ? AND owner = ? AND expiry > ?"
    return database.execute(update, [now() + ttl_ms / 1000, key, owner, now()]).rowcount


def release(key, owner):
    """Free a lock that this owner still has."""
    delete = "DELETE FROM locks WHERE key = ? AND (owner = ? OR ?)"
    return database.execute(delete, [key, owner, BUG == "anyone-releases"]).rowcount


OPERATIONS = {"acquire": acquire, "extend": extend, "release": release}


class Handler(BaseHTTPRequestHandler):
    """POST /NAME calls that operation with the fields of the body. 409 says no, and 503 that nobody knows."""

    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_POST(self):
        """Answer one request."""
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            with mutex, database:
                answer = IP == FIRST and OPERATIONS[self.path[1:]](**request)
            status = 200 if answer else 409
            if IP != FIRST:
                status = 421
        except sqlite3.Error as error:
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
