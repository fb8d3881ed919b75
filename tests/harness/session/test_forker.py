"""The forker: its children are like new processes of the harness, and end with it."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from kingslayer.api.errors import HarnessError
from kingslayer.harness.session.pool.forker import Forker
from tests.support.real.waiting import until_now
from tests.wording import gives

CHILDREN = """
import json, os, signal, sys, time

def tell(descriptor):
    facts = {
        "folder": os.getcwd(),
        "variable": os.environ.get("OF_THE_TEST"),
        "is_leader": os.getsid(0) == os.getpid(),
        "has_module": "wave" in sys.modules,
        "parent": os.getppid(),
        "descriptors": len(os.listdir("/dev/fd")),
    }
    os.write(descriptor, json.dumps(facts).encode())

def stay(descriptor):
    tell(descriptor)
    time.sleep(900)

def fail(descriptor):
    raise ValueError("of the child")
"""
HARNESS = """
import os, time
from kingslayer.harness.session.pool.forker import Forker

forker = Forker([])
reader, writer = os.pipe()
child = forker.fork("children:stay", [writer], shows_errors=True)
os.read(reader, 1)
print(child.pid, flush=True)
time.sleep(900)
"""
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells a child that its parent has ended")


@pytest.fixture
def forker(tmp_path, monkeypatch):
    (tmp_path / "children.py").write_text(CHILDREN)
    monkeypatch.syspath_prepend(tmp_path)
    with closing(Forker(["wave"])) as forker:
        yield forker


def told(forker, function):
    """Start a child, and return it with what it says about itself."""
    reader, writer = os.pipe()
    child = forker.fork(f"children:{function}", [writer], shows_errors=True)
    os.close(writer)
    with open(reader, "rb", buffering=0) as pipe:
        return child, json.loads(pipe.read(4096))


def is_gone(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def test_a_child_gets_the_present_folder_and_variables(forker, tmp_path, monkeypatch):
    monkeypatch.setenv("OF_THE_TEST", "1")
    _, first = told(forker, "tell")
    monkeypatch.delenv("OF_THE_TEST")
    monkeypatch.chdir(tmp_path)
    child, second = told(forker, "tell")

    assert (first["variable"], second["variable"]) == ("1", None)
    assert first["folder"] != second["folder"] == os.getcwd()
    assert first["parent"] == second["parent"] != os.getpid()
    assert second["is_leader"]
    assert second["has_module"] == (sys.platform == "linux")
    assert child.wait() == 0


def test_each_child_has_its_own_descriptors_and_exit_code(forker):
    (first, of_first), (second, of_second) = told(forker, "stay"), told(forker, "stay")
    assert of_first["descriptors"] == of_second["descriptors"]

    second.send_signal(signal.SIGKILL)
    assert second.wait() == -signal.SIGKILL
    with pytest.raises(subprocess.TimeoutExpired):
        first.wait(0)
    first.send_signal(signal.SIGTERM)
    assert first.wait() == -signal.SIGTERM


@pytest.mark.parametrize("shows_errors", [False, True])
def test_a_child_that_raises_says_so_only_if_asked(forker, capfd, shows_errors):
    assert forker.fork("children:fail", [0], shows_errors=shows_errors).wait() == 1
    assert ("of the child" in capfd.readouterr().err) == shows_errors


@on_linux
def test_a_killed_forker_ends_its_children_and_is_replaced(forker):
    child, facts = told(forker, "stay")
    os.kill(facts["parent"], signal.SIGKILL)
    assert child.wait() != 0
    until_now(lambda: is_gone(child.pid) and is_gone(facts["parent"]), "both have ended")
    assert told(forker, "tell")[1]["parent"] != facts["parent"]


@on_linux
def test_a_failed_import_is_an_error():
    with closing(Forker(["no_such_module"])) as forker, pytest.raises(HarnessError) as raised:
        forker.fork("os:getpid", [], shows_errors=False)
    assert gives(str(raised.value), "code 1")


@on_linux
@pytest.mark.usefixtures("forker")
def test_children_end_when_the_harness_is_killed(tmp_path):
    with subprocess.Popen([sys.executable, "-c", HARNESS], cwd=tmp_path, stdout=subprocess.PIPE) as harness:
        try:
            pid = int(harness.stdout.readline())
        finally:
            harness.kill()
    until_now(lambda: is_gone(pid), "the child has ended")
