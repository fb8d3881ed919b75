"""Optional capabilities of a System. A system has one if it has the methods of its protocol.

What needs a capability does not work with other systems: a checker has nothing to judge, and a fault is refused.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

import msgspec

if TYPE_CHECKING:
    from kingslayer.api.nodes import Node


class NodeStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """The status of a node, as the node itself reports it.

    Attributes:
        role: leader, follower, candidate or learner.
        term: a number that grows with each election. Some systems have another word for it.
        leader: the name of the node that it takes for the leader; None if it knows of none.
        revision: the applied index or revision, if the system has one.
        atomic: whether role, term and leader were true at one moment, and the term never goes back while the server
            lives. Only such a status can prove an anomaly. Otherwise a new role with an old term could look like a
            second leader.
    """

    role: str
    term: int | None = None
    leader: str | None = None
    revision: int | None = None
    atomic: bool = False


@runtime_checkable
class HasStatus(Protocol):
    """The nodes of this system report their role, term and leader."""

    async def status(self, node: Node) -> NodeStatus:
        """Ask a node itself. It must answer within half a second.

        Raises:
            Exception: the node does not answer.
        """


class NodeDigest(msgspec.Struct, frozen=True):
    """A checksum of a node's data.

    Attributes:
        at: the state that was summed up, such as the applied index; any JSON. Nodes with equal states must have equal
            data.
        digest: the checksum.
    """

    at: Any
    digest: str


@runtime_checkable
class HasDigest(Protocol):
    """The nodes of this system can sum up their data, so that replicas can be compared."""

    async def digest(self, node: Node, at: Any) -> NodeDigest:
        """Ask a node itself. It must answer within two seconds.

        Args:
            node: the node to ask.
            at: the state to sum up, from another node's answer, if the system can go back to it. None is the newest.

        Raises:
            Exception: the node does not answer, or has not reached that state.
        """


@runtime_checkable
class HasLogPatterns(Protocol):
    """This system knows which lines its logs must never have, besides panics and the other default alarms.

    Attributes:
        log_patterns: regular expressions by a name for what they find, such as "panic". None of them may match a line
            that a fault, a signal or a full disk explains.
    """

    log_patterns: Mapping[str, str]


@runtime_checkable
class HasMembership(Protocol):
    """The nodes of this system can leave the cluster, and join it again as new members."""

    async def remove(self, node: Node) -> None:
        """Remove a node from the cluster, end its server, delete its data, and return when that is done.

        Raises:
            ClusterError: it was not done in time. Part of it may have been done.
        """

    async def add(self, node: Node) -> None:
        """Make a node a member again, with an empty disk; start it, and return when it serves.

        This does nothing to a member that runs. It also completes a `remove` that failed half-way.

        Raises:
            ClusterError: it was not done in time.
        """

    async def members(self, node: Node) -> frozenset[str]:
        """Return the names of the members, as this node knows them now.

        Raises:
            Exception: the node does not answer.
        """


@runtime_checkable
class HasFiles(Protocol):
    """This system says which of its files are which, so that they can be damaged.

    Attributes:
        files: globs in the node's folder, by kind: "log" for the write-ahead log, "database" for the stored state.
    """

    files: Mapping[str, Sequence[str]]


@runtime_checkable
class CanBeDamaged(HasFiles, HasMembership, Protocol):
    """Both capabilities. The only sound heal for damaged files is to replace the node by a new member."""


@runtime_checkable
class HasUpgrades(Protocol):
    """The nodes of this system can change to the next version, one after the other.

    Attributes:
        next_version: the one after the system's `version`; empty if that is the newest.
        may_go_back: whether upstream supports the old version on data that the new one has written.
        upgraded: the names of the nodes on which `start` must start the next version. Faults change it.
    """

    next_version: str
    may_go_back: bool
    upgraded: set[str]

    async def install_next(self) -> Sequence[Path]:
        """Do what System.install does, for the next version."""

    async def running_version(self, node: Node) -> str:
        """Ask a server for its version.

        Raises:
            OSError: it does not answer.
        """


@runtime_checkable
class HasAdministration(Protocol):
    """This system can do some of the actions compact, defragment, snapshot, move-leader, and alarm with disarm.

    The fault lag asks for fill-log, if there is one: enough no-op entries that the log drops all older ones.
    """

    @property
    def actions(self) -> Mapping[str, Callable[[Any, Node], Awaitable[dict[str, Any]]]]:
        """By name, a function that takes the system and a node, and does the action.

        It returns what the server said to confirm the action, as JSON. After an OSError it is called again.
        """


@runtime_checkable
class DrawsSettings(Protocol):
    """This system draws settings of its servers from the seed. The run shows and stores them."""

    drawn: Mapping[str, Any]


@runtime_checkable
class HasBuilds(Protocol):
    """This system knows the hashes of the user's builds that it runs, by their kind. The run stores them."""

    builds: Mapping[str, str]


@runtime_checkable
class KnowsNodes(Protocol):
    """The clients of this system need all nodes. In a client process, where nothing boots, the harness sets them."""

    nodes: Sequence[Any]


@runtime_checkable
class ProbesFacets(Protocol):
    """A system whose boot tries out its facets. Facets may share their keys, so a probe could show up in another one.

    Attributes:
        probed_facets: the harness sets it to the facets of the run, before the boot. Empty stands for all.
    """

    probed_facets: Collection[str]


@runtime_checkable
class PreparesReplacement(Protocol):
    """This system needs other settings if faults will replace nodes. The harness says so before each boot."""

    replaces_nodes: bool


@runtime_checkable
class HasServices(Protocol):
    """The nodes of this system may share services, such as a database.

    Each service has a machine of that name. `boot` gets these machines after the nodes, and `start` and `ready` are
    called for them, too. They get no clients, and only the faults that are made for services.
    """

    def shared_services(self) -> Mapping[str, Sequence[str]]:
        """Return by name the faults after which a service still has its data: "kill", or none."""


def services_of(system: object) -> Mapping[str, Sequence[str]]:
    """Return the shared services of a system; none if it lacks that capability."""
    return system.shared_services() if isinstance(system, HasServices) else {}


def actions_of(system: object) -> Mapping[str, Callable[[Any, Node], Awaitable[dict[str, Any]]]]:
    """Return the administrative actions of a system; none if it lacks that capability."""
    return system.actions if isinstance(system, HasAdministration) else {}


__all__ = [
    "CanBeDamaged",
    "HasAdministration",
    "HasDigest",
    "HasFiles",
    "HasLogPatterns",
    "HasMembership",
    "HasStatus",
    "HasUpgrades",
    "NodeDigest",
    "NodeStatus",
]
