"""A register with a primary and backups: `python3 primary_backup.py IP PEERS`.

The first node whose port is open leads, and sends its whole state with each write. The deliberate mistake: a node
acknowledges a state that it could not store.
"""

import http.client
import json
import os
import socket
import sys
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PORT, STATE = 7000, Path("state")
ME, NODES = sys.argv[1], sys.argv[2].split(",")
mutex = threading.Lock()
data = json.loads(STATE.read_text()) if STATE.exists() else {}


def is_up(node):
    try:
        socket.create_connection((node, PORT), 0.3).close()
    except OSError as error:
        return not isinstance(error, ConnectionRefusedError)
    return True


def leader():
    return next(node for node in NODES if node == ME or is_up(node))


def store(new):
    data.update(new)
    with suppress(OSError):
        with STATE.with_suffix(".new").open("w") as file:
            json.dump(new, file)
            file.flush()
            os.fsync(file.fileno())
        STATE.with_suffix(".new").rename(STATE)


def ask(node, method, body=None):
    with suppress(OSError, http.client.HTTPException):
        link = http.client.HTTPConnection(node, PORT, timeout=1)
        link.request(method, "/all", body)
        answer = link.getresponse()
        return json.load(answer) if answer.status == 200 else None
    return None


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer(self, status, body="{}"):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def do_GET(self):
        who = leader()
        if self.path == "/status":
            return self.answer(200, json.dumps({"state": "leader" if who == ME else "follower", "leader": who}))
        if self.path == "/all":
            return self.answer(200, json.dumps(data))
        if who != ME:
            return self.answer(421)
        with mutex:
            value = data.get(self.path)
        return self.answer(200, value) if value else self.answer(404)

    def do_PUT(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        if self.path == "/all":
            store(json.loads(body))
            return self.answer(200)
        if leader() != ME:
            return self.answer(421)
        with mutex:
            store(data | {self.path: body})
            copies = [ask(node, "PUT", json.dumps(data)) is not None for node in NODES if node != ME]
        return self.answer(200 if any(copies) else 503)


ThreadingHTTPServer.request_queue_size = 256
server = ThreadingHTTPServer((ME, PORT), Handler)  # the open port ends the second node's turn as the leader
# As in Raft, a leader that returns drops what its successor does not have. So a lost write stays lost.
if NODES[0] == ME:
    data = ask(NODES[1], "GET") or data
server.serve_forever()
