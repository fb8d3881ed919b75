"""What an error of etcd means for a write: certainly without effect, or unknown.

The table has only errors that, by the source of etcd or grpc, are raised before anything can be applied. After any
other error the write may have happened. These look like refusals but are not in the table:

- "mvcc: database space exceeded": in one of its two sources, etcd applies the write first and reports the error after
  it (quotaApplierV3 in etcdserver/apply.go).
- "request timed out", "server stopped", "leader changed": the proposal may be on its way.
- "no leader": only a check that our clients never ask for raises it early.
- "Socket closed", "Connection reset": the request may have been sent.

A read has no effect, so an error of a read is always definite.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class DefiniteRefusal(NamedTuple):
    """An error that proves that the request was not applied, and never will be.

    Attributes:
        code: the name of the gRPC status code.
        details: how the message begins.
        why: the proof.
    """

    code: str
    details: str
    why: str


DEFINITE: Final = (
    DefiniteRefusal(
        "UNAVAILABLE",
        "failed to connect to all addresses",
        "grpc fails the call when it looks for a connection and there is none; with retries off it looks once, so the "
        "request was never sent",
    ),
    DefiniteRefusal(
        "RESOURCE_EXHAUSTED",
        "etcdserver: too many requests",
        "processInternalRaftRequestOnce returns it before it proposes",
    ),
    DefiniteRefusal(
        "INVALID_ARGUMENT",
        "etcdserver: request is too large",
        "processInternalRaftRequestOnce returns it before it proposes",
    ),
    DefiniteRefusal(
        "INVALID_ARGUMENT",
        "etcdserver: key is not provided",
        "the key-value server checks the request before it handles it",
    ),
    DefiniteRefusal(
        "NOT_FOUND",
        "etcdserver: requested lease not found",
        "etcd looks for the lease when it applies the put, before it writes anything, and it applies each request once",
    ),
    DefiniteRefusal(
        "OUT_OF_RANGE",
        "etcdserver: mvcc: required revision",
        "the member that answers checks a compacted or future revision before it writes anything; if other members "
        "apply the request all the same, they have diverged",
    ),
    DefiniteRefusal(
        "UNAVAILABLE",
        "etcdserver: unhealthy cluster",
        "mayAddMember and mayRemoveMember return it before the change is proposed",
    ),
    DefiniteRefusal(
        "UNKNOWN",
        "etcdserver: re-configuration failed due to not enough started members",
        "mayAddMember and mayRemoveMember return it before the change is proposed",
    ),
    DefiniteRefusal(
        "FAILED_PRECONDITION",
        "etcdserver: Peer URLs already exists",
        "etcd checks this when it applies the change, then drops the change; it applies each change once",
    ),
    DefiniteRefusal(
        "FAILED_PRECONDITION",
        "etcdserver: too many learner members in cluster",
        "etcd checks this when it applies the change, then drops the change; it applies each change once",
    ),
    DefiniteRefusal(
        "NOT_FOUND",
        "etcdserver: member not found",
        "etcd checks this when it applies the change, then drops the change; a removed id is never used again",
    ),
)


def is_definite(code: str, details: str) -> bool:
    """Say whether a write that failed with this error certainly did not happen."""
    return any(code == refusal.code and details.startswith(refusal.details) for refusal in DEFINITE)
