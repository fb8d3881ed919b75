"""What kingslayer's own adapters offer to changes of members and to an operator's steps. It is not public."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

from kingslayer.api.errors import ClusterError
from kingslayer.api.nodes import Node


class RemovalRefused(ClusterError):
    """For some seconds, each request to remove a member has failed. One of them may still take effect."""


@runtime_checkable
class CanDismiss(Protocol):
    """This system can remove a member without touching its node, and lets several members be away at once."""

    async def dismiss_member(self, node: Node) -> None:
        """Remove a node from the members, and return when the cluster has confirmed that.

        The call may be cancelled and repeated. After the caller has ended the server, `add` erases its data.

        Raises:
            ClusterError: the removal was not confirmed in time.
        """


@runtime_checkable
class CanBeOperated(Protocol):
    """This system knows of spare machines, and can start single nodes with other options."""

    def follow(self, nodes: Sequence[Node], members: Collection[str]) -> None:
        """Learn of all machines for nodes, and of which are members or may be. Without a call, all booted ones are.

        Raises:
            UsageError: the system can have no spares.
        """

    async def reconfigure(self, node: Node, options: Mapping[str, Any]) -> None:
        """Prepare a node's next start. The options, among which `version` may be, hold until they are changed again.

        Raises:
            UsageError: an option is wrong, or the node cannot start in this way.
        """
