"""The system `memory`: a coordinator in this process, correct or with a bug, with all facets."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from random import Random
from types import MappingProxyType
from typing import Any, Final

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.facets import Facet
from kingslayer.api.protocols import FacetFactory, Node, NodeDigest, NodeStatus
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.backends.in_process import MemoryNode
from kingslayer.clusters.systems.memory.bugs import BUGS, BUGS_BY_FACET, summary
from kingslayer.clusters.systems.memory.clients import (
    MemoryElection,
    MemoryKeyspace,
    MemoryLeases,
    MemoryLock,
    MemoryRegister,
    MemoryTasks,
    MemoryTransactions,
    MemoryWatch,
)
from kingslayer.clusters.systems.memory.machine import MemoryMachine
from kingslayer.clusters.systems.memory.membership import MemoryMembership
from kingslayer.clusters.systems.memory.replicas import FOLLOWERS, MemoryReplica, Replicas
from kingslayer.clusters.systems.shared.choices import choose_version

ARGV = ("memory-register",)
"""The command that the nodes' logs show."""

FACETS: Final[Mapping[str, Callable[[Replicas, MemoryReplica], Facet]]] = {
    "register": MemoryRegister,
    "lock": MemoryLock,
    "election": MemoryElection,
    "tasks": MemoryTasks,
    "watch": MemoryWatch,
    "leases": MemoryLeases,
    "membership": MemoryMembership,
    "transactions": MemoryTransactions,
    "keyspace": MemoryKeyspace,
}
"""By facet, the class of a client on one node."""


class Memory:
    """A coordinator without any input and output.

    Args:
        version: "" or "1".
        options: `bug`, one of BUGS; `followers`, one of FOLLOWERS; `seed`, for its random choices.

    Raises:
        UsageError: the version or the bug does not exist.
    """

    name = "memory"
    info = SystemInfo(
        summary="a coordinator in this process, correct or with a bug (--option bug=NAME); it needs no cluster",
        versions=("1",),
        has_programs=False,
        options={"bug": tuple(BUGS), "followers": FOLLOWERS},
        bugs={name: summary(bug) for name, bug in BUGS.items()},
        bug_facets={name: [facet] for facet, bugs in BUGS_BY_FACET.items() for name in bugs if name != "split-brain"},
    )
    backends: Sequence[str] = ("simulated",)
    logs: Sequence[str] = ("server.log",)
    log_patterns: Mapping[str, str] = MappingProxyType({"panic": "^panic: "})

    def __init__(self, version: str = "", options: Mapping[str, Any] | None = None) -> None:
        options = options or {}
        bug = str(options.get("bug", ""))
        if bug and bug not in BUGS:
            raise UsageError(f"the memory system has no bug named {bug!r}", f"choose one of {', '.join(BUGS)}")
        self.version = choose_version(version, self.info.versions, self.name)
        self.facets: Mapping[str, FacetFactory] = {name: partial(self._facet, name) for name in FACETS}
        self._bug = BUGS[bug] if bug else object  # `object` replaces no class; see `_class`
        self._followers = str(options.get("followers", FOLLOWERS[0]))
        self._random = Random(f"memory {options.get('seed', 0)}")  # noqa: S311 (choices to replay, not secrets)
        self._replicas: Replicas | None = None

    async def install(self) -> Sequence[Path]:
        return ()

    async def boot(self, nodes: Sequence[Node]) -> None:
        memory_nodes = [in_memory(self.name, node) for node in nodes]
        replicas_class = self._class(Replicas)
        replicas = replicas_class(memory_nodes, self._random)
        self._replicas = replicas
        replicas.followers = self._followers
        machine_class = self._class(MemoryMachine)
        replicas.install(machine_class(self._random))
        for node in nodes:
            await self.start(node)

    async def start(self, node: Node) -> None:
        await node.start(ARGV)

    async def ready(self, node: Node) -> bool:
        """Return whether the node is connected to a leader with a majority."""
        return self._replica(node).group is not None

    async def status(self, node: Node) -> NodeStatus:
        replica = self._replica(node)
        if not replica.node.running:
            raise ClusterError(f"{node.name} does not answer: its server is {await node.state()}")
        return replica.status()

    async def digest(self, node: Node, at: Any) -> NodeDigest:
        """Return the digest of a node's state at its [term, revision]. Only a bug sets `difference`."""
        replica = self._replica(node)
        if replica.group is None:
            raise ClusterError(
                f"{node.name} cannot serve requests, because it is not connected to a leader with a majority"
            )
        digest = replica.machine.digest ^ replica.difference
        return NodeDigest(at=[replica.synced, replica.group.revision], digest=f"{digest:08x}")

    def _replica(self, node: Node) -> MemoryReplica:
        assert self._replicas is not None, "booted before it is used"
        return self._replicas[node.name]

    def _class(self, correct: type) -> Any:
        """Return the class of the chosen bug if it is a subclass of `correct`; otherwise `correct`."""
        return self._bug if issubclass(self._bug, correct) else correct

    def _facet(self, name: str, node: Node, options: Mapping[str, Any]) -> Facet:
        assert self._replicas is not None, "booted before it is used"
        return FACETS[name](self._replicas, self._replica(node))


def in_memory(system: str, node: Node) -> MemoryNode:
    """Return `node`, which must be an object of this process, on the backend `simulated`.

    Raises:
        UsageError: it belongs to another one.
    """
    if not isinstance(node, MemoryNode):
        raise UsageError(
            f"the system {system} runs only on the simulated backend",
            "leave --backend out, or give --backend simulated",
        )
    return node
