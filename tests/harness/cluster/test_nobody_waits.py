"""A user sees what a session does, and a run does not wait for a server that has panicked."""

import os
import pty
import subprocess
import sys
from contextlib import suppress

import pytest

from kingslayer.history.onset import onset
from kingslayer.reports.logs import merge
from tests.support.real.judged import COMMAND, judged, latest
from tests.support.real.ordinary_user import edit, new_system
from tests.support.real.waiting import until_now

pytestmark = [pytest.mark.real, pytest.mark.netns]

PANICS = """
with open(f"{FOLDER}/starts", "a") as starts:
    is_first_restart = starts.tell() == 1
    starts.write(".")
if is_first_restart:
    print("15:36:20 thread 'raft' panicked at src/node.rs:1:1:\\nunexpected message", flush=True)
    time.sleep(%d)
mutex = """
WITH_WRONG_PROOF = f"""
import runpy
from kingslayer.harness.cluster.evidence import certainty

async def pretend(self):
    return certainty.Proof("pretended", is_crash=False)

certainty.LONG_S = 2
certainty.Certainty._check_copy = pretend
runpy.run_path({str(COMMAND)!r}, run_name="__main__")
"""
PYTEST = (COMMAND.with_name("pytest"), "--cluster=1", "--cluster-backend=netns", "--cluster-seed=1")


def run_with_panic(tmp_path, hangs_s):
    folder = new_system(tmp_path, "--kind=lock")
    edit(folder / "mine_server.py", "\nmutex = ", PANICS % hangs_s)
    words = ("kingslayer.toml", "--nodes=1", "--backend=netns", "--nemesis=kill", "--rate=50", "--seed=1")
    judged(folder, *words, limit_s=8, interval_s=2, verdicts=["invalid"])
    return latest(folder)


def test_a_panic_has_the_time_at_which_it_arrived(tmp_path):
    """Later kills are no suspects, and the page dates the line although it has no date of its own."""
    run = run_with_panic(tmp_path, hangs_s=0)
    history = run.history()
    (panic,) = run.summary().anomalies
    first, second, *_ = history.faults
    began = onset(panic, history)
    assert first.inject_ns < began.wrong_ns < second.inject_ns
    assert began.faults == (first,)

    (line,) = (line for line in merge(run.logs(), run.record().epoch_ns, 60) if "panicked" in line.text)
    assert (line.is_stamped, line.time_s) == (True, pytest.approx(began.wrong_ns / 1e9, abs=0.001))


def test_a_proved_panic_ends_the_wait_for_recovery(tmp_path):
    """The server never serves again. The run injects no further fault, and has no final phase."""
    run = run_with_panic(tmp_path, hangs_s=9999)
    assert [anomaly.kind for anomaly in run.summary().anomalies] == ["panic"]
    assert len(run.history().faults) == 1
    assert "final" not in {op.f for op in run.history().non_client_events}


def test_a_log_gets_progress_and_anomalies_before_the_session_ends(tmp_path):
    """The session cannot end by itself, and its lines have no escape codes."""
    folder = new_system(tmp_path, "--kind=lock")
    (folder / "conftest.py").write_text("def pytest_runtest_teardown(): __import__('time').sleep(999)")
    log = folder / "log"
    argv = [*PYTEST, "--cluster-option=bug=anyone-releases", "-k", "life_cycles"]
    with log.open("w") as file, subprocess.Popen(argv, cwd=folder, stdout=file, stderr=file) as session:
        try:
            until_now(lambda: "report.html" in log.read_text(), "the report is named", 150)
        finally:
            session.kill()
    (anomaly, *_) = latest(folder).summary().anomalies
    assert anomaly.summary in log.read_text()
    assert "lock without faults" in log.read_text()
    assert "\x1b" not in log.read_text()


def test_a_terminal_gets_a_status_line_that_is_rewritten(tmp_path):
    """The line is erased at the end."""
    folder = new_system(tmp_path, "--toml")
    ours, theirs = pty.openpty()
    argv = [*PYTEST, "--cluster-nemesis=none", "--cluster-time-limit=7", "-k", "[register]"]
    shown = b""
    with subprocess.Popen(argv, cwd=folder, stderr=theirs, env=os.environ | {"CI": "", "TERM": "xterm"}):
        os.close(theirs)
        with suppress(OSError):  # the last writer has ended
            while piece := os.read(ours, 4096):
                shown += piece
    os.close(ours)
    assert b"register" in shown
    assert b"\n" not in shown
    assert shown.endswith(b"\x1b[J")


def test_an_exit_ends_the_waits_as_a_panic_does(tmp_path):
    """After its first restart, the server opens its port, and exits at each request."""
    folder = new_system(tmp_path, "--kind=lock")
    edit(folder / "mine_server.py", "\nmutex = ", '\nimport os\nIS_RESTART = os.path.exists("data.sqlite")\nmutex = ')
    edit(folder / "mine_server.py", "request = json", "IS_RESTART and os._exit(1)\n        request = json")
    words = ("kingslayer.toml", "--nodes=1", "--backend=netns", "--nemesis=kill", "--rate=50", "--seed=1")
    judged(folder, *words, limit_s=8, interval_s=2, verdicts=["invalid"])

    run = latest(folder)
    assert [anomaly.kind for anomaly in run.summary().anomalies] == ["server crashed"]
    assert "final" not in {op.f for op in run.history().non_client_events}


def run_many_pauses(folder, *command):
    facts = 'mistake = "x"\nreaches = "x"\nworkloads = ["lock"]\nnodes_min = 1\nepisodes = 100'
    (folder / "long.toml").write_text(f'[scenario]\n{facts}\n[[fault]]\nkind = "pause"\nat = 0\nlasts = 0.2')
    argv = [*command, "run", "--nodes=1", "--backend=netns", "--nemesis=long.toml", "--rate=50", "--seed=1"]
    return subprocess.run(argv, cwd=folder, capture_output=True, text=True)


def test_a_long_run_with_an_anomaly_begins_no_further_fault(tmp_path):
    """The server keeps serving, so the run has no wait that a proof could end. Its final phase still takes place."""
    folder = new_system(tmp_path, "--kind=lock")
    edit(folder / "mine_server.py", "INSERT OR IGNORE", "INSERT OR REPLACE")
    done = run_many_pauses(folder, COMMAND)

    history = latest(folder).history()
    assert (done.returncode, "is certain" in done.stderr + done.stdout) == (1, True)
    assert len(history.faults) < 100
    assert all(fault.gone for fault in history.faults)
    assert "final" in {op.f for op in history.non_client_events}


def test_a_run_that_was_cut_short_for_nothing_is_not_valid(tmp_path):
    """The server is correct, so the last check does not confirm the early one."""
    folder = new_system(tmp_path, "--kind=lock")
    done = run_many_pauses(folder, sys.executable, "-c", WITH_WRONG_PROOF)
    missing = [check.why for check in latest(folder).summary().checks if check.is_missing]
    assert done.returncode == 3
    assert any("early check" in why for why in missing)
