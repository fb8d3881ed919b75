"""The backend inside the guest."""

from __future__ import annotations

import re
import signal
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.api.nodes import ServerEnd
from kingslayer.api.protocols import Node
from kingslayer.clusters.agent.processes import tool
from kingslayer.clusters.backends.agent_connection import AgentConnection
from kingslayer.clusters.backends.netns import NetnsBackend
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.harness.sandboxes.exact.agents import ForkedAgent
from kingslayer.harness.sandboxes.exact.machine import GuestTraits

BY_SIGNAL: Final = 128
_NO_INSTRUCTION: Final = re.compile(r"SIGILL|[Ii]llegal instruction|microarchitecture support")
"""What Go, Java and shells print in place of dying of the signal."""
_NO_LIBRARY: Final = re.compile(r"([\w.+-]+): cannot open shared object file")


def vet_end(end: ServerEnd) -> None:
    """Raise ClusterError if a server may have ended for lack of something that the host has and the guest has not."""
    if end.code in (-signal.SIGILL, BY_SIGNAL + signal.SIGILL) or _NO_INSTRUCTION.search(end.output):
        what = "the server used an instruction that the emulated CPU lacks (SIGILL), probably one of AVX"
        raise ClusterError(what, "build it for x86-64-v2, or leave out --exact")
    if missing := _NO_LIBRARY.search(end.output):
        what = f"the server loads the library {missing[1]}, which the emulated machine lacks"
        raise ClusterError(what, "list its path under `files` in [server], or leave out --exact")


class GuestBackend(NetnsBackend):
    """Network namespaces with the threads and the links of a machine. It lacks nothing, whatever the host lacks.

    Args:
        nodes: how many agents it starts at once; none on the host, which only plans with it.
    """

    def __init__(self, machine: GuestTraits, nodes: int = 0) -> None:
        super().__init__("exact")
        self.lacks = {}
        self._machine = machine
        self._forked = [ForkedAgent() for _ in range(nodes)]

    async def start_agent(self, name: str) -> AgentConnection:
        program = self._forked.pop(0)
        await program.connect()
        return AgentConnection(name, program)

    def describe(self) -> str:
        return f"netns in an exact guest: {self._machine}"

    async def up(self, names: Sequence[str], paths: Sequence[Path], parts: Collection[str] = ()) -> list[Node]:
        nodes = await super().up(names, paths, parts)
        for node in nodes:
            assert isinstance(node, RemoteNode)
            node.environment = self._machine.environment()
            node.vet_end = vet_end
        if self._machine.link_us:
            delay = f"root netem delay {self._machine.link_us}us limit 100000"
            tool(["tc", "-batch", "-"], "".join(f"qdisc add dev {self.port_of(node.ip)} {delay}\n" for node in nodes))
        return nodes
