"""A register in an append-only log. Its argument says how it treats a failed write.

"correct" overwrites the failed record. "leaves-hole" writes behind it, so that a restart loses all later records.
"gives-up" refuses writes until its restart. "exits" ends.
"""

import json
import os
import sys
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer

MODE = sys.argv[1]
RECORD_BYTES = 4096  # each record needs a new block


class Store:
    def __init__(self):
        self.log = os.open("log", os.O_RDWR | os.O_CREAT)
        self.values = {}
        self.end = 0
        self.has_failed = False
        with suppress(ValueError):
            while True:
                self.values.update(json.loads(os.pread(self.log, RECORD_BYTES, self.end)))
                self.end += RECORD_BYTES

    def write(self, key, value):
        if self.has_failed and MODE == "gives-up":
            return 500
        try:
            os.pwrite(self.log, json.dumps({key: value}).encode().ljust(RECORD_BYTES), self.end)
        except OSError as error:
            self.has_failed = True
            if MODE == "exits":
                sys.exit(str(error))
            if MODE == "leaves-hole":
                self.end += RECORD_BYTES
            return 500
        self.end += RECORD_BYTES
        self.values[key] = value
        return 200


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.reply(200 if self.path in store.values else 404, store.values.get(self.path, ""))

    def do_PUT(self):
        self.reply(store.write(*self.path.rsplit("/", 1)), "")

    def reply(self, status, body):
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body.encode())


store = Store()
HTTPServer((sys.argv[2], 7000), Handler).serve_forever()
