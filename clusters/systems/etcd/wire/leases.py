"""The messages of etcd's lease service."""

from __future__ import annotations

from typing import Final

from kingslayer.clusters.systems.etcd.wire.protobuf import WireError, field, last_integer

GRANT: Final = "/etcdserverpb.Lease/LeaseGrant"
REVOKE: Final = "/etcdserverpb.Lease/LeaseRevoke"
KEEP_ALIVE: Final = "/etcdserverpb.Lease/LeaseKeepAlive"


def grant_request(ttl_s: int) -> bytes:
    """Return a LeaseGrantRequest for a time to live in seconds."""
    return field(1, ttl_s)


def lease_request(lease: int) -> bytes:
    """Return a LeaseKeepAliveRequest or a LeaseRevokeRequest: both have only the lease's id."""
    return field(1, lease)


def lease_reply(reply: bytes) -> tuple[int, int]:
    """Return the id and the TTL in seconds from a LeaseGrantResponse or a LeaseKeepAliveResponse.

    TTL 0 means that the lease has ended.

    Raises:
        WireError: there is no id.
    """
    lease = last_integer(reply, 2)
    if not lease:
        raise WireError("etcd's reply to a lease request has no lease id")
    return lease, last_integer(reply, 3)
