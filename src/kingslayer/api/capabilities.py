"""Optional capabilities of a System. A system has one if it has the methods of its protocol.

If a system lacks a capability, the checkers that need it have nothing to judge, and the faults that need it are
refused.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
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
        leader: the name of the leader according to this node; None if it knows of none.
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


def leader_in(answers: Iterable[object]) -> str | None:
    """Return the leader that most statuses name in the newest term; None if no status names one.

    A node that is cut off may still name the leader of an old term. Answers that are errors are ignored.
    """
    with_leader = [status for status in answers if isinstance(status, NodeStatus) and status.leader]
    if not with_leader:
        return None
    newest_term = max(status.term or 0 for status in with_leader)
    votes = Counter(status.leader for status in with_leader if (status.term or 0) == newest_term)
    [(leader, _)] = votes.most_common(1)
    return leader


@runtime_checkable
class HasStatus(Protocol):
    """The nodes of this system report their role, term and leader."""

    async def status(self, node: Node) -> NodeStatus:
        """Return the status that this node reports. It must answer within half a second.

        Raises:
            Exception: the node does not answer.
        """


class NodeDigest(msgspec.Struct, frozen=True):
    """A checksum of a node's data.

    Attributes:
        at: the state that the checksum covers, such as an applied index; any JSON. Nodes at the same state must have
            the same data.
        digest: the checksum.
    """

    at: Any
    digest: str


@runtime_checkable
class HasDigest(Protocol):
    """The nodes of this system can return a checksum of their data, so that replicas can be compared."""

    async def digest(self, node: Node, at: Any) -> NodeDigest:
        """Return the checksum of this node's data. It must answer within two seconds.

        Args:
            node: the node to ask.
            at: the state to compute it for, taken from another node's answer, if the system can go back to that state.
                None means the latest.

        Raises:
            Exception: the node does not answer, or has not reached that state.
        """


@runtime_checkable
class HasLogPatterns(Protocol):
    """This system defines its own alarms, in addition to panics and the other default ones.

    Attributes:
        log_patterns: regular expressions, each under the name of what it finds, such as "panic". They must not match a
            line that a fault, a signal or a full disk explains.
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
    """This system names its data files, so that faults can damage them.

    Attributes:
        files: globs in the node's folder, by kind: "log" for the write-ahead log, "database" for the stored state.
    """

    files: Mapping[str, Sequence[str]]


@runtime_checkable
class CanBeDamaged(HasFiles, HasMembership, Protocol):
    """Both HasFiles and HasMembership: the only sound way to heal damaged files is to replace the node."""


@runtime_checkable
class HasUpgrades(Protocol):
    """This system supports rolling upgrades to its next version.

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
    """This system has admin actions: any of compact, defragment, snapshot, move-leader, and alarm with disarm.

    The fault `lag` also uses the action fill-log, if it exists. That action appends no-op entries until the log drops
    all older ones.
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
    """This system tests its facets at boot. Facets may share keys, so one facet's test data could appear in another.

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
