"""A server's own alarms in whole runs: its log, Antithesis' SDK, and the data that an invalid run keeps."""

from __future__ import annotations

import shutil
import subprocess
from importlib import metadata
from pathlib import Path

import pytest

from kingslayer.harness.run.store import DATA_BYTES
from tests.support.real import alarming_server
from tests.support.real.judged import judged, latest, scheduled
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]

TROUBLE = f"""
import os, signal
from antithesis.assertions import always, always_or_unreachable, reachable, sometimes, unreachable

name = os.path.basename(os.getcwd())
with open("starts", "a") as file:
    start = file.tell() + 1
    file.write("x")
always(True, "it holds", {{}})
always_or_unreachable(True, "it holds if it is reached", {{}})
reachable("it starts", {{}})
sometimes(False, "a snapshot is installed", {{}})
sometimes(name == "n2" and start == 2, "a server restarts", {{}})
always(False, "a known mistake", {{}})

def stop(*_):
    unreachable("it is stopped", {{}})
    os.write(1, b"panic: a signal, and nothing to be done\\n")
    os._exit(2)

if name == "n1":
    print("panic: a known mistake", flush=True)
    print("CORRUPT index", flush=True)
    os.makedirs("data")
    with open("data/wal", "wb") as file:
        file.write(b"entries")
        file.truncate({4 * DATA_BYTES})
    with open("data/huge", "wb") as file:
        file.seek({DATA_BYTES})
        file.write(b"x")
    os.symlink("/etc/passwd", "data/link")
if name == "n2" and start == 1:
    always(False, "the term never decreases", {{"term": 7}})
    unreachable("two leaders", {{}})
    signal.signal(signal.SIGTERM, stop)
"""
KEYS = """
log_patterns = { corruption = "^CORRUPT" }
log_excuses = ["a known mistake"]
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """Return the summary, the warnings and the folder of one run with all the trouble."""
    folder, server = tmp_path_factory.mktemp("run"), tmp_path_factory.mktemp("server")
    for file in metadata.files("antithesis"):  # the nodes run the Python of the machine, which lacks the SDK
        (server / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file.locate(), server / file)
    system = alarming_server.write(server, TROUBLE, KEYS)
    stop = {"target": "one", "nodes": ["n2"], "action": "stop"}
    faults = scheduled(folder, {"kind": "process", "start_s": 0, "stop_s": 0.2, "params": stop})
    words = (system, "--nodes", "2", "--backend", "netns", "--rate", "100", *faults)
    done, summary = judged(folder, *words, limit_s=0.6, verdicts=["invalid"])
    return summary, done.stderr, latest(folder).path


def test_alarms_are_anomalies_unless_they_are_excused(run) -> None:
    """What follows a SIGTERM, the excused lines and the assertions that hold are none."""
    found = sorted((each["kind"], each["summary"]) for each in run[0]["anomalies"])
    assert [kind for kind, _ in found] == ["corruption", "failed assertion", "failed assertion"]
    facts = [("n1", "CORRUPT"), ("n2", "the term never decreases", 7), ("n2", "two leaders")]
    assert all(gives(summary, *each) for (_, summary), each in zip(found, facts, strict=True)), found
    assert any(gives(reason, "n2", "panic: a signal") for reason in run[0]["reasons"])


def test_a_sometimes_that_never_held_is_listed(run) -> None:
    """One that held on one node after one start is not."""
    (listed,) = (reason for reason in run[0]["reasons"] if "a snapshot is installed" in reason)
    assert listed.count('"') == 2


def test_an_invalid_run_keeps_the_data(run, tmp_path: Path) -> None:
    """tar restores a file with its hole. Logs and links are left out, and a file beyond the limit is named."""
    _, warnings, folder = run
    subprocess.run(["tar", "-xf", folder / "data/n1.tar.gz", "-C", tmp_path], check=True)
    assert sorted(path.name for path in tmp_path.rglob("*") if not path.is_dir()) == ["starts", "wal"]
    with (tmp_path / "n1/data/wal").open("rb") as file:
        assert (file.read(8), file.seek(0, 2)) == (b"entries\0", 4 * DATA_BYTES)
    assert gives(warnings, "data/huge", DATA_BYTES >> 20)
