"""A server with registers, locks and a key space, all in memory: `plain_server.py IP SECONDS_PER_REQUEST`."""

import json
import sys
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

data, locks, revision, mutex = {}, {}, 1, threading.Lock()


def commit(parts):
    global revision
    if any(part[0] == "if" and data.get(part[1], [0, 0])[1] != part[2] for part in parts):
        return 409, {}
    new = revision + 1
    for part in parts:
        if part[0] == "put":
            revision, data[part[1]] = new, [part[2], new]
        elif part[0] != "if":
            part[3] = [[key, *data[key]] for key in sorted(data) if part[1] <= key < part[2]]
            for key, *_ in part[3] if part[0] == "delete" else []:
                revision = new
                del data[key]
    return 200, {"revision": revision, "parts": parts}


def register(f, request):
    key = f"keys/{request['key']}"
    value = data.get(key, [None])[0]
    if f == "read":
        return (404 if value is None else 200), value
    if succeeded := request.get("old", value) == value:
        commit([["put", key, request["value"]]])
    return 200, {"succeeded": succeeded}


def lock(f, request):
    owner, until = locks.get(request["key"], (None, 0))
    if (owner if until > time.monotonic() else None) != request.get("id"):
        return 409, None
    owner = request.get("id") or uuid.uuid4().hex
    if f != "held":
        locks[request["key"]] = (owner, time.monotonic() + request.get("ttl", 0))
    return 200, {"id": owner}


class Handler(BaseHTTPRequestHandler):
    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_POST(self):
        f, request = self.path[1:], json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with mutex:
            time.sleep(float(sys.argv[2]))
            status, answer = (
                commit(request) if f == "commit" else (register if f in ("read", "write") else lock)(f, request)
            )
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        pass


class Server(ThreadingTCPServer):
    request_queue_size, allow_reuse_address = 99, True

    def handle_error(self, *args):
        pass


if __name__ == "__main__":
    Server((sys.argv[1], 7000), Handler).serve_forever()
