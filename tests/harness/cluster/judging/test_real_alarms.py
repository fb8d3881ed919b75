"""The alarms of real runtimes, and real servers that stop with and without a reason."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer.harness.cluster.judging.alarms import Alarms
from tests.support.real import alarming_server
from tests.support.real.judged import judged, latest, scheduled
from tests.wording import gives

pytestmark = pytest.mark.soak

RACE = "#include <pthread.h>\nint n; void *f(void *p) { for (;;) if (++n > 1e7) return p; }\n"
RACE += "int main() { pthread_t t; pthread_create(&t, 0, f, 0); f(0); pthread_join(t, 0); }"
JAVA = "class A { public static void main(String[] words) { %s } }"
GO = 'package main\nimport ("log"; "time")\nfunc main() { n := 0; %s; time.Sleep(1e8); log.Print(n) }'
THREAD = "import threading; threading.Thread(target=lambda: {}[1]).start()"


@pytest.mark.parametrize(
    ("file", "source", "command", "kind"),
    [
        ("a.rs", "fn main() { assert_eq!(1, 2) }", "rustc a.rs -o a", "panic"),
        ("a.c", "#include <assert.h>\nint main() { assert(0); }", "cc a.c -o a", "failed assertion"),
        ("a.c", "int main(int n) { int a[1]; return a[n]; }", "cc -fsanitize=address a.c -o a", "sanitizer report"),
        ("a.c", "int main(int n) { return n + 2147483647; }", "cc -fsanitize=undefined a.c -o a", "sanitizer report"),
        ("a.c", RACE, "cc -fsanitize=thread a.c -o a", "data race"),
        ("a.cc", "#include <map>\nint main() { std::map<int, int>().at(1); }", "c++ a.cc -o a", "panic"),
        ("A.java", JAVA % "assert false;", "java -ea A.java", "failed assertion"),
        ("A.java", JAVA % "words[1].length();", "java A.java", "panic"),
        ("A.java", JAVA % "new java.util.ArrayDeque<String>().pop();", "java A.java", "panic"),
        ("A.java", JAVA % "new NullPointerException().printStackTrace();", "java A.java", ""),
        ("a.go", GO % "n = []int{}[n]", "go build -o a a.go", "panic"),
        ("a.go", GO % "select {}", "go build -o a a.go", "panic"),
        ("a.go", GO % "go func() { n++ }(); n++", "go build -race -o a a.go", "data race"),
        ("a.go", GO % "defer func() { log.Print(recover()) }(); n = 1 / n", "go build -o a a.go", ""),
        ("a.go", GO % 'log.Print("[health] Check failed: refused")', "go build -o a a.go", ""),
        ("a.rs", 'fn main() { eprintln!("{}", std::backtrace::Backtrace::force_capture()) }', "rustc a.rs -o a", ""),
        ("a.py", "assert False", f"{sys.executable} a.py", "failed assertion"),
        ("a.py", THREAD, f"{sys.executable} a.py", "panic"),
    ],
)
def test_the_output_of_a_real_runtime(tmp_path: Path, file: str, source: str, command: str, kind: str) -> None:
    """The default patterns fit what the compilers and interpreters of this machine print."""
    words = command.split()
    if not shutil.which(words[0]):
        pytest.skip(f"it needs {words[0]}")
    (tmp_path / file).write_text(source)
    done = subprocess.run(words, cwd=tmp_path, capture_output=True)
    if "-o" in words:
        assert done.returncode == 0, done.stderr
        done = subprocess.run(["./a"], cwd=tmp_path, capture_output=True)
    assert {alarm.pattern for alarm in Alarms(object()).find(done.stderr)} == {kind} - {""}, done.stderr


def run(folder: Path, code: str, kind: str, verdict: str, keys: str = "", **params: str) -> dict:
    """Do a run with one fault of n3, and return its summary."""
    (folder / "server").mkdir()
    system = alarming_server.write(folder / "server", code, keys)
    step = {"kind": kind, "start_s": 2, "stop_s": 4, "params": {"target": "one", "nodes": ["n3"], **params}}
    words = (system, "--nodes", "3", "--backend", "netns", "--rate", "100", *scheduled(folder, step))
    return judged(folder, *words, limit_s=6, verdicts=[verdict]).summary


AFTER_A_PAUSE = """
import os, signal
def trouble():
    global serve
    {}
signal.signal(signal.SIGCONT, lambda *_: threading.Timer(1, trouble).start())
"""
DEAD_CORE = (
    """print("thread 'core' panicked at src/core.rs:12:5:\\nno entry", flush=True); serve = lambda *_: (500, 0)"""
)
PANICS_ON_ERRORS = """
import os, time
def work(kept=[]):
    try:
        while True:
            time.sleep(0.02)
            kept.append(b"x" * 200_000)
            with open("wal", "ab") as file:
                file.write(b"x" * 10_000)
    except (OSError, MemoryError):
        os.write(2, b"panic: cannot go on\\n")
        os.abort()
threading.Thread(target=work, daemon=True).start()
"""


@pytest.mark.netns
@pytest.mark.parametrize(
    ("trouble", "kinds"),
    [
        (DEAD_CORE, {"panic"}),  # a proved panic ends the wait for recovery
        ("os.abort()", {"server crashed"}),
        ("os._exit(0)", {"server crashed"}),
    ],
)
def test_a_follower_that_fails_after_a_pause(tmp_path: Path, trouble: str, kinds: set[str]) -> None:
    """The run is invalid, although the leader serves and the health page works."""
    anomalies = run(tmp_path, AFTER_A_PAUSE.format(trouble), "pause", "invalid")["anomalies"]
    assert {each["kind"] for each in anomalies} == kinds
    assert all(gives(each["summary"], "n3") for each in anomalies)


@pytest.mark.netns
def test_a_server_that_stops_by_design(tmp_path: Path) -> None:
    """The run is valid, tells of the exit, and keeps no data."""
    summary = run(tmp_path, AFTER_A_PAUSE.format("os._exit(3)"), "pause", "valid", "stops_by_design = [3]")
    assert any(gives(reason, "n3", 3) for reason in summary["reasons"])
    assert not (latest(tmp_path).path / "data").exists()


@pytest.mark.netns
@pytest.mark.parametrize(
    ("kind", "params"),
    [("disk", {"trouble": "full"}), ("disk", {"trouble": "read-only"}), ("process", {"action": "memory"})],
)
def test_a_server_may_panic_when_its_disk_or_memory_fails(tmp_path: Path, kind: str, params: dict) -> None:
    """The panic is only a remark, even if it does not name the error."""
    summary = run(tmp_path, PANICS_ON_ERRORS, kind, "valid", **params)
    assert any(gives(reason, "n3", "panic: cannot go on") for reason in summary["reasons"])


@pytest.mark.netns
@pytest.mark.parametrize("name", ["SIGINT", "SIGQUIT", "SIGHUP"])
def test_a_signal_accuses_no_server(tmp_path: Path, name: str) -> None:
    """Python prints a traceback for SIGINT."""
    assert not run(tmp_path, "", "process", "valid", action="signal", signal=name)["anomalies"]
