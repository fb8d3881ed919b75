"""The messages of etcd's cluster service, and the status that its maintenance service returns."""

from __future__ import annotations

from typing import Final, NamedTuple

from kingslayer.clusters.systems.etcd.wire.protobuf import field, fields, last_bytes, last_integer, message

LIST: Final = "/etcdserverpb.Cluster/MemberList"
ADD: Final = "/etcdserverpb.Cluster/MemberAdd"
REMOVE: Final = "/etcdserverpb.Cluster/MemberRemove"
STATUS: Final = "/etcdserverpb.Maintenance/Status"


class ClusterMember(NamedTuple):
    """A member. Its name is empty until it has started; `peers` are the URLs at which the others reach it."""

    id: int
    name: str
    peers: tuple[str, ...]
    clients: tuple[str, ...] = ()


def list_request(*, linearizable: bool = True) -> bytes:
    """Return a MemberListRequest. etcd 3.4 ignores `linearizable`: each node answers from its own state."""
    return field(1, 1) if linearizable else b""


def add_request(peer: str, *, voting: bool = True) -> bytes:
    """Return a MemberAddRequest of a voting member, or of a learner."""
    is_learner_field = b"" if voting else field(2, 1)
    return field(1, peer.encode()) + is_learner_field


def remove_request(member: int) -> bytes:
    """Return a MemberRemoveRequest."""
    return field(1, member)


def list_reply(reply: bytes) -> list[ClusterMember]:
    """Return the members in a MemberListResponse."""
    return [_member(message(value)) for number, value in fields(reply) if number == 2]


def add_reply(reply: bytes) -> ClusterMember:
    """Return the new member in a MemberAddResponse."""
    return next(_member(message(value)) for number, value in fields(reply) if number == 2)


def status_version(reply: bytes) -> tuple[int, ...]:
    """Return the member's version in a StatusResponse, such as (3, 5, 30)."""
    text = next((message(value) for number, value in fields(reply) if number == 2), b"0")
    return tuple(int(part) for part in text.partition(b"-")[0].split(b"."))


def status_leader(reply: bytes) -> int:
    """Return the leader's id in a StatusResponse; 0 if the member knows of no leader."""
    return last_integer(reply, 4)


def status_member(reply: bytes) -> int:
    """Return the id of the member that sent a StatusResponse."""
    header = last_bytes(reply, 1)
    return last_integer(header, 2)


def _member(data: bytes) -> ClusterMember:
    member = 0
    name = ""
    peers = []
    clients = []
    for number, value in fields(data):
        if number == 1 and isinstance(value, int):
            member = value
        elif number == 2:
            name = message(value).decode()
        elif number == 3:
            peers.append(message(value).decode())
        elif number == 4:
            clients.append(message(value).decode())
    return ClusterMember(member, name, tuple(peers), tuple(clients))
