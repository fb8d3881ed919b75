"""The messages of etcd's key-value service: single keys and transactions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from kingslayer.clusters.systems.etcd.wire.protobuf import field, fields, last_bytes, last_integer, message

RANGE: Final = "/etcdserverpb.KV/Range"
PUT: Final = "/etcdserverpb.KV/Put"
DELETE: Final = "/etcdserverpb.KV/DeleteRange"
TXN: Final = "/etcdserverpb.KV/Txn"
COMPACT: Final = "/etcdserverpb.KV/Compact"

_CREATE_REVISION: Final = 1
_MOD_REVISION: Final = 2
_VALUE: Final = 3

_KEYS: Final = {1: 2, 3: 3}
"""By the kind of a response in a transaction, a range or a deletion, the number of its field with the keys."""


class StoredKey(NamedTuple):
    """One key as etcd stores it; `lease` is 0 where it is attached to none."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    lease: int


class TxnReply(NamedTuple):
    """The result of a transaction.

    Attributes:
        succeeded: whether all comparisons held.
        revision: the store's revision after the transaction.
        seen: the keys that each read in the transaction found, and that each `delete_range` removed, in this order.
    """

    succeeded: bool
    revision: int
    seen: Sequence[Sequence[StoredKey]]


# --- requests ----------------------------------------------------------------------------------------------------


def range_request(key: bytes, *, serializable: bool = False, revision: int = 0) -> bytes:
    """Return a RangeRequest of one key.

    Args:
        key: to read.
        serializable: the node answers from its own state, instead of linearizably.
        revision: read the key as it was then; 0: as it is now.
    """
    revision_field = field(4, revision) if revision else b""
    serializable_field = field(7, 1) if serializable else b""
    return field(1, key) + revision_field + serializable_field


def prefix_request(prefix: bytes) -> bytes:
    """Return a RangeRequest of all keys with a prefix, which must not end with 0xff."""
    return field(1, prefix) + field(2, after(prefix))


def first_request(prefix: bytes) -> bytes:
    """Return a RangeRequest of the key that was created first among those with a prefix."""
    ascending = 1
    by_create_revision = 2
    limit = 1
    return prefix_request(prefix) + field(3, limit) + field(5, ascending) + field(6, by_create_revision)


def put_request(key: bytes, value: bytes, lease: int = 0) -> bytes:
    """Return a PutRequest, which attaches the key to the lease if there is one."""
    return field(1, key) + field(2, value) + (field(3, lease) if lease else b"")


def delete_request(key: bytes) -> bytes:
    """Return a DeleteRangeRequest of one key."""
    return field(1, key)


def compact_request(revision: int) -> bytes:
    """Return a CompactionRequest, which drops what is older than the revision."""
    return field(1, revision)


def txn_request(compares: Sequence[bytes], then: Sequence[bytes], otherwise: Sequence[bytes] = ()) -> bytes:
    """Return a TxnRequest, which takes effect in one step.

    Args:
        compares: comparisons, made by `absent`, `created_at`, `unchanged` or `equals`; an empty list always holds.
        then: what to do if all comparisons hold, made by `put`, `delete` or `get`.
        otherwise: what to do if one does not hold.
    """
    parts = [*(field(1, compare) for compare in compares), *(field(2, request) for request in then)]
    return b"".join([*parts, *(field(3, request) for request in otherwise)])


def after(prefix: bytes) -> bytes:
    """Return the first key after all keys with this prefix, which must not end with 0xff."""
    return prefix[:-1] + bytes((prefix[-1] + 1,))


# --- the parts of a transaction ----------------------------------------------------------------------------------


def absent(key: bytes) -> bytes:
    """Compare: the key does not exist. Such a key has create revision 0."""
    return created_at(key, 0)


def created_at(key: bytes, revision: int) -> bytes:
    """Compare: the key exists since this revision."""
    # proto3 normally omits zeros. The revision is written even if it is 0, because it selects the member of a oneof.
    return field(2, _CREATE_REVISION) + field(3, key) + field(5, revision)


def unchanged(key: bytes, revision: int) -> bytes:
    """Compare: the key was last written at this revision."""
    return field(2, _MOD_REVISION) + field(3, key) + field(6, revision)


def equals(key: bytes, value: bytes) -> bytes:
    """Compare: the key exists and has this value."""
    return field(2, _VALUE) + field(3, key) + field(7, value)


def get(key: bytes) -> bytes:
    """Operation: read the key."""
    return field(1, range_request(key))


def get_prefix(prefix: bytes) -> bytes:
    """Operation: read all keys with this prefix."""
    return field(1, prefix_request(prefix))


def put(key: bytes, value: bytes, lease: int = 0) -> bytes:
    """Operation: set the key."""
    return field(2, put_request(key, value, lease))


def delete(key: bytes) -> bytes:
    """Operation: remove the key."""
    return field(3, delete_request(key))


def get_range(first: bytes, end: bytes, limit: int = 0, revision: int = 0) -> bytes:
    """Operation: read the keys from `first` on and before `end`: all or the first `limit`, now or at a revision."""
    revision_field = field(4, revision) if revision else b""
    limit_field = field(3, limit) if limit else b""
    return field(1, field(1, first) + field(2, end) + limit_field + revision_field)


def delete_range(first: bytes, end: bytes) -> bytes:
    """Operation: remove all keys from `first` on and before `end`, and return them."""
    return_previous_keys = field(3, 1)
    return field(3, field(1, first) + field(2, end) + return_previous_keys)


# --- replies -----------------------------------------------------------------------------------------------------


def found(reply: bytes, at: int = 2) -> list[StoredKey]:
    """Return the keys in a RangeResponse. A LeaderResponse of the election service has the same form.

    Args:
        reply: the message.
        at: the number of the field with the keys; 3 in a DeleteRangeResponse.
    """
    return [key_value(message(value)) for number, value in fields(reply) if number == at]


def first(reply: bytes) -> StoredKey | None:
    """Return the first key in a RangeResponse; None if there is none."""
    return next(iter(found(reply)), None)


def key_value(data: bytes) -> StoredKey:
    """Decode a KeyValue message."""
    values = dict(fields(data))
    key = message(values.get(1, b""))
    value = message(values.get(5, b""))
    # These are the fields 2, 3 and 6. A missing field means 0.
    create_revision, mod_revision, lease = (
        integer if isinstance(integer := values.get(number, 0), int) else 0 for number in (2, 3, 6)
    )
    return StoredKey(key, value, create_revision, mod_revision, lease)


def txn_reply(reply: bytes) -> TxnReply:
    """Return the result in a TxnResponse."""
    succeeded = False
    revision = 0
    seen = []
    for number, value in fields(reply):
        if number == 1:  # the header
            revision = last_integer(message(value), 3)
        elif number == 2:
            succeeded = bool(value)
        elif number == 3:  # the response to one operation
            seen += [
                found(message(response), _KEYS[kind]) for kind, response in fields(message(value)) if kind in _KEYS
            ]
    return TxnReply(succeeded, revision, seen)


def revision_of(reply: bytes) -> int:
    """Return the revision in the header of any reply: that of the write, or the newest one that a read saw."""
    header = last_bytes(reply, 1)
    return last_integer(header, 3)


def deleted(reply: bytes) -> int:
    """Return how many keys a DeleteRangeResponse reports as deleted."""
    return last_integer(reply, 2)
