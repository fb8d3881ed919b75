"""The stores of a system: the groups of machines that its nodes share, such as a database or a cluster of etcd."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, runtime_checkable

from kingslayer.api.capabilities import services_of


@dataclass(frozen=True, kw_only=True)
class Store:
    """One shared service.

    Attributes:
        members: the machines of its servers, such as db1, db2 and db3. A single server's machine has the store's name.
        front: the machine that forwards the store's one address to its primary; empty if nodes talk to the members.
        survives: ("kill",) if it keeps its data when all members are killed.
        tolerates: the faults of any one member, such as "kill", under which it serves and keeps its own promises.
        system, version: the built-in system that it runs, if any.
    """

    name: str
    members: tuple[str, ...]
    front: str = ""
    survives: tuple[str, ...] = ()
    tolerates: tuple[str, ...] = ()
    system: str = ""
    version: str = ""

    @property
    def machines(self) -> tuple[str, ...]:
        """All its machines. The front comes first."""
        return (self.front, *self.members) if self.front else self.members


@runtime_checkable
class HasStores(Protocol):
    """The shared services of this system may be clusters. `shared_services` lists each of their machines."""

    def stores(self) -> Sequence[Store]:
        """Return the stores. This downloads nothing."""

    async def store_leader(self, store: str) -> str | None:
        """Return the member that leads a store; None if that is unknown."""

    async def fail_over(self, store: str, lost: Collection[str]) -> dict[str, Any]:
        """Do what a store's operator does when these members are dead, paused or cut off, and return the evidence.

        A store that elects its own leader needs nothing.
        """

    async def rejoin(self, store: str, *, keeps_silent: bool) -> None:
        """Do what a store's operator does when lost members return. The caller then starts those that are still dead.

        Args:
            keeps_silent: connections that a failover has silenced stay silent. Otherwise they are reset now.
        """


def stores_of(system: object) -> dict[str, Store]:
    """Return a system's stores by name. Without the capability, each shared service is a single server."""
    if isinstance(system, HasStores):
        return {store.name: store for store in system.stores()}
    services = services_of(system).items()
    return {name: Store(name=name, members=(name,), survives=tuple(survives)) for name, survives in services}
