"""A register over HTTP on PySyncObj. Reads go through the log, too, so the library alone decides what clients see."""

from __future__ import annotations

import _thread
import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, SyncObjException, replicated_sync

HTTP_PORT = 8080
RAFT_PORT = 4321


class Store(SyncObj):
    """The replicated state."""

    def __init__(self, ip: str, others: list[str]) -> None:
        conf = SyncObjConf(
            journalFile="journal", autoTickPeriod=0.01, appendEntriesUseBatch=False, connectionRetryTime=0.2
        )
        super().__init__(f"{ip}:{RAFT_PORT}", [f"{other}:{RAFT_PORT}" for other in others], conf)
        self.values: dict[str, Any] = {}  # a snapshot has only the attributes that are set after that call

    @replicated_sync
    def apply(self, key: str, change: dict[str, Any]) -> tuple[int, Any]:
        """Do a read, a write or a compare-and-set, and return the status and the body of the answer."""
        if "if" in change and change["if"] != self.values.get(key):
            return 409, {}
        if "value" in change:
            self.values[key] = change["value"]
        return 200, {"value": self.values.get(key)}


class Handler(BaseHTTPRequestHandler):
    """GET /status, GET /ready, and POST /KEY with the change."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        """Say what the node believes."""
        status = store.getStatus()
        leader = status["leader"] and status["leader"].ip
        code = 200 if leader or self.path == "/status" else 503
        self.answer(code, {"state": status["state"], "term": status["raft_term"], "leader": leader})

    def do_POST(self) -> None:
        """Put a change into the log."""
        change = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            self.answer(*store.apply(self.path, change, timeout=5))
        except SyncObjException as error:  # the change may or may not be in the log
            self.answer(500, {"error": str(error)})

    def answer(self, code: int, body: object) -> None:
        """Send JSON."""
        data = json.dumps(body).encode()
        self.send_response_only(code)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)


class Server(ThreadingHTTPServer):
    """Gives each connection a thread."""

    request_queue_size = 128

    def process_request(self, *connection: Any) -> None:
        """Start the thread without waiting for it: if memory is short, `Thread.start` can wait for ever."""
        _thread.start_new_thread(self.process_request_thread, connection)


store = Store(sys.argv[1], sys.argv[2:])
Server((sys.argv[1], HTTP_PORT), Handler).serve_forever()
