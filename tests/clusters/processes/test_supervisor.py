"""No process of a supervised command outlives the harness, and the command behaves as if it had no supervisor."""

import asyncio
import errno
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from kingslayer.clusters.agent.processes import state_of, wait_until_loaded
from kingslayer.clusters.processes.daemon import Daemon
from kingslayer.clusters.processes.supervised import Supervised

ESCAPES = "(setsid env -i sh -c 'echo $$; exec sleep 100' &)"
"""Starts a process that has left its parent, its session and its environment, and prints its pid."""


def wait_until(is_so):
    """Wait for a condition. The time limit of the tests ends a wait for one that never comes."""
    while not is_so():
        time.sleep(0.01)


async def start(*argv, **settings):
    """Return a command that runs, and its supervisor's process."""
    command = Supervised(argv, **settings)
    process = await command.spawn(asyncio.create_subprocess_exec, stdout=subprocess.PIPE)
    try:
        await command.started()
    except OSError:
        command.end()
        await process.communicate()
        raise
    return command, process


@pytest.mark.parametrize(("script", "code"), [("exit 7", 7), ("kill -TERM $$", -15), ("kill -PIPE $$", -13)])
def test_the_exit_status_is_the_commands(script, code):
    """Its other processes end with it."""

    async def whole():
        command, process = await start("sh", "-c", f"{ESCAPES} | head -n 1; {script}")
        output, _ = await process.communicate()
        command.end()
        return process.returncode, state_of([int(output)])

    assert asyncio.run(whole()) == (code, "dead")


def test_signals_reach_every_process():
    """A command is paused only if its daemon is, and `end` kills it even then."""

    async def whole():
        command, process = await start("sh", "-c", f"{ESCAPES}; exec sleep 100")
        daemon = int(await process.stdout.readline())
        os.kill(command.pid, signal.SIGSTOP)
        wait_until(lambda: state_of([command.pid]) == "paused")
        assert command.state() == "running"
        command.signal(signal.SIGSTOP)
        wait_until(lambda: command.state() == state_of([daemon]) == "paused")
        command.end()
        await process.communicate()
        assert command.state() == state_of([daemon, command.pid]) == "dead"

    asyncio.run(whole())


def test_a_program_that_cannot_be_executed_is_an_os_error(tmp_path):
    """The error has the number that exec gave."""
    (program := tmp_path / "text").write_text("no program")
    program.chmod(0o755)
    for path, number in ((program, errno.ENOEXEC), (tmp_path / "missing", errno.ENOENT)):
        with pytest.raises(OSError, match=os.strerror(number)):
            asyncio.run(start(str(path)))


def test_a_daemon_runs_until_its_last_process_ends(tmp_path):
    """Its folder outlives a restart, and goes with `close`."""
    (folder := tmp_path / "data").mkdir()

    async def whole():
        daemon = Daemon(["sh", "-c", ESCAPES], tmp_path / "log", str(folder))
        for count in (1, 2):
            await daemon.start()
            wait_until(lambda count=count: len((tmp_path / "log").read_text().split()) == count)
            wait_until(lambda: state_of([daemon.current.pid]) == "dead")
            assert daemon.state() == "running"
            daemon.signal(signal.SIGKILL)
            assert (await daemon.wait(), daemon.state(), folder.exists()) == (-signal.SIGKILL, "dead", True)
        await daemon.close()

    asyncio.run(whole())
    assert not folder.exists()


HARNESS = """
import os, sys, time
from kingslayer.clusters.processes.supervised import Supervised
command = Supervised(["sh", "-c", sys.argv[1] + "; kill -STOP $$"], folder=sys.argv[2])
process = command.popen()
if os.fork():  # the child keeps the socket open until its input closes
    time.sleep(100)
sys.stdin.read()
os._exit(0)
"""


def test_nothing_outlives_a_killed_harness(tmp_path):
    """A paused process and a daemon end with the harness, also while a fork of the harness lives on."""
    (folder := tmp_path / "data").mkdir()
    argv = [sys.executable, "-c", HARNESS, ESCAPES, str(folder)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as harness:
        daemon = int(harness.stdout.readline())
        wait_until(lambda: len(Path(f"/proc/{harness.pid}/task/{harness.pid}/children").read_text().split()) == 2)
        harness.kill()
        wait_until(lambda: not folder.exists())
        assert state_of([daemon]) == "dead"


FORKS = f"""
import os, subprocess
from {wait_until_loaded.__module__} import wait_until_loaded
for _ in range(200):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, preexec_fn=os.setsid) as child:
        wait_until_loaded(child.pid)
        with open(f"/proc/{{child.pid}}/maps") as maps:
            assert "[vdso]" in maps.read()
"""


def test_a_new_child_is_loaded_before_its_clock_is_skewed():
    """Without the wait, a few children in a hundred have no vDSO yet. A child that has ended ends the wait."""
    subprocess.run([sys.executable, "-c", FORKS], check=True)  # a small process forks much faster than pytest
    with subprocess.Popen(["true"]) as child:
        wait_until(lambda: state_of([child.pid]) == "dead")
        wait_until_loaded(child.pid)
