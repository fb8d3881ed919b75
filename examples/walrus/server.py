"""The lock of walrus behind HTTP: python server.py OWN_IP REDIS_IP."""

import json
import sys
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from walrus import Database

IP, REDIS_IP = sys.argv[1:]
database = Database(host=REDIS_IP)


def acquire(key, ttl_ms, block):
    """Return the new owner of a lock; None if it is held."""
    owner = uuid.uuid4().hex
    return owner if database.lock(key, ttl_ms, owner).acquire(block) else None


def release(key, owner):
    """Return the owner if it still had the lock; otherwise None."""
    return owner if database.lock(key, None, owner).release() else None


class Handler(BaseHTTPRequestHandler):
    """Answers with 409 for "no". An exception closes the connection, so its outcome is unknown."""

    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_POST(self):
        """Answer one request."""
        operation = {"/acquire": acquire, "/release": release}[self.path]
        owner = operation(**json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        body = json.dumps({"owner": owner}).encode()
        self.send_response(200 if owner else 409)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        """Log no request."""


class Server(ThreadingHTTPServer):
    """Gives each connection a thread."""

    request_queue_size = 128

    def handle_error(self, *_):
        """Log the error in one line. Clients hang up on requests that wait."""
        print(repr(sys.exception()), flush=True)


Server((IP, 7000), Handler).serve_forever()
