"""The HTTP server of the programs in this folder."""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PORT = 7000


def serve(ip, answer):
    """Answer each request with the status and the body that `answer(path, **fields)` returns."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        wbufsize = -1

        def log_message(self, *arguments):
            pass

        def do_POST(self):
            data = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            status, result = answer(self.path.removeprefix("/"), **json.loads(data or "{}"))
            body = json.dumps(result).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    ThreadingHTTPServer.request_queue_size = 99
    ThreadingHTTPServer((ip, PORT), Handler).serve_forever()
