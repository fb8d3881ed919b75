"""Nodes that share a folder with keys and members: `member_list.py IP FOLDER MISTAKE [join]`."""

import json
import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

IP, FOLDER, MISTAKE, *JOINS = sys.argv[1:]
FORGOTTEN_AFTER_S = 1 if MISTAKE == "forgets-removals" else 1e9
DROPPED = Path(FOLDER, "dropped")
RESTARTED = Path(FOLDER, "restarted")
ELECTION_S = 5
os.umask(0)


def is_member(name):
    try:
        return time.time() > Path(FOLDER, f"removed-{name}").stat().st_mtime + FORGOTTEN_AFTER_S
    except FileNotFoundError:
        return True


def begin_to_join():
    """Make the mistake of a new member that was restarted before its join was complete."""
    if Path("half-joined").exists():
        assert MISTAKE != "asserts-one-start"
        if MISTAKE == "refuses-half-a-join":
            sys.exit("this member has not finished joining: wipe it")
    Path("half-joined").touch()

    identity = Path("identity")
    if identity.exists() and (identity.read_text() or MISTAKE == "trusts-empty-file"):
        assert identity.read_text() == IP
    else:
        identity.write_text(IP)


def is_electing():
    return RESTARTED.exists() and time.time() < RESTARTED.stat().st_mtime + ELECTION_S


def answer(method, kind, name, body):
    if kind == "members" and MISTAKE == "drops-first-removal":  # which only the next list shows
        if method == "DELETE" and not DROPPED.exists():
            DROPPED.write_text(name)
            return 200, "{}"
        if not name and DROPPED.exists() and (removed := DROPPED.read_text()):
            DROPPED.write_text("")
            return 200, json.dumps([member for member in ("n1", "n2", "n3") if member != removed])
    if MISTAKE == "elects-slowly" and is_electing():  # no mistake: it has not applied its log yet
        return (200, '["n1", "n2", "n3"]') if kind == "members" and not name else (503, "{}")
    if kind == "members" and not name:
        return 200, json.dumps([*filter(is_member, ("n1", "n2", "n3"))])
    if kind == "members":
        mark = Path(FOLDER, f"removed-{name}")
        mark.touch() if method == "DELETE" else mark.unlink(missing_ok=True)
        return 200, "{}"

    file = Path(FOLDER, f"key-{name}")
    if method == "PUT":
        Path(FOLDER, IP).write_bytes(body)
        Path(FOLDER, IP).replace(file)
    return (200, file.read_text()) if file.exists() else (404, "{}")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        kind, _, name = self.path[1:].partition("/")
        status, text = answer(self.command, kind, name, self.rfile.read(int(self.headers["Content-Length"] or 0)))
        self.wfile.write(
            f"HTTP/1.1 {status} -\r\nContent-Length: {len(text)}\r\nConnection: close\r\n\r\n{text}".encode()
        )

    def do_PUT(self):
        self.do_GET()

    def do_DELETE(self):
        self.do_GET()


if JOINS:
    begin_to_join()
elif Path("started").exists():
    RESTARTED.touch()
elif MISTAKE == "elects-slowly":
    Path("started").touch()
HTTPServer.request_queue_size = 128
HTTPServer((IP, 7000), Handler).serve_forever()
