"""Experiments, own checks and the fixture `cluster` on real nodes."""

from __future__ import annotations

import re
import shutil

import pytest

from kingslayer.harness.run.store import RunFolder
from tests.source import ROOT
from tests.support.real.backends import MOSTLY_NETNS
from tests.support.real.inner_pytest import run_pytest
from tests.wording import gives

pytestmark = pytest.mark.real

OLD_LEADER = """
import pytest


@pytest.mark.parametrize("reads", ["linearizable", "serializable"])
def test_old_leader(experiment, reads):
    with experiment("register", options={"reads": reads}) as run:
        old = run.leader()
        assert run.client(old, timeout_s=20).write("x", 1)
        with run.fault("partition", old):
            new = run.client(run.leader(but=old))
            run.eventually(lambda: new.write("x", 2))
            run.client(old).read("x")
"""

SEMAPHORE = """
import time
import pytest


def test_an_exception(experiment):
    with experiment("semaphore") as run, run.pause("n1"):
        raise KeyError("mine")


@pytest.mark.parametrize("bug", ["none", "restart-loses-permits"])
def test_permits(experiment, bug):
    with experiment("semaphore", options={"bug": bug}, op_timeout=20) as run:
        client = run.client("n1")
        permit = client.acquire("door", ttl_s=600).value
        assert client.acquire("door", ttl_s=600)
        with run.kill("n1"):
            pass
        run.wait_for_recovery()
        client = run.client("n1")
        client.acquire("door", ttl_s=600)
        client.release("door", permit)
"""

PANICKING_SERVER = """
import os, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

values = {}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/boom":
            print("panic: index out of range in the apply loop\\n\\ngoroutine 7 [running]:", flush=True)
            os._exit(2)
        if self.command == "PUT":
            values[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200 if self.path in values else 404)
        self.end_headers()
        self.wfile.write(values.get(self.path, b"{}"))

    do_PUT = do_GET


ThreadingHTTPServer((sys.argv[1], 7000), Handler).serve_forever()
"""

PANICKING_DESCRIPTION = """
[server]
start = "python3 server.py {ip}"
ready = 7000
[client]
port = 7000
register.read = { request = "GET /keys/{key}", result = "/v", no = 404 }
register.write = { request = "PUT /keys/{key}", json = { v = "{value}" } }
"""

BY_HAND = """
import socket


def test_it(cluster):
    cluster.boot()
    with socket.create_connection((cluster.nodes["n1"].ip, 7000)) as connection:
        connection.sendall(b"GET /boom HTTP/1.0\\r\\n\\r\\n")
    while not cluster.wait(cluster.nodes["n1"].ends()):
        pass


def test_later(cluster):
    pass
"""

ARMED = """
import pytest


def put(run, key):
    return run.client("n1", timeout_s=20).write(key, 1)


def test_struck(experiment):
    with experiment("register") as run:
        with run.arm("crash-point", "n1", pattern="door", action="kill", within_s=600) as armed:
            assert put(run, "gate")
            assert not put(run, "door")
            assert armed.wait().evidence["states"]["n1"].endswith("dead")
        run.eventually(lambda: put(run, "door"))


def test_missed(experiment):
    with experiment("register") as run:
        run.arm("crash-point", "n1", pattern="door", action="kill", within_s=0.1)


@pytest.mark.xfail(raises=KeyError)
def test_called_off(experiment):
    with experiment("register") as run, run.arm("crash-point", "n1", pattern="door", action="kill", within_s=600):
        raise KeyError
"""

SERVER_WITH_FILES = """
import os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        file = Path(os.path.basename(self.path))
        if self.command == "PUT":
            file.with_suffix(".new").write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
            file.with_suffix(".new").replace(file)
        self.send_response(200 if file.exists() else 404)
        self.end_headers()
        self.wfile.write(file.read_bytes() if file.exists() else b"{}")

    do_PUT = do_GET


HTTPServer.handle_error = lambda *_: None
HTTPServer((sys.argv[1], 7000), Handler).serve_forever()
"""


def summaries(folder):
    runs = [RunFolder(path.parent) for path in sorted(folder.glob("store/*/2*/verdict.json"))]
    return {run.record().test.partition("::")[2]: run.summary() for run in runs}


@MOSTLY_NETNS
def test_serializable_reads_of_a_cut_off_leader_are_stale(backend_name, tmp_path):
    (tmp_path / "test_it.py").write_text(OLD_LEADER)
    done = run_pytest(tmp_path, "--cluster=3", "--cluster-system=etcd", f"--cluster-backend={backend_name}")

    by_test = summaries(tmp_path)
    assert by_test["test_old_leader[linearizable]"].verdict == "valid", done.stdout
    assert "stale read" in {anomaly.kind for anomaly in by_test["test_old_leader[serializable]"].anomalies}
    assert done.returncode == pytest.ExitCode.TESTS_FAILED


