"""Which members of an etcd answer, and which one leads. This needs no majority."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from kingslayer.api.errors import OpError
from kingslayer.api.facets import Member
from kingslayer.clusters.systems.etcd.connection import Connection
from kingslayer.clusters.systems.etcd.wire import membership as wire

ANSWER_S: Final = 1.5


class EtcdHealth(Connection):
    """Asks one node for the members, and each other member at the URL that it advertises to clients."""

    async def health(self) -> tuple[list[Member], str | None]:
        """Return the members, and the name of the one that this node takes for the leader."""
        status = await self.look(wire.STATUS, b"")
        members = wire.list_reply(await self.look(wire.LIST, wire.list_request(linearizable=False)))
        are_up = await asyncio.gather(*(self._answers(member, wire.status_member(status)) for member in members))

        # etcd prints ids in hex. A member that has just answered was last seen 0 s ago.
        with_health = [
            Member(f"{member.id:x}", member.name or member.peers[0], is_up, 0.0 if is_up else None)
            for member, is_up in zip(members, are_up, strict=True)
        ]
        leader = next((member.name for member in with_health if member.id == f"{wire.status_leader(status):x}"), None)
        return with_health, leader

    async def _answers(self, member: wire.ClusterMember, connected_id: int) -> bool:
        """Return whether a member answers, with its own id, at one of its client URLs."""
        if member.id == connected_id:
            return True
        for url in map(urlsplit, member.clients):
            with suppress(OSError, OpError, ValueError):
                async with asyncio.timeout(ANSWER_S):
                    ip = await asyncio.to_thread(socket.gethostbyname, url.hostname or "")
                    other = Connection(f"{ip}:{url.port}").secured(self._access, url.hostname or "")
                    try:
                        await other.open()
                        if wire.status_member(await other.look(wire.STATUS, b"")) == member.id:
                            return True
                    finally:
                        await other.close()
        return False
