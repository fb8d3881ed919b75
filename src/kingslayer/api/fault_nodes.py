"""A node, as the steps of an own fault see it."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

from kingslayer.api.errors import Definite, UsageError
from kingslayer.api.protocols import Cluster
from kingslayer.text.short_forms import cut

OUTPUT_CHARS_MAX: Final = 300
Command = str | Sequence[str]
"""A line for `sh`, or a program with its arguments."""


class AsyncFaultNode:
    """The node that an async step of an own fault gets.

    Attributes:
        name, ip, folder: as those of a Node.
    """

    def __init__(self, cluster: Cluster, name: str, timeout_s: float) -> None:
        self.cluster = cluster
        self.name = name
        self._node = {**cluster.nodes, **cluster.services}[name]
        self.ip = self._node.ip
        self.folder = self._node.folder
        self._timeout_s = timeout_s

    @property
    def others(self) -> list[AsyncFaultNode]:
        """The other nodes of the cluster."""
        members = self.cluster.roster.members
        return [AsyncFaultNode(self.cluster, name, self._timeout_s) for name in members if name != self.name]

    async def leader(self) -> AsyncFaultNode:
        """Return the node that leads. If there is none, raise Definite, after which the step is tried again."""
        name = await self.cluster.leader()
        if name is None:
            raise Definite("no node is known to lead")
        return AsyncFaultNode(self.cluster, name, self._timeout_s)

    async def run(self, command: Command) -> str:
        """Run a command in the node's folder, and return its output. Raise OSError unless it exits with 0."""
        code, output = await self._run(command)
        if code:
            said = output.strip()[-OUTPUT_CHARS_MAX:] or "it printed nothing"
            raise OSError(f"`{cut(str(command), OUTPUT_CHARS_MAX)}` failed with exit code {code}: {said}")
        return output

    async def succeeds(self, command: Command) -> bool:
        """Run a command in the node's folder, and return whether it exits with 0."""
        code, _ = await self._run(command)
        return code == 0

    async def _run(self, command: Command) -> tuple[int, str]:
        if self.cluster.is_simulated:
            raise UsageError("a simulated node runs no commands", "use a real backend, or change files in node.folder")
        argv = ["sh", "-c", command] if isinstance(command, str) else command
        return await self._node.run(argv, timeout_s=self._timeout_s)


class FaultNode:
    """The node that a plain step of an own fault gets. It has what an AsyncFaultNode has, and its methods block."""

    def __init__(self, node: AsyncFaultNode, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self.name = node.name
        self.ip = node.ip
        self.folder = node.folder
        self._node = node
        self._wait = wait

    @property
    def others(self) -> list[FaultNode]:
        """The other nodes of the cluster."""
        return [FaultNode(other, self._wait) for other in self._node.others]

    def leader(self) -> FaultNode:
        """Return the node that leads. If there is none, raise Definite, after which the step is tried again."""
        return FaultNode(self._wait(self._node.leader()), self._wait)

    def run(self, command: Command) -> str:
        """Run a command in the node's folder, and return its output. Raise OSError unless it exits with 0."""
        return str(self._wait(self._node.run(command)))

    def succeeds(self, command: Command) -> bool:
        """Run a command in the node's folder, and return whether it exits with 0."""
        return bool(self._wait(self._node.succeeds(command)))
