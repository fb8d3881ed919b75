"""A store with a planted bug: python3 reloading.py OWN_IP FIRST_IP

The first node has the data in a file, and the others forward to it. `POST /reload` looks for that node again.
The bug: a node that does not reach it then serves its own empty data. That needs a reload during a partition.
"""

import json
import os
import socket
import sys
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PORT = 7000
DESCRIPTION = f"""name = "reloading"
[server]
start = "python3 {__file__} {{ip}} {{first}}"
files = ["{__file__}"]
ready = 7000
[client]
port = 7000
register.read = {{ request = "GET /keys/{{key}}", result = "/v", no = 404 }}
register.write = {{ request = "PUT /keys/{{key}}", json = {{ v = "{{value}}" }} }}
"""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    primary = ""

    def do_GET(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        try:
            status, text = self.answer(body)
        except OSError:
            status, text = 504, b"{}"
        self.wfile.write(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(text), text))

    do_PUT = do_POST = do_GET  # noqa: N815

    def answer(self, body):
        if self.path == "/exit":
            self.wfile.write(b"HTTP/1.1 200 X\r\nContent-Length: 0\r\n\r\n")
            os._exit(3)
        if self.path == "/reload":
            return self.reload()
        if Handler.primary != sys.argv[1]:
            connection = HTTPConnection(Handler.primary, PORT, timeout=0.3)
            connection.request(self.command, self.path, body)
            reply = connection.getresponse()
            return reply.status, reply.read()

        file = Path("data", self.path.replace("/", "_"))
        if self.command == "PUT":
            draft = file.with_name(f"draft-{id(self)}")
            draft.write_bytes(body)
            draft.replace(file)
        return (200, file.read_bytes()) if file.exists() else (404, b"{}")

    def reload(self):
        try:
            socket.create_connection((sys.argv[2], PORT), 0.5).close()
            Handler.primary = sys.argv[2]
        except OSError:
            Handler.primary = sys.argv[1]
        Path("reloaded").touch()
        return 200, json.dumps({"primary": Handler.primary}).encode()

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    Handler.primary = sys.argv[2]
    Path("data").mkdir(exist_ok=True)
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer.handle_error = lambda *_: None
    ThreadingHTTPServer((sys.argv[1], PORT), Handler).serve_forever()
