"""A register in an append-only log. Its argument says how it treats large values.

"reads-one-mib" forgets the rest of its log at a start. The others are correct within a limit: "has-quota" refuses all
writes beyond one MiB, "shortens" keeps a part of a value, and "wants-numbers" ends if a value is no number.
"""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

MODE = sys.argv[1]
MIB = 1 << 20
LOG = Path("log")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        key = request["key"]
        if "value" in request:
            self.reply(write(key, request["value"]), None)
        else:
            self.reply(200 if key in values else 404, values.get(key))

    def reply(self, status, value):
        body = json.dumps({"value": value}).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)


def write(key, value):
    if MODE == "has-quota" and log.tell() > MIB:
        return 507
    if MODE == "wants-numbers" and isinstance(value, str):
        os.abort()
    if MODE == "shortens" and isinstance(value, str):
        value = value[:30_000]
    log.write(json.dumps([key, value]).encode() + b"\n")
    values[key] = value
    return 200


log = LOG.open("ab", buffering=0)
*records, _torn = LOG.read_bytes()[: MIB if MODE == "reads-one-mib" else None].split(b"\n")
values = dict(map(json.loads, records))
HTTPServer.request_queue_size = 64
HTTPServer((sys.argv[2], 7000), Handler).serve_forever()