@pytest.mark.netns
def test_a_described_system_with_its_own_primitive_survives_a_tests_exception(tmp_path):
    folder = shutil.copytree(ROOT / "examples/own", tmp_path / "own") / "semaphore"
    (folder / "test_it.py").write_text(SEMAPHORE)
    done = run_pytest(folder, "--cluster=1", "--cluster-backend=netns", "test_it.py")

    assert {test: summary.verdict for test, summary in summaries(folder).items()} == {
        "test_an_exception": "error",
        "test_permits[none]": "valid",
        "test_permits[restart-loses-permits]": "invalid",
    }, done.stdout
    assert "KeyError: 'mine'" in done.stdout


@pytest.mark.netns
def test_the_request_after_arming_reaches_the_failpoint_and_a_miss_is_no_pass(tmp_path):
    (tmp_path / "server.py").write_text(SERVER_WITH_FILES)
    (tmp_path / "kingslayer.toml").write_text(PANICKING_DESCRIPTION)
    (tmp_path / "test_it.py").write_text(ARMED)
    done = run_pytest(tmp_path, "--cluster=1", "--cluster-backend=netns", "test_it.py")

    verdicts = {test: summary.verdict for test, summary in summaries(tmp_path).items()}
    assert verdicts == {"test_struck": "valid", "test_missed": "error", "test_called_off": "error"}, done.stdout
    assert gives(done.stdout, "1 failed", "1 passed", "1 xfailed"), done.stdout


@pytest.mark.netns
def test_a_crash_in_a_test_with_the_fixture_cluster_fails_it_once_unless_it_is_expected(tmp_path):
    (tmp_path / "server.py").write_text(PANICKING_SERVER)
    (tmp_path / "kingslayer.toml").write_text(PANICKING_DESCRIPTION)
    (tmp_path / "test_it.py").write_text(BY_HAND)
    done = run_pytest(tmp_path, "--cluster=1", "--cluster-backend=netns", "test_it.py")

    assert gives(done.stdout, "1 failed", "1 passed"), done.stdout
    (crash,) = [line for line in done.stdout.splitlines() if line.startswith("CRASH")]
    assert all(part in crash for part in ("test_it.py::test_it", "panic: index out of range", "code 2"))
    assert any("goroutine 7" in log.read_text() for log in tmp_path.glob("store/cluster-logs/*/2*/n1/*"))

    mark = re.findall(r"@pytest\.mark\.expect_anomaly.*", done.stdout)[0]
    (tmp_path / "test_it.py").write_text(BY_HAND.replace("def test_it", f"import pytest\n{mark}\ndef test_it"))
    done = run_pytest(tmp_path, "--cluster=1", "--cluster-backend=netns", "test_it.py")
    assert done.returncode == pytest.ExitCode.OK, done.stdout


@pytest.mark.netns
@pytest.mark.parametrize(
    ("crash", "exit_code"),
    [("os.abort()", pytest.ExitCode.TESTS_FAILED), ("os._exit(3)", pytest.ExitCode.OK)],
    ids=["signal", "exit"],
)
def test_with_the_fixture_cluster_a_crash_signal_outranks_a_skip_and_an_exit_is_only_named(tmp_path, crash, exit_code):
    (tmp_path / "server.py").write_text(re.sub(r"print\(.*panic.*\n.*", crash, PANICKING_SERVER))
    (tmp_path / "kingslayer.toml").write_text(PANICKING_DESCRIPTION)
    skipping = BY_HAND.replace("        pass\n", "        pass\n    __import__('pytest').skip()\n", 1)
    (tmp_path / "test_it.py").write_text(skipping)
    done = run_pytest(tmp_path, "--cluster=1", "--cluster-backend=netns", "test_it.py")

    assert (done.returncode, done.stdout.count("CRASH ")) == (exit_code, 1), done.stdout


@pytest.mark.netns
@pytest.mark.parametrize(
    ("declared", "exit_code"), [("", pytest.ExitCode.TESTS_FAILED), ('children_may_crash = ["sh"]', pytest.ExitCode.OK)]
)
def test_with_the_fixture_cluster_a_crashed_worker_fails_the_test_unless_it_may_crash(tmp_path, declared, exit_code):
    crash = "__import__('subprocess').run(['sh', '-c', 'sleep 0.5; kill -SEGV $$']); os._exit(0)"
    (tmp_path / "server.py").write_text(re.sub(r"print\(.*panic.*\n.*", crash, PANICKING_SERVER))
    (tmp_path / "kingslayer.toml").write_text(PANICKING_DESCRIPTION.replace("[client]", f"{declared}\n[client]"))
    (tmp_path / "test_it.py").write_text(BY_HAND)
    done = run_pytest(tmp_path, "--cluster=1", "--cluster-backend=netns", "test_it.py")

    assert (done.returncode, "the child process sh" in done.stdout) == (exit_code, not declared), done.stdout
