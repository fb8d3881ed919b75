"""Names and addresses on real nodes, as a user's test meets them. The server is a single key that needs no peers."""

import pytest

from tests.support.real.ordinary_user import as_user

pytestmark = pytest.mark.real

SERVER = """
import json, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(sys.argv[1].encode())

ThreadingHTTPServer((open("address").read(), 7000), Handler).serve_forever()
"""
# It reaches its node by name, and keeps the registers in a file that all clients share.
CLIENT = """
import json, sqlite3, sys, urllib.request

db = sqlite3.connect("registers", isolation_level=None, timeout=30)
db.executescript("PRAGMA synchronous = OFF; CREATE TABLE IF NOT EXISTS t (k PRIMARY KEY, v)")
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

def answer(request):
    if request["f"] in ("open", "close"):
        return {"type": "ok"}
    try:
        if opener.open(f"http://{sys.argv[1]}:7000", timeout=0.5).read().decode() != sys.argv[1]:
            return {"type": "fail", "error": "another node"}
    except OSError as error:
        return {"type": "fail", "error": str(error)}
    if request["f"] == "write":
        db.execute("REPLACE INTO t VALUES (?, ?)", [request["key"], json.dumps(request["value"])])
        return {"type": "ok"}
    rows = db.execute("SELECT v FROM t WHERE k = ?", [request["key"]]).fetchall()
    return {"type": "ok", "value": json.loads(rows[0][0]) if rows else None}

for line in sys.stdin:
    print(json.dumps(answer(json.loads(line))), flush=True)
"""
DESCRIPTION = """
name = "named"
[server]
start = "python3 server.py {name}"
config = { address = "{ip}" }
ready = 7000
[client]
program = "python3 client.py {name}"
facets = ["register"]
cas = false
"""
TESTS = """
import os, socket
import pytest
from kingslayer import UsageError

REAL = socket.getaddrinfo, socket.gethostbyname, socket.socket.connect, os.stat("/etc/hosts").st_mtime_ns

def seen_by(run, node, name):
    script = "import socket, sys\\\\ntry: print(socket.gethostbyname(sys.argv[1]))\\\\nexcept OSError: print('nothing')"
    return run.shell(node, ["python3", "-c", f'exec("{script}")', name]).strip()

def test_names_and_addresses(experiment):
    with experiment("register", concurrency=3) as run:
        first = {node: run.address(node) for node in run.nodes}
        client = run.client("n1")
        run.eventually(lambda: client.write("x", 1))
        with socket.socket() as plain:
            plain.connect(("n1", 7000))

        with run.fault("dns", "n1", to="n2"):
            assert socket.gethostbyname("n1") == seen_by(run, "n3", "n1") == first["n2"]
            assert seen_by(run, "n1", "n1") == first["n1"]

        with run.partition("n1"), run.fault("packets", "n1", delay_ms=5):
            with run.kill("n1"), run.fault("dns", "n1"):
                run.move("n1")
                assert seen_by(run, "n2", "n1") == "nothing"
                with pytest.raises(socket.gaierror):
                    socket.getaddrinfo("n1", 7000)
            run.partition("n3").heal()  # measures all links, and so those of the first partition
        assert socket.gethostbyname("n1") == seen_by(run, "n2", "n1") == run.address("n1") != first["n1"]
        assert run.eventually(lambda: client.read("x")).value == 1

        with pytest.raises(UsageError):
            run.move("n2", to=first["n3"])
        run.move("n2", to=first["n1"])
        run.fault("move", "n2", "n3", exchange=True).heal()
        assert (run.address("n2"), run.address("n3")) == (first["n3"], first["n1"])
        assert run.eventually(lambda: run.client("n3").read("x")).value == 1
    assert REAL == (socket.getaddrinfo, socket.gethostbyname, socket.socket.connect, os.stat("/etc/hosts").st_mtime_ns)

    os.remove("registers")
    with experiment("register", concurrency=3, client_processes=1) as run:
        assert {node: run.address(node) for node in run.nodes} == first
        run.eventually(lambda: run.client("n1").write("y", 1))
"""


@pytest.mark.parametrize(
    "backend", [pytest.param(name, marks=getattr(pytest.mark, name)) for name in ("docker", "netns")]
)
def test_names_vanish_and_nodes_move_without_root(tmp_path, backend):
    """Tests, client programs and nodes agree about each name. Faults follow a move, and the next boot undoes it."""
    files = {"server.py": SERVER, "client.py": CLIENT, "kingslayer.toml": DESCRIPTION, "test_it.py": TESTS}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    done = as_user(
        tmp_path, "pytest", "-q", "test_it.py", "--cluster=3", "--cluster-seed=1", f"--cluster-backend={backend}"
    )
    assert done.returncode == 0, done.stdout
