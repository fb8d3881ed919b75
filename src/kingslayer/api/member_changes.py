"""What kingslayer's own adapters offer the fault `membership` beyond HasMembership. It is not public."""

from __future__ import annotations

from typing import Protocol, runtime_checkable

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
