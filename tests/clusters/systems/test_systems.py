"""Every other system than etcd on real machines: it boots, replaces its leader, keeps its data, and a run judges it."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest

from kingslayer.api.errors import Definite, OpError
from kingslayer.api.protocols import Backend, Node, NodeStatus
from kingslayer.harness.cluster.registry import find_system, split_system
from tests.support.real.judged import judged
from tests.support.real.waiting import until

pytestmark = pytest.mark.soak

PATIENCE_S: Final = 40.0
OPERATION_S: Final = 2.0
DIGEST_EVERY: Final = 128
"""ZooKeeper stores a digest after so many transactions of an epoch. So a short run with elections may have none."""

Run = Callable[..., Any]


class Subject(NamedTuple):
    """A system under test, as `kingslayer run` names it.

    Attributes:
        nodes: of its cluster.
        elects: within a second or two; elections of NATS take from four to nine.
    """

    name: str
    nodes: int = 3
    elects: bool = True

    def make(self) -> Any:
        name, version = split_system(self.name)
        return find_system(name)(version, {"fsync": "on"} if name == "redis" else {})  # or a kill loses its data


SUBJECTS: Final = (
    Subject("zookeeper:3.8.0"),
    Subject("zookeeper:3.9.3"),
    Subject("zookeeper:3.9.6"),
    Subject("consul"),
    Subject("redis"),
    Subject("nats:2.9.10", elects=False),
    Subject("nats:2.10.27", elects=False),
    Subject("nats:2.15.1", elects=False),
)


async def statuses_of(system: Any, nodes: Sequence[Node]) -> dict[str, NodeStatus]:
    """Return the status of every node that answers."""
    answers = await asyncio.gather(*(system.status(node) for node in nodes), return_exceptions=True)
    return {node.name: answer for node, answer in zip(nodes, answers, strict=True) if isinstance(answer, NodeStatus)}


async def read(system: Any, node: Node, key: str) -> Any:
    register = system.facets["register"](node, {})
    try:
        async with asyncio.timeout(OPERATION_S):
            await register.open()
            return await register.read(key)
    finally:
        await register.close()


async def write(system: Any, node: Node, key: str, value: Any) -> None:
    register = system.facets["register"](node, {})
    try:
        async with asyncio.timeout(OPERATION_S):
            await register.open()
            await register.write(key, value)
    finally:
        await register.close()


async def kill(nodes: Sequence[Node]) -> None:
    async def dead() -> bool:
        return {await node.state() for node in nodes} == {"dead"}

    for node in nodes:
        await node.signal(signal.SIGKILL)
    await until(dead, "killed servers are dead", PATIENCE_S)


class Watcher:
    """Looks at every node's status, and holds what must be true of all answers together."""

    def __init__(self, system: Any, nodes: Sequence[Node]) -> None:
        self.system, self.nodes = system, nodes
        self.terms: dict[str, int] = {}
        self.leaders: dict[int, str] = {}
        self.nameless: str | None = None

    async def leader(self, after: int = -1) -> str | None:
        """Return who leads in a term that is newer than `after`."""
        for name, status in (await statuses_of(self.system, self.nodes)).items():
            if status.term is not None:
                assert status.term >= self.terms.get(name, 0), f"{name} went back in its terms"
                self.terms[name] = status.term
            if status.role == "leader":
                assert status.leader == name
                if status.term is None:  # nothing tells its leaderships apart
                    self.nameless = name
                    continue
                assert self.leaders.setdefault(status.term, name) == name, f"two leaders in term {status.term}"
        newest = max(self.leaders, default=-1)
        return self.leaders[newest] if newest > after else self.nameless


async def digests_agree(system: Any, nodes: Sequence[Node]) -> None:
    """A new ZooKeeper has no digest. After enough writes in one epoch, all its nodes have the same."""
    with pytest.raises(OSError):  # noqa: PT011 - on a busy machine it may also not answer in time
        await system.digest(nodes[0], None)
    register = system.facets["register"](nodes[0], {})
    try:
        await register.open()
        for number in range(DIGEST_EVERY):
            await register.write("digest", number)
    finally:
        await register.close()

    async def same() -> bool:
        try:
            first = await system.digest(nodes[0], None)
            others = [await system.digest(node, first.at) for node in nodes[1:]]
        except OSError:
            return False
        assert others == [first] * len(others)
        return True

    await until(same, "every node has the digest", PATIENCE_S)


async def is_read_everywhere(system: Any, nodes: Sequence[Node], writer: Node, value: int) -> bool:
    """Return False if a request fails, as in an election on a busy machine. A wrong answer fails the test."""
    try:
        await write(system, writer, "k", value)
        seen = [await read(system, other, "k") for other in nodes]
    except Definite:
        return False
    assert seen == [value] * len(nodes)
    return True


