"""The messages of watches: known bytes, and an error for bytes that are not a message."""

from __future__ import annotations

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.clusters.systems.etcd.wire import protobuf as wire
from kingslayer.clusters.systems.etcd.wire import watch as watch_wire
from kingslayer.clusters.systems.etcd.wire.watch import KeyEvent, WatchReply


def message(*fields: tuple[int, int | bytes]) -> bytes:
    return b"".join(wire.field(number, value) for number, value in fields)


@pytest.mark.parametrize(
    ("encoded", "expected"),
    [
        (watch_wire.create_request(b"a/", None), "0a080a02612f12026130"),
        (watch_wire.create_request(b"a/", 5), "0a0a0a02612f120261301805"),
        (watch_wire.create_request(b"", 1), "0a080a010012010018" + "01"),
        (watch_wire.cancel_request(0), "12020800"),
        (watch_wire.progress_request(), "1a00"),
    ],
)
def test_known_bytes(encoded: bytes, expected: str) -> None:
    """The requests are written out byte by byte. A prefix is a range of keys."""
    assert encoded.hex() == expected


def test_a_reply_with_events() -> None:
    """Writes and deletions have their revisions, also if proto3 leaves out an empty value or type 0."""
    header = message((1, 7), (3, 99))
    put = message((2, message((1, b"a/1"), (2, 3), (3, 9), (4, 1), (5, b"[]"))))
    empty = message((1, 0), (2, message((1, b"a/2"), (3, 10))))
    gone = message((1, 1), (2, message((1, b"a/1"), (3, 11))))
    reply = message((1, header), (2, 4), (11, put), (11, empty), (11, gone))
    events = [KeyEvent(b"a/1", 9, b"[]"), KeyEvent(b"a/2", 10, b""), KeyEvent(b"a/1", 11, None)]
    assert watch_wire.watch_reply(reply) == WatchReply(4, False, False, 0, "", events)


def test_a_reply_about_the_watch_itself() -> None:
    """The reply says that the watch has begun, or why it ended."""
    assert watch_wire.watch_reply(message((3, 1))) == WatchReply(0, True, False, 0, "", [])
    ended = message((2, 1), (4, 1), (5, 300), (6, b"compacted"))
    assert watch_wire.watch_reply(ended) == WatchReply(1, False, True, 300, "compacted", [])


def test_only_a_bare_header_is_a_progress_notification() -> None:
    """The header of any other reply may be ahead of the changes that were sent."""
    header = (1, message((3, 99)))
    assert watch_wire.watch_reply(message(header)).progress == 99
    assert [watch_wire.watch_reply(message(header, (number, 1))).progress for number in (3, 4, 5)] == [0, 0, 0]


@given(st.binary(max_size=200))
def test_any_bytes_are_a_reply_or_a_wire_error(data: bytes) -> None:
    """Bytes from outside raise nothing but WireError."""
    with contextlib.suppress(wire.WireError):
        watch_wire.watch_reply(data)
