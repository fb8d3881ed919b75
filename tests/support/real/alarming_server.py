"""A linearizable register on n1, to which the other nodes refer. The test's file `trouble.py` adds a mistake to it."""

from __future__ import annotations

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

DESCRIPTION = """
[server]
start = "python3 alarming_server.py {ip} {first} {here}"
files = ["."]
ready = "GET /health"
%s
[client]
port = 7000
not_leader = 421
[client.register]
read = { request = "GET /{key}", no = 404 }
write = { request = "PUT /{key}", json = { value = "{value}" } }
cas = { request = "PUT /{key}", json = { value = "{new}", if = "{old}" }, no = 409 }
"""

data: dict[str, int] = {}
lock = threading.Lock()


def serve(method: str, key: str, body: dict) -> tuple[int, object]:
    """Return the status and the value of an answer. Only n1 has data, and keeps it in memory."""
    if sys.argv[1] != sys.argv[2]:
        return 421, "ask n1"
    with lock:
        if method == "GET":
            return (200, data[key]) if key in data else (404, None)
        if "if" in body and body["if"] != data.get(key):
            return 409, None
        data[key] = body["value"]
        return 200, None


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass

    def do_GET(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "{}")
        status, value = (200, "up") if self.path == "/health" else serve(self.command, self.path, body)
        answer = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def do_PUT(self) -> None:
        self.do_GET()


def write(folder: Path, trouble: str, keys: str = "") -> str:
    """Write the server and its description, with more keys of [server], and return the description's path."""
    folder.chmod(0o755)
    (folder / "alarming_server.py").write_text(Path(__file__).read_text())
    (folder / "trouble.py").write_text(trouble)
    (folder / "kingslayer.toml").write_text(DESCRIPTION % keys)
    return str(folder / "kingslayer.toml")


if __name__ == "__main__":
    exec(Path(sys.argv[3], "trouble.py").read_text())
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer((sys.argv[1], 7000), Handler).serve_forever()
