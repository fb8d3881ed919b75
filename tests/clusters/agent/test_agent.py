"""The agent on a real node: server, files, commands, and the end of the agent."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from kingslayer.api.errors import ClusterError
from kingslayer.api.protocols import Backend
from kingslayer.clusters.agent.processes import descendants, parents, thread_states
from kingslayer.clusters.backends.agent_connection import CLOSE_TIMEOUT_S, AgentGone
from kingslayer.clusters.backends.remote_node import PIECE_BYTES, RemoteNode
from tests.support.real.outside import as_root
from tests.support.real.waiting import until
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]
Run = Callable[..., Any]
Nodes = Sequence[RemoteNode]

THREADS = """
import threading, time
for _ in range(3): threading.Thread(target=time.sleep, args=(600,)).start()
print("up", flush=True)
"""
FAMILY = """
import subprocess, sys
subprocess.Popen(["sleep", "601"], start_new_session=True)
subprocess.Popen(["sh", "-c", "setsid sleep 602 & exit 0"]).wait()
print("up", flush=True)
sys.stdin.close(); __import__("time").sleep(600)
"""


async def in_state(node: RemoteNode, state: str) -> None:
    async def there() -> bool:
        return await node.state() == state

    await until(there, f"{node.name} is {state}")


async def logged(node: RemoteNode, text: bytes) -> None:
    async def there() -> bool:
        return text in await node.read("server.log")

    await until(there, f"{text!r} in the log")


async def processes(node: RemoteNode, word: str) -> list[str]:
    _, output = await node.run(["ps", "-eo", "args"])
    return [line for line in output.splitlines() if word in line]


async def lifecycle(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    assert await node.state() == "dead"
    await node.signal(signal.SIGTERM)  # nobody there: no error
    assert await node.start(["python3", "-c", THREADS]) > 0
    await logged(node, b"up")
    assert await node.state() == "running"
    await node.signal(signal.SIGSTOP)
    await in_state(node, "paused")
    await node.signal(signal.SIGCONT)
    await in_state(node, "running")
    await node.signal(signal.SIGSTOP)
    await node.signal(signal.SIGKILL)
    await in_state(node, "dead")
    await node.start(["python3", "-c", THREADS])
    assert await node.state() == "running"


def test_the_state_of_the_server_follows_its_signals(on_netns: Run) -> None:
    """A server is running, paused when every thread is stopped, and dead after a kill. It can be started again."""
    on_netns(lifecycle, nodes=1)


async def starts(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    with pytest.raises(ClusterError, match="no-such-program"):
        await node.start(["no-such-program"])
    assert await node.state() == "dead"
    await node.start(["sh", "-c", "echo $WORD $HOSTNAME; pwd"], env={"WORD": "first $HOME"})
    await in_state(node, "dead")
    await node.start(["sh", "-c", "echo second; exec sleep 600"])
    await logged(node, b"second")
    assert await node.read("server.log") == f"first $HOME n1\n{node.folder}\nsecond\n".encode()
    with pytest.raises(ClusterError) as caught:
        await node.start(["sleep", "600"])
    assert gives(caught.value, "already")


def test_a_start_says_what_went_wrong_and_keeps_the_log(on_netns: Run) -> None:
    """A missing program and a second start are errors. Each server gets its environment, and appends to the log."""
    on_netns(starts, nodes=1)


async def whole_family(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    await node.start(["python3", "-c", FAMILY])
    await logged(node, b"up")
    assert len(await processes(node, "sleep 60")) >= 2
    await node.links.cut(["10.1.2.3"])
    await node.run(["mkdir", "-p", "data/member"])
    await node.run(["touch", "data/member/file", "mark"])
    await node.wipe()
    assert await processes(node, "sleep 60") == []
    assert (await node.state(), await node.links.dropped()) == ("dead", {})
    assert await node.run(["ls", "-A"]) == (0, "")


def test_wipe_makes_the_node_as_new(on_netns: Run) -> None:
    """A wipe kills the server and everything that it has started, removes the firewall rules and empties the folder."""
    on_netns(whole_family, nodes=1)


async def commands(backend: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    assert await node.run(["sh", "-c", "echo out; echo err >&2; exit 3"]) == (3, "out\nerr\n")
    slow = asyncio.create_task(node.run(["sleep", "600"], timeout_s=0.3))
    for _ in range(20):
        assert await node.state() == "dead"
    assert not slow.done()
    with pytest.raises(ClusterError) as caught:
        await slow
    assert gives(caught.value, "time")
    assert await processes(node, "sleep 600") == []
    code, output = await node.run(["sh", "-c", "head -c 3000000 /dev/zero; echo end"])
    assert (code, len(output), output[-4:]) == (0, 1 << 20, "end\n")
    assert await node.run(["sh", "-c", "sleep 603 & echo left"]) == (0, "left\n")
    with pytest.raises(ClusterError, match="no-such-program"):
        await node.run(["no-such-program"])


def test_commands_do_not_keep_the_agent_from_its_work(on_netns: Run) -> None:
    """The agent answers other requests during a long command, and kills the command after its time limit."""
    on_netns(commands, nodes=1)


async def files(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    size = 2 * PIECE_BYTES + 17
    await node.run(["python3", "-c", f"open('big','wb').write(b'0123456789'*({size}//10) + b'x'*({size}%10))"])
    whole = await node.read("big")
    assert len(whole) == size
    assert whole.startswith(b"01234567890")
    assert await node.read("big", tail_bytes=PIECE_BYTES + 5) == whole[-PIECE_BYTES - 5 :]
    assert await node.read("big", tail_bytes=0) == b""
    assert await node.read("big", tail_bytes=10 * size) == whole
    assert await node.read("no/such/file") == b""


def test_files_come_back_whole_or_by_their_end(on_netns: Run) -> None:
    """A file that is longer than one reply is read completely, or its last bytes. A missing file is empty."""
    on_netns(files, nodes=1)


async def refusals(_: Backend, nodes: Nodes) -> None:
    agent = nodes[0].agent
    with pytest.raises(ClusterError) as caught:
        await agent.call("reboot")
    assert gives(caught.value, "'reboot'", "command")
    with pytest.raises(ClusterError) as caught:
        await agent.call("disk.mend")
    assert gives(caught.value, "'disk'", "without")
    with pytest.raises(ClusterError, match="unexpected keyword"):
        await agent.call("state", colour="red")
    for text in ("10.0.0.1 -j ACCEPT\n-F", "10.0.0.1/8", "::1", "n2", ""):
        with pytest.raises(ClusterError) as caught:
            await nodes[0].links.cut([text])
        assert gives(caught.value, "IPv4")
    assert await nodes[0].links.dropped() == {}


def test_what_the_agent_does_not_know_is_an_error(on_netns: Run) -> None:
    """Unknown commands, wrong arguments and wrong addresses are errors, and the agent continues to work."""
    on_netns(refusals, nodes=1)


async def full_disk(backend: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    await as_root(backend, node, "mount", "-t", "tmpfs", "-o", "nr_inodes=1,mode=777", "tmpfs", node.folder)
    with pytest.raises(ClusterError, match="No space left") as raised:
        await node.start(["sleep", "600"])
    assert gives(raised.value.hint, "space")


def test_a_full_disk_is_named_with_its_remedy(on_netns: Run) -> None:
    """If the node's disk is full, the error says so and where to free space."""
    on_netns(full_disk, nodes=1)


