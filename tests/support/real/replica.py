"""A stateless replica that keeps registers in PostgreSQL or Redis: `replica.py IP postgres|redis HOST [BEHAVIOUR]`.

Over Redis, it has these behaviours. `retries` sends a query again after an error. `guards` loads and stores under a
lock with a time to live. `caches` reads from its memory if Redis is silent. `exits`, which is correct, panics after an
error. Over PostgreSQL, `locks` reads in a transaction that locks the table.
"""

import json
import os
import socket
import struct
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CAS = "if (redis.call('get', KEYS[1]) or 'null') == ARGV[1] then return redis.call('set', KEYS[1], ARGV[2]) end"
local, cache = threading.local(), {}


def connect(port):
    local.file = socket.create_connection((HOST, port), 0.3 if BEHAVIOUR == "caches" else 30).makefile("rwb")


def send(data):
    local.file.write(data)
    local.file.flush()


def redis(*words):
    if not getattr(local, "file", None):
        connect(6379)
    send((" ".join(map(json.dumps, words)) + "\r\n").encode())
    line = local.file.readline()
    if line[:1] in (b"", b"-"):
        raise OSError(line)
    return None if line == b"$-1\r\n" else (local.file.readline() if line[:1] == b"$" else line).decode()[:-2]


def postgres(query):
    if not getattr(local, "file", None):
        connect(5432)
        exchange(b"", b"\0\3\0\0user\0postgres\0\0")
    return exchange(b"Q", query.encode() + b"\0")


def exchange(kind, body):
    send(kind + struct.pack(">I", len(body) + 4) + body)
    value = None
    while (kind := local.file.read(1)) not in (b"", b"E"):
        body = local.file.read(int.from_bytes(local.file.read(4), "big") - 4)
        value = body[6:].decode() if kind == b"D" else value
        if kind == b"Z":
            return value
    raise OSError(kind)


def over_postgres(f, key, old=None, new=None):
    if (BEHAVIOUR, f) == ("locks", "read"):
        postgres("begin; lock kv")
        value = postgres(f"select value from kv where key = '{key}'")
        postgres("commit")
        return value
    if f == "read":
        return postgres(f"select value from kv where key = '{key}'")
    if old not in (None, "null"):
        return postgres(f"update kv set value = '{new}' where key = '{key}' and value = '{old}' returning 1")
    then = "nothing" if old else f"update set value = '{new}'"
    return postgres(f"insert into kv values ('{key}', '{new}') on conflict (key) do {then} returning 1")


def over_redis(f, key, old=None, new=None):
    if BEHAVIOUR == "guards":
        return guarded(f, key, old, new)
    if f == "read":
        return redis("get", key)
    return redis("eval", CAS, "1", key, old, new) if old else redis("set", key, new)


def guarded(f, key, old, new):
    while not redis("set", f"lock {key}", "1", "nx", "px", "1000"):
        time.sleep(0.06)
    value = redis("get", key) or "null"
    changes = f != "read" and old in (None, value)
    redis("set", key, new if changes else value)
    redis("del", f"lock {key}")
    return value if changes or f == "read" else None


def answer(f, request, retries):
    try:
        found = (over_redis if KIND == "redis" else over_postgres)(f, **request)
    except OSError:
        local.file = None
        if BEHAVIOUR == "exits":
            print("panic: the database is gone", flush=True)
            os._exit(2)
        if retries:
            return answer(f, request, retries - 1)
        if (BEHAVIOUR, f) != ("caches", "read"):
            return 500, "null"
        found = cache.get(request["key"])
    if f == "read":
        cache[request["key"]] = found
    return (404, "null") if found is None else (200, found if f == "read" else "true")


class Handler(BaseHTTPRequestHandler):
    protocol_version, wbufsize = "HTTP/1.1", -1

    def log_message(self, *args):
        pass

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        texts = {name: json.dumps(value) for name, value in request.items()}
        status, body = answer(self.path[1:], texts, 3 * (BEHAVIOUR == "retries"))
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


if __name__ == "__main__":
    IP, KIND, HOST, BEHAVIOUR = [*sys.argv[1:], ""][:4]
    ThreadingHTTPServer.request_queue_size = 99
    ThreadingHTTPServer((IP, 7000), Handler).serve_forever()
