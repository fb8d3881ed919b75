"""Whole runs of the command on real coordinators: nothing is left of them however they end."""

from __future__ import annotations

import json
import re
import resource
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from kingslayer.history.op import NEMESIS
from tests import inner
from tests.support.real.backends import MOSTLY_NETNS
from tests.support.real.judged import COMMAND, judged, latest, scheduled
from tests.support.real.own_cache import environment, run_below
from tests.support.real.remains import containers, remains, servers_on_host
from tests.support.real.waiting import until_now
from tests.wording import gives

pytestmark = pytest.mark.real

RUN = ("run", "coordinator", "--nodes", "3", "--rate", "100", "--seed", "7")
LASTING = {"kind": "pause", "start_s": 0.5, "stop_s": 170, "params": {"target": "one", "nodes": ["n1"]}}
"""The other two nodes serve meanwhile."""
INJECTED = '"process":"nemesis","type":"ok","f":"inject"'
SUCCESS = re.compile(r'"process":\d+,"type":"ok".*\n')


def kingslayer(folder: Path, *words: str, code: int = 0) -> subprocess.CompletedProcess[str]:
    """Run the command to its end in a folder and return what it printed; it must end with this exit code."""
    done = inner.run([COMMAND, *words], cwd=folder, env=environment(folder), capture_output=True, text=True)
    assert done.returncode == code, done.stderr + done.stdout
    return done


def checked_as_interrupted(folder: Path) -> dict:
    """Check the latest run, which has no end: what it has is right, and is not enough."""
    summary = json.loads(kingslayer(folder, "check", "store/latest", "--json", code=3).stdout)
    assert summary["cause"] == "interrupted"
    assert ("linearizable", "passed") in [(check["name"], check["result"]) for check in summary["checks"]]
    return summary


@contextmanager
def running(folder: Path, backend: str) -> Iterator[subprocess.Popen[bytes]]:
    """Start a run, and wait until much has succeeded and a fault is on; kill it at the end."""
    log, history = folder / "stderr", folder / "store/latest/history.jsonl"
    words = (*RUN, "--backend", backend, "--time-limit", "180", *scheduled(folder, LASTING))
    with log.open("wb") as stderr:
        argv = [str(COMMAND), *words]
        run = subprocess.Popen(argv, cwd=folder, env=environment(folder), stdout=subprocess.DEVNULL, stderr=stderr)
    try:

        def has_much() -> bool:
            text = history.read_text() if history.exists() else ""
            return len(SUCCESS.findall(text.partition(INJECTED)[2])) > 100

        until_now(lambda: has_much() or run.poll() is not None, "much has succeeded during the fault", 150)
        assert run.poll() is None, log.read_text()
        yield run
    finally:
        run.kill()
        run.wait()


@pytest.mark.netns
def test_clients_are_frozen_and_go_on(tmp_path: Path) -> None:
    """Clients in processes of their own stop and go on, measured; what they saw is valid, and none of them is left."""
    freeze = {"kind": "freeze", "start_s": 1, "stop_s": 1.5, "params": {"target": "half", "first": 0}}
    _, summary = judged(tmp_path, *RUN[1:], "--backend", "netns", *scheduled(tmp_path, freeze), limit_s=3)
    assert summary["faults"] == [{"kind": "freeze", "verified": True}]
    history = latest(tmp_path).history()
    injected = [event.value for event in history.events if event.f == "inject" and event.type == "ok"]
    assert {state for value in injected for state in value["evidence"]["states"].values()} == {"paused"}


@pytest.mark.docker
def test_what_kill_9_leaves_checks_and_is_cleaned_away(tmp_path: Path) -> None:
    """After a kill -9 in a fault the history checks, and clean removes the rest."""
    with running(tmp_path, "docker") as run:
        run_id = run_below(tmp_path)
        assert len(containers(run_id)) == 3
        run.kill()
        run.wait()
    kingslayer(tmp_path, "clean")
    assert remains(run_id) == []
    summary = checked_as_interrupted(tmp_path)
    assert summary["ops"]["ok"] > 100
    kingslayer(tmp_path, "report", "store/latest")


@pytest.mark.netns
def test_kill_9_leaves_nothing_in_namespaces(tmp_path: Path) -> None:
    """After a kill -9 in a fault no server is left, the history checks, and clean removes the folders."""
    with running(tmp_path, "netns") as run:
        assert len(servers_on_host(tmp_path)) == 3
        run.kill()
        run.wait()
        until_now(lambda: not servers_on_host(tmp_path), "no server is left")
    checked_as_interrupted(tmp_path)
    assert "removed folder" in kingslayer(tmp_path, "clean").stdout
    assert not list(tmp_path.glob("kingslayer/runs/*/"))


@MOSTLY_NETNS
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_early_stop_heals_and_checks(tmp_path: Path, backend_name: str, number: signal.Signals) -> None:
    """Ctrl-C in a fault heals it, checks and stores what there is, removes all, and exits with 130."""
    with running(tmp_path, backend_name) as run:
        run_id = run_below(tmp_path)
        run.send_signal(number)
        assert run.wait(timeout=60) == 130
    summary, history = latest(tmp_path).summary(), latest(tmp_path).history()
    assert summary is not None
    assert (summary.verdict, summary.cause) == ("unknown", "interrupted")
    assert all(fault.verified for fault in summary.faults)
    assert [op.type for op in history.events if op.process == NEMESIS][-1] == "ok"
    assert not servers_on_host(tmp_path)
    # The command quits within ten seconds. If the removal takes longer, a background process finishes it.
    until_now(lambda: not remains(run_id), "nothing of the run is left")


@MOSTLY_NETNS
def test_two_runs_at_once_do_not_meet(tmp_path: Path, backend_name: str) -> None:
    """Two runs in one store at the same time are both valid, each in a folder of its own."""
    words = (*RUN[1:], "--backend", backend_name, "--nemesis", "none")
    environment(tmp_path)  # it makes the links to the servers
    with ThreadPoolExecutor(2) as pool:
        runs = [pool.submit(judged, tmp_path, *words, limit_s=3) for _ in range(2)]
    assert len({run.result().summary["store"] for run in runs}) == 2


def test_a_full_disk_ends_the_run_with_one_error(tmp_path: Path) -> None:
    """Where the history cannot grow, the run ends with exit 4 and one error, and what was written checks."""
    limit = 200_000
    done = subprocess.run(
        [COMMAND, "run", "memory", "--rate", "1000", "--nemesis", "pause", "--time-limit", "20"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (limit, limit)),
    )
    assert done.returncode == 4, done.stderr
    assert gives(done.stderr, "File too large", "write")
    assert "Traceback" not in done.stderr
    summary = checked_as_interrupted(tmp_path)
    assert summary["ops"]["ok"] > 100
