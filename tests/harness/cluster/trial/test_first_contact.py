"""A description works the same in `try`, in a run and in the suite, and a wrong one fails once and accuses nobody."""

from __future__ import annotations

import os
from pathlib import Path
from xml.etree import ElementTree

import pytest

from kingslayer.api.errors import ContractError, UsageError
from tests import inner
from tests.clusters.systems.described.test_described import kingslayer, write
from tests.support.real.judged import COMMAND, judged, scheduled
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]

SERVER = """
import os, sys, threading
from urllib.parse import unquote
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
if "once" in sys.argv:
    os.mkdir("lock-folder")
values, mutex = {}, threading.Lock()
class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_POST(self):
        _, verb, key, *value = map(unquote, self.path.split("/"))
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


LOCK = """[client.lock]
ends = "never"
try_acquire = { request = "POST /take/{key:hex}/7", result = { id = "", token = "" }, no = 404 }
release = { request = "POST /free/{grant.key:hex}", no = 404 }
"""


@pytest.mark.parametrize("tables", [REGISTER, LOCK], ids=["register", "lock"])
def test_unrelated_servers_are_not_accused(tables, tmp_path):
    """The run is refused, with a hint at one node."""
    done = kingslayer(tmp_path, "run", single_server(tmp_path, tables=tables), *SMALL, "--nemesis", "none")
    assert done.returncode == UsageError.exit_code
    assert gives(done.stdout + done.stderr, "n1", "n2", "--nodes 1", "--cluster=1")


def test_peers_that_share_nothing_are_invalid(tmp_path):
    """The description promises a cluster. `try` names what is missing."""
    file = single_server(tmp_path, "{peers}")
    judged(tmp_path, file, "--nodes", "2", *SMALL, "--nemesis", "none", limit_s=2, verdicts=["invalid"])
    assert [line.split()[1] for line in wrong_lines(tmp_path, "--nodes", "2")] == ["shared"]


def wrong_lines(folder: Path, *words: str) -> list[str]:
    """Return the first line of each mistake that `try` finds."""
    done = kingslayer(folder, "try", *words)
    lines = [line for line in done.stdout.splitlines() if line.startswith("  WRONG")]
    assert done.returncode == (ContractError.exit_code if lines else 0), done.stdout + done.stderr
    return lines


def test_try_finds_a_wrong_action_and_a_server_that_starts_only_once(tmp_path):
    """The action that works is no mistake."""
    actions = '[actions]\nsnapshot = "POST /put/a/1"\ncompact = "POST /missing/a"\n'
    single_server(tmp_path, "once", tables=REGISTER + actions)
    assert [line.split()[1] for line in wrong_lines(tmp_path, "--nodes", "1")] == ["compact", "restart"]
    assert "lock-folder" in (tmp_path / "store/try/nodes/n1/server.log").read_text()


def test_try_keeps_the_log_of_a_server_that_does_not_start_in_place_of_older_logs(tmp_path):
    file = Path(single_server(tmp_path))
    file.write_text(file.read_text().replace("python3", "python3 -m absent"))
    (tmp_path / "kept/try/nodes/n9").mkdir(parents=True)

    done = kingslayer(tmp_path, "try", "--nodes", "1", "--store", "kept")
    assert done.returncode
    assert gives(done.stdout + done.stderr, "kept/try/nodes")
    assert [path.name for path in (tmp_path / "kept/try/nodes").iterdir()] == ["n1"]
    assert "absent" in (tmp_path / "kept/try/nodes/n1/server.log").read_text()


@pytest.mark.parametrize(
    ("start", "jobs", "fact"),
    [("python3 -m absent", 1, "absent"), ("python3 -m absent", 2, "absent"), ("python3", 2, "--cluster=1")],
)
def test_the_suite_fails_once_for_a_wrong_set_up(start, jobs, fact, tmp_path):
    """The suite stops after the first test, also if further clusters are booting beside it."""
    file = Path(single_server(tmp_path, tables=LOCK))
    file.write_text(file.read_text().replace("python3", start))
    assert gives(only_failure(tmp_path, "--cluster=5", f"--cluster-jobs={jobs}"), fact)


def only_failure(folder: Path, *words: str) -> str:
    """Return the output of a suite that must stop after its first test."""
    argv = [COMMAND.with_name("pytest"), *words, "--junitxml=out.xml"]
    done = inner.run(argv, cwd=folder, capture_output=True, text=True, timeout=200)
    counts = ElementTree.parse(folder / "out.xml").find("testsuite").attrib
    assert (done.returncode, counts["tests"], counts["failures"]) == (1, "1", "1"), done.stdout
    return done.stdout


@pytest.mark.parametrize("jobs", [1, 2])
def test_the_first_test_tries_the_facets_of_later_ones(jobs, tmp_path):
    """The lock's test comes first, and finds the mistake in the description of the register."""
    single_server(tmp_path, tables=LOCK + REGISTER.replace("/put/", "/missing/"))
    words = ("--cluster=1", f"--cluster-jobs={jobs}", "-k", "life_cycles or (test_workload and register)")
    assert gives(only_failure(tmp_path, *words), "test_life_cycles[lock]", "register.write")
