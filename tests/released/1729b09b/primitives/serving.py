"""What the four servers share: JSON over HTTP, with one function for each path. None is a refusal."""

import json
import sqlite3
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer


def open_database(folder, schema):
    """Return a database in which each statement is a durable transaction."""
    database = sqlite3.connect(f"{folder}/data.sqlite", check_same_thread=False, isolation_level=None)
    database.executescript(f"PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL; {schema}")
    return database


def serve(ip, *functions):
    """Answer POST /NAME with the function of that name, one request at a time."""
    by_path = {f"/{function.__name__}": function for function in functions}
    mutex = threading.Lock()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        wbufsize = -1

        def do_POST(self):
            request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            try:
                with mutex:
                    answer = by_path[self.path](**json.loads(request or "{}"))
                status = 409 if answer is None else 200
            except (sqlite3.Error, OSError) as error:
                status = 503
                answer = str(error)

            body = json.dumps(answer).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *arguments):
            pass

    class Server(ThreadingTCPServer):
        allow_reuse_address = True
        daemon_threads = True
        request_queue_size = 128

        def handle_error(self, request, address):
            """Ignore a client that has gone."""

    Server((ip, 7000), Handler).serve_forever()
