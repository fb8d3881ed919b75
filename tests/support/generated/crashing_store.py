"""A durable register with a loud crash and a quiet bug: `crashing_store.py IP LOUD QUIET`. Either may be "none"."""

import os
import signal
import sqlite3
import sys
import threading
import time
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

IP, LOUD, QUIET = sys.argv[1:]
PAUSE_S = 0.8
lock = threading.Lock()
requests = Counter()


def count(event, *, add=False):
    """Return how often something has happened on this node, over all starts of its server."""
    with Path(event).open("a") as file:
        file.write("x" * add)
    return Path(event).stat().st_size


def crash(place):
    if LOUD == "segfault-after-pause":
        os.kill(os.getpid(), signal.SIGSEGV)
    print(f"server: store.c:12: {place}: Assertion `ok' failed.", file=sys.stderr, flush=True)
    os.abort()


def notice_pauses():
    while True:
        before_s = time.monotonic()
        time.sleep(0.05)
        if time.monotonic() - before_s > PAUSE_S:
            count("pauses", add=True)
            if LOUD == "for-good":
                count("broken", add=True)
            if LOUD in ("after-pause", "segfault-after-pause", "for-good"):
                crash("tick")


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
        with lock:
            requests[self.command] += 1
            if LOUD == "every-200th-write" and requests["PUT"] == 200:
                crash("append")
            if LOUD == "after-recovery" and STARTS % 2 == 0 and requests["GET"] == 5:
                crash("read")

            drops_write = QUIET == "drops-writes" and count("pauses") >= 3
            if body and not drops_write:
                db.execute("REPLACE INTO t VALUES (?, ?)", [self.path, body])
            rows = db.execute("SELECT v FROM t WHERE k = ?", [self.path]).fetchall()
        text = rows[0][0] if rows else "{}"
        status = 200 if rows or body else 404
        self.wfile.write(f"HTTP/1.1 {status} X\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())

    def do_PUT(self):
        self.do_GET()

    def log_message(self, *_):
        pass


STARTS = count("starts", add=True)
if count("broken") or (LOUD == "at-start" and STARTS % 3 == 2):
    crash("recover")
db = sqlite3.connect("db", isolation_level=None, check_same_thread=False)
db.executescript("PRAGMA synchronous = OFF; CREATE TABLE IF NOT EXISTS t (k PRIMARY KEY, v)")
if QUIET == "forgets" and STARTS >= 6:
    db.execute("DELETE FROM t")

threading.Thread(target=notice_pauses, daemon=True).start()
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer.handle_error = lambda *_: None
ThreadingHTTPServer((IP, 7000), Handler).serve_forever()
