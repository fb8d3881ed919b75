"""The kernel reports the crashes of a server's descendants, by process accounting or by pidfds."""

import asyncio
import os
import signal
import subprocess

import pytest

from kingslayer.clusters.agent.process_ends import Pidfds
from kingslayer.clusters.agent.processes import linux_version
from tests.support.real import alarming_server
from tests.support.real.judged import judged

pytestmark = pytest.mark.real

WAIT_S = 120
FAMILY = """
import os, resource, signal, sys, time
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))

def child(name, work):
    if pid := os.fork():
        return pid
    with open("/proc/self/comm", "w") as file:
        file.write(name)
    open(name, "w").close()
    while not os.path.exists("go"):
        time.sleep(0.02)
    work()
    os._exit(0)

def dies(number):
    return lambda: os.kill(os.getpid(), number)

worker = lambda: os.waitpid(child("grandchild", dies(signal.SIGBUS)), 0)
pids = [child("segfault", dies(signal.SIGSEGV)), child("abort", os.abort), child("term", dies(signal.SIGTERM))]
pids.append(child("exit", lambda: os._exit(139)))
if not (middle := os.fork()):
    worker()
    os._exit(0)
slow = child("slow", signal.pause)
while not os.path.exists("go"):
    time.sleep(0.02)
os.kill(slow, signal.SIGABRT)
for pid in (*pids, middle, slow):
    os.waitpid(pid, 0)
open("done", "w").close()
signal.pause()
"""


async def has_files(node, *names):
    async with asyncio.timeout(WAIT_S):
        while (await node.run(["ls", *names], timeout_s=WAIT_S))[0]:
            await asyncio.sleep(0.05)


async def crashes_of_a_family(_, nodes):
    (node,) = nodes
    await node.start(["python3", "-c", FAMILY])
    await has_files(node, "segfault", "abort", "term", "exit", "grandchild", "slow")
    # The agent looks at each process now, which a pidfd needs. It reads an older name again after a second.
    await node.child_crashes()
    await asyncio.sleep(1)
    await node.child_crashes()

    await node.run(["sh", "-c", "sh -c 'ulimit -c 0; kill -SEGV $$'; touch go"], timeout_s=WAIT_S)
    await has_files(node, "done")
    watched = await node.child_crashes()
    await node.wipe()
    return watched, await node.child_crashes()


def test_only_a_crash_signal_of_a_descendant_itself_is_a_crash(on_backend):
    """An exit, a kill by the parent, and the crash of a command of the harness are none."""
    watched, after_wipe = on_backend(crashes_of_a_family, nodes=1)
    if watched.why_unwatched and linux_version() < (6, 15):
        pytest.skip(watched.why_unwatched)
    crashes = sorted((crash.name, crash.signal) for crash in watched.crashes)
    assert crashes == [("abort", signal.SIGABRT), ("grandchild", signal.SIGBUS), ("segfault", signal.SIGSEGV)]
    assert not after_wipe.crashes


def test_a_pidfd_tells_how_a_process_has_ended():
    """It needs no root, so it serves an ordinary user."""
    if linux_version() < (6, 15):
        pytest.skip("it needs Linux 6.15")
    pidfds = Pidfds()
    with subprocess.Popen(["sh", "-c", "ulimit -c 0; read line; kill -SEGV $$"], stdin=subprocess.PIPE) as process:
        pidfds.follow(process.pid)
    (end,) = pidfds.ends({process.pid})
    assert os.waitstatus_to_exitcode(end.status) == -signal.SIGSEGV


async def end_of_a_start_script(_, nodes):
    (node,) = nodes
    await node.start(["sh", "-c", "ulimit -c 0; sh -c 'sleep 0.5; kill -SEGV $$'; exit $?"])
    async with asyncio.timeout(WAIT_S):
        while await node.state() != "dead":
            await asyncio.sleep(0.05)
    return await node.ends(), await node.child_crashes()


@pytest.mark.netns
def test_a_crash_that_a_start_script_passes_on_counts_once(on_netns):
    (end,), watched = on_netns(end_of_a_start_script, nodes=1)
    assert (end.code, watched.crashes) == (128 + signal.SIGSEGV, [])


SILENT_WORKER = """
import os, resource, signal, time
if not os.fork():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    time.sleep(2)  # without root, the agent must see it alive
    os.kill(os.getpid(), signal.SIGSEGV)
os.wait()
"""


@pytest.mark.netns
def test_a_worker_that_crashes_in_silence_makes_a_run_invalid(tmp_path):
    """It crashes before its server is ready, so the run need not wait for it."""
    if os.getuid() != 0 and linux_version() < (6, 15):
        pytest.skip("it needs root, or Linux 6.15")
    (tmp_path / "server").mkdir()
    system = alarming_server.write(tmp_path / "server", SILENT_WORKER, "timeout_s = 120")
    words = (system, "--nodes=1", "--backend=netns", "--nemesis=none", "--rate=20", "--seed=1")
    (anomaly,) = judged(tmp_path, *words, limit_s=1, verdicts=["invalid"]).summary["anomalies"]
    assert anomaly["kind"] == "server crashed"
    assert "children_may_crash" in anomaly["summary"]
