"""Facet "membership" on etcd: its cluster service, which changes one member at a time."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import urlsplit

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Member
from kingslayer.clusters.systems.etcd.connection import Connection
from kingslayer.clusters.systems.etcd.member_changes import PEER_PORT
from kingslayer.clusters.systems.etcd.wire import kv
from kingslayer.clusters.systems.etcd.wire import membership as wire
from kingslayer.clusters.systems.shared.http import get

LIST_LINEARIZABLE: Final = (3, 5)
"""Since this version, etcd can return a list of members that a majority has confirmed."""

METRICS_TIMEOUT_S: Final = 1.0
_ITSELF: Final = re.compile(r'^etcd_server_id\{server_id="(\w+)"\} 1', re.MULTILINE)
_PEER: Final = re.compile(r'^etcd_network_active_peers\{Local="\w+",Remote="(\w+)"\} (\d+)', re.MULTILINE)
_PENDING: Final = re.compile(r"^etcd_server_proposals_pending (\S+)", re.MULTILINE)


class EtcdMembership(Connection):
    """The members as one node knows them.

    etcd refuses a change until all voting members have been connected to each other for five seconds, and allows one
    learner at a time.
    """

    _lists_linearizably = True

    async def open(self) -> None:
        """Connect, and ask for the version."""
        await super().open()
        version = wire.status_version(await self.look(wire.STATUS, b""))
        self._lists_linearizably = version >= LIST_LINEARIZABLE

    async def members(self) -> list[Member]:
        """Return the members."""
        return [Member(_id(member), _name(member)) for member in await self._members()]

    async def health(self) -> list[Member]:
        """Return the node's own list, with what its metrics say: the peers it is connected to, and its own load.

        The load is the number of raft proposals that it has not finished.
        """
        members = wire.list_reply(await self.look(wire.LIST, wire.list_request(linearizable=False)))
        host, _, port = self._address.rpartition(":")
        try:
            metrics = (await get(host, int(port), "/metrics", timeout_s=METRICS_TIMEOUT_S)).decode()
        except OSError as error:
            raise Definite(f"{self._address}: cannot read etcd's metrics: {error}") from None

        healthy = {peer: active != "0" for peer, active in _PEER.findall(metrics)}
        own_id_match = _ITSELF.search(metrics)
        pending_match = _PENDING.search(metrics)
        load_by_id = {own_id_match[1]: float(pending_match[1])} if own_id_match and pending_match else {}
        healthy |= dict.fromkeys(load_by_id, True)  # the node that has answered
        return [
            Member(_id(member), _name(member), healthy=healthy.get(_id(member)), load=load_by_id.get(_id(member)))
            for member in members
        ]

    async def leader(self) -> str | None:
        """Return the leader that this node knows of."""
        leader = wire.status_leader(await self.look(wire.STATUS, b""))
        return next((_name(member) for member in await self._members() if member.id == leader), None)

    async def join(self, name: str, address: str, voting: bool = True) -> Member:
        """Add a member, or a learner. etcd gives it an id that no member ever had."""
        request = wire.add_request(f"http://{address}:{PEER_PORT}", voting=voting)
        added = wire.add_reply(await self.effect(wire.ADD, request))
        return Member(_id(added), _name(added))

    async def leave(self, name: str) -> str:
        """Look up the member's id, and remove that member."""
        member = await self._find(name)
        await self.effect(wire.REMOVE, wire.remove_request(member.id))
        return _id(member)

    async def _find(self, name: str) -> wire.ClusterMember:
        found = next((member for member in await self._members() if _name(member) == name), None)
        if found is None:
            raise Definite(f"{name} is not a member of the cluster")
        return found

    async def _members(self) -> list[wire.ClusterMember]:
        """Return the members, linearizably.

        etcd 3.4 answers from what the node has applied. A linearizable read before that makes sure that the node has
        applied everything that was committed until then.
        """
        if not self._lists_linearizably:
            await self.look(kv.RANGE, kv.range_request(b"members"))
        return wire.list_reply(await self.look(wire.LIST, wire.list_request()))


def _id(member: wire.ClusterMember) -> str:
    """Return the id as etcd's logs write it."""
    return f"{member.id:x}"


def _name(member: wire.ClusterMember) -> str:
    """Return the name; the address where the member has not started yet."""
    return member.name or urlsplit(member.peers[0]).hostname or ""
