"""The shape of a system: which groups of machines exist, who has peers or data, and which store elects the leader."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from kingslayer.api.leader_lease import LeaderLease
from kingslayer.api.protocols import HasStatus
from kingslayer.api.stores import Store, stores_of
from kingslayer.api.system_info import info_of
from kingslayer.text.work_lines import names_jobs

_MAY_BE_READ: Final = ("postgres", "redis", "")
"""The stores whose requests the relay can read. One that is not built in may be PostgreSQL or Redis, too."""


@dataclass(frozen=True, kw_only=True)
class Topology:
    """The groups of a system. The defaults are those of a service that replicates its own data.

    Attributes:
        stores: the services that the nodes share.
        has_peers: the nodes may know each other.
        is_stateless: the system says that its nodes keep all their state in a store.
        has_plain_replicas: the nodes share a store, and nothing gives them a leader or peers. They may still have data
            of their own: the store may be a cache, or collect traces.
        is_orchestrator: one node is active, and the others wait for its lease in a store.
        lease: that lease, if the description states it.
        may_share_jobs: the lines of work name their jobs, and no stated lease makes one node the leader.
    """

    stores: tuple[Store, ...] = ()
    has_peers: bool = True
    is_stateless: bool = False
    has_plain_replicas: bool = False
    is_orchestrator: bool = False
    lease: LeaderLease | None = None
    may_share_jobs: bool = False

    @property
    def has_readable_store(self) -> bool:
        """Whether a fault may be able to tell one statement to a store from another."""
        return any(store.system in _MAY_BE_READ for store in self.stores)

    @property
    def may_report_conflicts(self) -> bool:
        """Whether a store may be PostgreSQL, the only one whose statements a fault can abort for a conflict."""
        return any(store.system in ("postgres", "") for store in self.stores)

    @property
    def can_aim_at_lease(self) -> bool:
        """Whether a fault can tell the requests about the lease from all others."""
        return self.lease is not None and self.has_readable_store

    @property
    def needs_majority(self) -> bool:
        """Whether a new leader may need the data or the votes of other nodes."""
        return self.has_peers or not self.is_stateless


def topology_of(system: object) -> Topology:
    """Return the topology of a system. Only a description tells whether its nodes have peers, or name their leader."""
    info = info_of(system)
    stores = tuple(stores_of(system).values())
    has_peers = getattr(system, "has_peers", True)
    if not stores:
        return Topology(has_peers=has_peers)
    if info.lease:
        return Topology(
            stores=stores, has_peers=has_peers, is_stateless=info.stateless, is_orchestrator=True, lease=info.lease
        )

    # The description does not say whether its nodes elect a leader through the store, so the rest is a guess.
    refers_to_leader = getattr(system, "refers_to_leader", False)
    reports_leader = isinstance(system, HasStatus) or bool(info.leader_lines)
    are_alike = info.stateless or not (has_peers or refers_to_leader)
    has_plain_replicas = are_alike and not reports_leader
    meet_only_in_store = info.stateless or not has_peers
    return Topology(
        stores=stores,
        has_peers=has_peers,
        is_stateless=info.stateless,
        has_plain_replicas=has_plain_replicas,
        is_orchestrator=meet_only_in_store and (refers_to_leader or not has_plain_replicas),
        may_share_jobs=names_jobs(info.work_lines),
    )