async def end_of_stdin(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    await node.start(["sleep", "600"])
    await node.signal(signal.SIGSTOP)
    waiting = asyncio.create_task(node.run(["sleep", "600"]))
    await node.state()
    started = time.monotonic()
    await node.agent.close()
    assert time.monotonic() - started < CLOSE_TIMEOUT_S, "it ended by itself, and was not killed"
    assert await waiting == (-signal.SIGKILL, "")
    with pytest.raises(AgentGone):
        await node.state()


def test_the_end_of_stdin_ends_the_agent_at_once(on_netns: Run) -> None:
    """When stdin closes, the agent ends by itself, even with a paused server and a long command."""
    on_netns(end_of_stdin, nodes=1)


async def stopped_machine(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    assert await node.stalls() == []
    machine = [node.agent.program.pid, *descendants(node.agent.program.pid, parents())]

    async def idle() -> bool:
        return all(set(thread_states(pid)) == {"S"} for pid in machine)

    await until(idle, "the agent waits; the time in which it answers is no stall")
    begin_ns = time.monotonic_ns()
    for number in (signal.SIGSTOP, signal.SIGCONT):
        for pid in machine:
            os.kill(pid, number)
        time.sleep(0.8)
    ((begin_ago_ns, end_ago_ns),) = await node.stalls()
    assert 0.6e9 < begin_ago_ns - end_ago_ns <= begin_ago_ns < time.monotonic_ns() - begin_ns + 0.3e9
    await node.wipe()
    assert await node.stalls() == []


def test_a_node_notices_that_it_was_stopped(on_netns: Run) -> None:
    """The agent reports when its machine did not run."""
    on_netns(stopped_machine, nodes=1)


async def every_end(backend: Backend, nodes: Nodes) -> None:
    node = nodes[0]

    async def dead() -> bool:
        return await node.state() == "dead"

    await node.start(["sleep", "600"])
    await node.signal(signal.SIGKILL)
    await until(dead, "the server is dead")
    assert await node.ends() == []
    pid = await node.start(["sleep", "600"])
    await node.run(["kill", "-9", str(pid)])
    await until(dead, "the server is dead")
    for code in (3, 0):
        await node.start(["sh", "-c", f"echo {code}; exit {code}"])
        await until(dead, "the server is dead")
    assert [(end.code, end.output) for end in await node.ends()] == [(-signal.SIGKILL, ""), (3, "3\n"), (0, "0\n")]
    await node.wipe()
    assert await node.ends() == []


def test_a_server_that_the_harness_did_not_end_is_reported(on_netns: Run) -> None:
    """The agent tells a kill by the harness from a kill by somebody else, and from an exit."""
    on_netns(every_end, nodes=1)


OUTPUT = """
echo first >/dev/stderr; printf 'applied 7 hash ab'; echo chatter >&2; echo cd; echo again | tee /dev/stdout; printf cut
"""


async def joined_output(_: Backend, nodes: Nodes) -> None:
    node = nodes[0]
    for _life in range(2):
        await node.start(["sh", "-c", OUTPUT])
        await in_state(node, "dead")
    life = [b"first", b"applied 7 hash abcd", b"chatter", b"again", b"again", b"cut"]
    assert sorted((await node.read("server.log")).split(b"\n")) == sorted(2 * life)
    assert [end.output.endswith("\ncut") for end in await node.ends()] == [True, True]


def test_a_servers_output_is_joined_by_whole_lines_and_never_truncated(on_netns: Run) -> None:
    """As under Docker, opening /dev/stderr erases nothing, and no stream or later start breaks into a line."""
    on_netns(joined_output, nodes=1)
