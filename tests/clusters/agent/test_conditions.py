"""The condition of a node, as its agent reports it: it shows every change that a fault makes, until the heal."""

from __future__ import annotations

import platform
import signal
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

import pytest

from kingslayer.api.protocols import Backend
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.harness.cluster.evidence.node_checks import differences
from tests.support.real.outside import as_root
from tests.support.real.waiting import until

pytestmark = pytest.mark.real

Run = Callable[..., Any]
Nodes = Sequence[RemoteNode]
Change = tuple[str, Callable[[], Awaitable[object]], Callable[[], Awaitable[object]]]

SHELL = "sleep 600 & setsid sleep 700 & exec sleep 600"


async def differs(node: RemoteNode, before: Mapping[str, Sequence[str]]) -> set[str]:
    """Return the topics in which a node is not as before."""
    return {line.partition(":")[0] for line in differences(before, await node.condition())}


def changes(backend: Backend, node: RemoteNode, other: RemoteNode, pid: int) -> list[Change]:
    """Return changes to a node: the topic that shows each of them, how to make it, and how to undo it."""
    skew = [
        (
            "clocks",
            lambda: node.clock.skew([(1000.0, 10**12, 0.0)], ["realtime"]),
            node.clock.restore,
        )
    ]
    return [
        ("rules", lambda: node.links.cut([other.ip]), lambda: node.links.cut([])),
        (
            "rules",
            lambda: as_root(backend, node, "iptables", "-A", "OUTPUT", "-d", "192.0.2.1", "-j", "DROP"),
            lambda: as_root(backend, node, "iptables", "-F", "OUTPUT"),
        ),
        ("queues", lambda: node.packets.shape({other.ip: {"delay_ms": 5.0}}), lambda: node.packets.shape({})),
        (
            "queues",
            lambda: node.packets.shape_clients("192.0.2.1", {"to-clients": {"delay_ms": 5.0}}),
            lambda: node.packets.shape_clients("192.0.2.1", {}),
        ),
        ("held", lambda: node.signal(signal.SIGSTOP), lambda: node.signal(signal.SIGCONT)),
        ("throttle", lambda: node.cpu.throttle(0.5, 0.1), lambda: node.cpu.throttle(0, 0)),
        (
            "limits",
            lambda: node.run(["prlimit", "--pid", str(pid), "--nofile=77:"]),
            lambda: node.run(["prlimit", "--pid", str(pid), "--nofile=88:"]),
        ),
        *(skew if platform.machine() == "x86_64" else ()),
    ]


async def every_part(backend: Backend, nodes: Nodes) -> None:
    """Make each change in turn, and undo it."""
    node, other = nodes
    pid = await node.start(["sh", "-c", SHELL])

    async def up() -> bool:
        return (await node.run(["ps", "-eo", "args"]))[1].count("sleep 600") == 2

    await until(up, "the server and its child run")
    await node.run(["prlimit", "--pid", str(pid), "--nofile=88:"])
    before = await node.condition()
    assert {"rules", "queues", "mounts", "held", "clocks", "throttle", "strays", "limits", "names"} == set(before)
    for part, do, undo in changes(backend, node, other, pid):
        await do()

        async def shows(part: str = part) -> bool:
            return part in await differs(node, before)

        async def same() -> bool:
            return not await differs(node, before)

        await until(shows, f"{part} differs")
        await undo()
        await until(same, f"{part} is as before")


def test_each_part_shows_what_was_changed_and_what_was_undone(on_backend: Run) -> None:
    """Rules, queues, stops, limits and clocks differ during a fault, and are as before after it."""
    on_backend(every_part, nodes=2)


async def mounted(backend: Backend, nodes: Nodes) -> None:
    """Mount a file system on a node, and unmount it."""
    node = nodes[0]
    await node.start(["sh", "-c", SHELL])
    before = await node.condition()
    await node.run(["mkdir", "disk"])
    await as_root(backend, node, "mount", "-t", "tmpfs", "tmpfs", f"{node.folder}/disk")
    assert before["mounts"] == [], "what it inherited is not told"
    # the shell's children may still be starting, which other parts tell of
    [line] = [told for told in differences(before, await node.condition()) if told.startswith("mounts: ")]
    assert line.startswith(f"mounts: has {node.folder}/disk rw")
    await as_root(backend, node, "umount", f"{node.folder}/disk")
    assert "mounts" not in await differs(node, before)


@pytest.mark.netns
def test_a_mount_shows(on_netns: Run) -> None:
    """A mount is reported with its place until it is unmounted."""
    on_netns(mounted, nodes=1)


async def orphans(backend: Backend, nodes: Nodes) -> None:
    """Kill a server, but not its children, and start it again."""
    node = nodes[0]
    pid = await node.start(["sh", "-c", SHELL])

    async def up() -> bool:
        return (await node.run(["ps", "-eo", "args"]))[1].count("sleep 600") == 2

    await until(up, "the server and its child run")
    before = await node.condition()
    await node.run(["kill", "-9", str(pid)])

    async def left() -> bool:
        return differences(before, await node.condition()) == ["strays: has sleep", "strays: has sleep"]

    await until(left, "its children show")
    await node.start(["sh", "-c", SHELL])
    await until(up, "only the new server and its child run")
    assert "strays" not in await differs(node, before)


@pytest.mark.netns
def test_what_a_server_left_running_shows(on_netns: Run) -> None:
    """Processes that a dead server has left are reported until the next start, which kills them."""
    on_netns(orphans, nodes=1)
