"""A built-in system as the store of something else: of a description's nodes, of a library, or of a recipe."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pkgutil import resolve_name
from typing import Any, Final, cast

from kingslayer.api.capabilities import leader_in
from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Node
from kingslayer.api.protocols import HasStatus, System
from kingslayer.clusters.systems import SYSTEMS
from kingslayer.clusters.systems.described.tables import require_known
from kingslayer.clusters.systems.shared.server import ServerSystem

RECOVER_S: Final = 90.0
ANSWER_S: Final = 2.0
"""A member that takes longer to say whether it serves does not."""


def store_class(wanted: str) -> type[ServerSystem]:
    """Return the class of a system such as "etcd" or "etcd:3.5.30". Raise UsageError if it cannot be a store."""
    name = wanted.partition(":")[0]
    if name in SYSTEMS and issubclass(system_class := resolve_name(SYSTEMS[name]), ServerSystem):
        return cast("type[ServerSystem]", system_class)

    known = (other for other, path in SYSTEMS.items() if issubclass(resolve_name(path), ServerSystem))
    raise UsageError(
        f"the server's `system` is {name!r}, which is not a built-in system that can be used here: choose "
        f"from {', '.join(known)}"
    )


class StoreCluster:
    """The servers of a built-in system, on machines that the caller provides. Creating it downloads nothing.

    Args:
        wanted: such as "etcd" or "etcd:3.5.30".
        size: the number of members.
        seed: from which `settings=random` draws.

    Raises:
        UsageError: there is no such system, version or option, or the system needs more members.
    """

    def __init__(self, wanted: str, size: int, options: Mapping[str, Any], seed: int | None = None) -> None:
        system_class = store_class(wanted)
        name, _, version = wanted.partition(":")
        info = system_class.info
        for option in options:
            require_known(option, info.options, f"{name} has no option {option!r}")
        if size < info.nodes_min:
            raise UsageError(f"{name} needs at least {info.nodes_min} nodes, but the server has nodes={size}")

        self.system = system_class(version, {"seed": seed, **options})
        self.nodes: Mapping[str, Node] = {}

    def obtain(self) -> ServerSystem:
        """Settle on a version that this host can get, and return the system. Raise ClusterError if there is none."""
        self.system = self.system.obtainable()
        return self.system

    async def boot(self, nodes: Sequence[Node]) -> None:
        """Start the members on empty machines, and wait until they serve. Raise ClusterError if they do not."""
        self.nodes = {node.name: node for node in nodes}
        await cast(System, self.system).boot(nodes)  # only the subclasses of ServerSystem define `boot`

    async def leader(self) -> str | None:
        """Return the member that leads; None if none does, or the system does not tell."""
        if not isinstance(system := self.system, HasStatus):
            return None
        return leader_in(await asyncio.gather(*map(system.status, self.nodes.values()), return_exceptions=True))

    async def serves(self) -> bool:
        """Return whether all members serve now."""
        asked = (asyncio.wait_for(self.system.ready(node), ANSWER_S) for node in self.nodes.values())
        return all(answer is True for answer in await asyncio.gather(*asked, return_exceptions=True))

    async def recovered(self) -> None:
        """Wait until all members serve. Until then, their users cannot be blamed for a lock that nobody gets.

        Raises:
            ClusterError: one does not.
        """
        await self.system.wait(self.nodes.values(), self.system.ready, "serve again after the fault", RECOVER_S)
