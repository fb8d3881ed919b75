"""The messages of etcd's election service. A LeaderResponse is read by `kv.first`."""

from __future__ import annotations

from typing import Final, NamedTuple

from kingslayer.clusters.systems.etcd.wire.protobuf import field, last_bytes, last_integer

CAMPAIGN: Final = "/v3electionpb.Election/Campaign"
RESIGN: Final = "/v3electionpb.Election/Resign"
LEADER: Final = "/v3electionpb.Election/Leader"
OBSERVE: Final = "/v3electionpb.Election/Observe"


class LeaderKey(NamedTuple):
    """What the service identifies a leadership by: its own message, and the revision that the message contains."""

    message: bytes
    revision: int


def campaign_request(name: bytes, lease: int, candidate: bytes) -> bytes:
    """Return a CampaignRequest, which waits in a queue until the candidate is first."""
    return field(1, name) + field(2, lease) + field(3, candidate)


def resign_request(leader: bytes) -> bytes:
    """Return a ResignRequest of a leader's key."""
    return field(1, leader)


def leader_request(name: bytes) -> bytes:
    """Return a LeaderRequest, for one answer or for a stream of them."""
    return field(1, name)


def campaign_reply(reply: bytes) -> LeaderKey:
    """Return the leader's key from a CampaignResponse."""
    key = last_bytes(reply, 2)
    revision = last_integer(key, 3)
    return LeaderKey(key, revision)