async def lives(_: Backend, nodes: Sequence[Node], subject: Subject) -> None:
    system = subject.make()
    await asyncio.gather(*(node.wipe() for node in nodes))
    await system.boot(nodes)
    assert all(await asyncio.gather(*(system.ready(node) for node in nodes)))
    for turn, node in enumerate(nodes):
        await until(partial(is_read_everywhere, system, nodes, node, turn), "a write and its reads succeed", PATIENCE_S)
    if subject.name.startswith("zookeeper"):
        await digests_agree(system, nodes)
    watcher, by_name = Watcher(system, nodes), {node.name: node for node in nodes}

    async def led(after: int = -1) -> bool:
        return await watcher.leader(after) is not None

    await until(led, "somebody leads", PATIENCE_S)
    if not subject.elects:
        return
    term, old = max(watcher.leaders, default=-1), by_name[str(await watcher.leader())]
    await kill([old])
    watcher.nameless = None
    assert not await system.ready(old)
    await until(lambda: led(term), "another leads", PATIENCE_S)
    await system.start(old)
    await until(lambda: system.ready(old), "the old leader serves again", PATIENCE_S)

    async def written() -> bool:
        try:
            await write(system, old, "k", "after")
        except (OpError, OSError):  # a time-out too: it may serve before it knows the new leader
            return False
        return True

    await until(written, "the old leader takes a write", PATIENCE_S)
    await kill(nodes)
    await asyncio.gather(*(system.start(node) for node in nodes))
    for node in nodes:
        await until(lambda node=node: system.ready(node), f"{node.name} serves again", PATIENCE_S)  # type: ignore[misc]

    async def kept() -> bool:
        try:
            return bool(await read(system, old, "k") == "after")
        except (OpError, OSError):
            return False

    await until(kept, "what was acknowledged is there", PATIENCE_S)
    assert await led()


@pytest.mark.netns
@pytest.mark.parametrize("subject", [pytest.param(each, id=each.name) for each in SUBJECTS])
def test_it_boots_replaces_its_leader_and_keeps_its_data(on_netns: Run, subject: Subject) -> None:
    """By the nodes' own word terms only grow and each has one leader; nothing that was acknowledged is lost."""
    on_netns(lives, subject, nodes=subject.nodes, paths=asyncio.run(subject.make().install()))


class Whole(NamedTuple):
    """A whole run of the command.

    Attributes:
        system: with its version.
        words: more of the command line.
        verdict: that it must end with.
        fault: the only one, in the schedule language; or else `words` choose the faults.
        ok: operations that succeed at least.
        limit_s, interval_s: of the run, where the machine is fast enough for them.
    """

    system: str
    backend: str
    words: tuple[str, ...] = ()
    verdict: str = "valid"
    fault: str = ""
    ok: int = 100
    limit_s: float = 4
    interval_s: float = 1.6


NODES: Final = ("--nodes", "3", "--nemesis")
LEASE: Final = ("--workload", "lease", *NODES, "partition,kill")
ELECTION: Final = ("--workload", "election", "--option", "ttl_s=1", *NODES, "partition,kill")
WATCH: Final = ("--workload", "watch", *NODES)
KEYSPACE: Final = ("--workload", "keyspace", "--option")
FAULT: Final = "fault.toml"
LAGGING: Final = """kind = "packets"
at = 1
lasts = 3
params = { shape = "one", order = ["n1", "n2", "n3"], delay_ms = 200 }"""
"""n1, which no first election chooses, follows late, so most of its reads are stale. In a partition it would hardly be
read: each of its clients stops at its first write."""
ALL_KILLED: Final = """kind = "kill"
at = 2
lasts = 0.5
params = { target = "all" }"""
"""Redis as shipped has saved nothing by then."""

WHOLE: Final = (
    Whole("zookeeper:3.9.6", "docker", (*NODES, "partition,kill"), limit_s=10, interval_s=4),
    Whole("zookeeper:3.9.6", "netns", (*NODES, FAULT, "--reads", "plain"), "invalid", LAGGING, limit_s=5),
    Whole("zookeeper:3.9.6", "netns", LEASE, ok=30, limit_s=8, interval_s=3.2),
    Whole("nats", "netns", (*NODES, "kill"), limit_s=8, interval_s=6),
    Whole("redis", "docker", (*NODES, FAULT), "invalid", ALL_KILLED, limit_s=5),
    Whole("consul", "netns", (*NODES, "partition,kill")),
    Whole("consul", "netns", ELECTION, ok=20),
    Whole("etcd:3.5.30", "netns", (*KEYSPACE, "old_reads=alone", *NODES, "kill")),
    Whole("etcd:3.5.30", "netns", (*KEYSPACE, "old_reads=in-writes", *NODES, "pause"), "invalid"),
    Whole("kubernetes", "docker", (*NODES, "partition"), limit_s=12, interval_s=5),
    Whole("kubernetes", "netns", (*NODES, FAULT, "--reads", "any"), "invalid", LAGGING, limit_s=5),
    Whole("kubernetes", "netns", ELECTION, ok=20, limit_s=12, interval_s=5),
    Whole("kubernetes", "netns", (*WATCH, "partition,kill"), limit_s=12, interval_s=5),
)


@pytest.mark.parametrize(
    "whole",
    [
        pytest.param(
            whole,
            marks=getattr(pytest.mark, whole.backend),
            id="-".join(whole[:2] + whole.words),
        )
        for whole in WHOLE
    ],
)
def test_a_run_ends_with_its_verdict_and_leaves_nothing_behind(tmp_path: Path, whole: Whole) -> None:
    """Under verified faults it keeps its promises, or is found out where it promises nothing."""
    words = (whole.system, "--backend", whole.backend, "--rate", "200", "--seed", "3", *whole.words)
    (tmp_path / FAULT).write_text(f"[[fault]]\n{whole.fault}\n")
    done, summary = judged(
        tmp_path, *words, limit_s=whole.limit_s, interval_s=whole.interval_s, verdicts=[whole.verdict], ok=whole.ok
    )
    assert summary["faults"]
    assert all(fault["verified"] for fault in summary["faults"])
    assert "Traceback" not in done.stderr
    assert "never retrieved" not in done.stderr
    assert not servers_below(tmp_path)


def servers_below(folder: Path) -> list[str]:
    """Return the command lines of processes that work below `folder`."""
    found = []
    for path in Path("/proc").glob("[0-9]*"):
        try:
            if (path / "cwd").readlink().is_relative_to(folder):
                found.append((path / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace"))
        except OSError:
            continue
    return found
