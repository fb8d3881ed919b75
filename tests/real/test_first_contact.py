"""A description works the same in `try`, in a run and in the suite, and a wrong one fails once and accuses nobody."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.real.judged import scheduled
from tests.real.test_described import kingslayer, write

pytestmark = pytest.mark.netns

SERVER = """
import json, os, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
if "once" in sys.argv:
    os.mkdir("lock-folder")
values, mutex = {}, threading.Lock()
class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_POST(self):
        _, verb, key, *value = self.path.split("/")
        with mutex:
            is_known = key in values
            if verb == "put" or (verb == "take" and not is_known):
                values[key] = value[0]
            body = values.pop(key, "0") if verb == "free" else values.get(key, "0")
        is_ok = {"put": True, "get": is_known, "take": not is_known, "free": is_known}.get(verb)
        self.send_response(200 if is_ok else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())
ThreadingHTTPServer.request_queue_size = 64
ThreadingHTTPServer((sys.argv[1], 7000), Handler).serve_forever()
"""
REGISTER = """[client.register]
read = { request = "POST /get/{key:hex}", no = 404 }
write = "POST /put/{key:hex}/{value}"
"""
SMALL = ("--backend", "netns", "--rate", "100", "--concurrency", "6", "--seed", "1")


def single_server(folder: Path, words: str = "", keys: str = "", tables: str = REGISTER) -> str:
    """Describe a correct server that keeps its state in its own memory."""
    (folder / "server.py").write_text(SERVER)
    server = f'[server]\nstart = "python3 ./server.py {{ip}} {words}"\nready = 7000\n{keys}'
    return write(folder, f"{server}\n[client]\nport = 7000\n{tables}")


@pytest.mark.skipif(os.getuid() != 0, reason="disk faults need root")
def test_a_command_finds_the_folder_on_the_nodes_own_disk(tmp_path):
    """The step reads and writes there, although only the node has mounted that disk."""
    setup = 'setup = ["sh", "-c", "cp {folder}/a {folder}/b && cp {folder}/b seen"]'
    file = single_server(tmp_path, keys=f'config = {{ a = "{{name}}" }}\n{setup}')
    fault = scheduled(
        tmp_path,
        {
            "kind": "disk",
            "start_s": 0.5,
            "stop_s": 0.7,
            "params": {"target": "one", "nodes": ["n1"], "trouble": "full"},
        },
    )
    kingslayer(tmp_path, "run", file, "--nodes", "1", *SMALL, *fault, "--time-limit", "1")
    assert (tmp_path / "seen").read_text() == "n1"
