"""The messages of etcd's watch service."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from kingslayer.clusters.systems.etcd.wire.kv import after, revision_of
from kingslayer.clusters.systems.etcd.wire.protobuf import field, fields, last_bytes, last_integer, message

WATCH: Final = "/etcdserverpb.Watch/Watch"

_DELETE: Final = 1


class KeyEvent(NamedTuple):
    """One change of a key; `value` is None where it was deleted."""

    key: bytes
    revision: int
    value: bytes | None


class WatchReply(NamedTuple):
    """One message of the server on a stream of watches.

    Attributes:
        watch: number of the watch on this stream.
        created, canceled: whether the watch has begun, or ended.
        compacted: the oldest revision that still exists, if the watch ended because its start was older; else 0.
        reason: why the watch ended, if the server says so.
        events: changes, in the order of their revisions.
        progress: if it is a progress notification, the revision up to which all changes were sent; else 0.
    """

    watch: int
    created: bool
    canceled: bool
    compacted: int
    reason: str
    events: Sequence[KeyEvent]
    progress: int = 0


def create_request(prefix: bytes, start: int | None) -> bytes:
    """Return a WatchRequest that begins to watch all keys with a prefix.

    Args:
        prefix: must not end with 0xff; empty: every key.
        start: the first revision to deliver; None: the next one.
    """
    # Fields 1 and 2 are the first key and the end of the range. To etcd, "\0" in both means all keys.
    keys = field(1, prefix) + field(2, after(prefix)) if prefix else field(1, b"\0") + field(2, b"\0")
    start_field = b"" if start is None else field(3, start)
    return field(1, keys + start_field)


def cancel_request(watch: int) -> bytes:
    """Return a WatchRequest that ends the watch of this number."""
    return field(2, field(1, watch))


def progress_request() -> bytes:
    """Return a WatchRequest that asks up to which revision all changes were sent."""
    return field(3, b"")


def watch_reply(reply: bytes) -> WatchReply:
    """Return what a WatchResponse says."""
    watch = 0
    compacted = 0
    created = False
    canceled = False
    reason = ""
    events = []
    for number, value in fields(reply):
        if number == 11:
            events.append(_event(message(value)))
        elif number == 6:
            reason = message(value).decode(errors="replace")
        elif isinstance(value, int):
            if number == 2:
                watch = value
            elif number == 3:
                created = bool(value)
            elif number == 4:
                canceled = bool(value)
            elif number == 5:
                compacted = value

    # A reply with nothing else in it is a progress notification.
    progress = 0 if events or created or canceled or compacted else revision_of(reply)
    return WatchReply(watch, created, canceled, compacted, reason, events, progress)


def _event(data: bytes) -> KeyEvent:
    """Decode an Event message."""
    key_value = last_bytes(data, 2)
    event_type = last_integer(data, 1)
    value = None if event_type == _DELETE else last_bytes(key_value, 5)
    key = last_bytes(key_value, 1)
    mod_revision = last_integer(key_value, 3)
    return KeyEvent(key, mod_revision, value)
