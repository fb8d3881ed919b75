"""Protobuf's wire format: round trips, known bytes, and an error for bytes that are not a message."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.clusters.systems.etcd.wire import protobuf as wire

VALUES = st.one_of(st.integers(0, 2**64 - 1), st.binary(max_size=300))
FIELDS = st.lists(st.tuples(st.integers(1, 2**29 - 1), VALUES), max_size=8)


def message(fields: list[tuple[int, int | bytes]]) -> bytes:
    return b"".join(wire.field(number, value) for number, value in fields)


@given(FIELDS)
def test_fields_come_back_as_they_were_written(fields: list[tuple[int, int | bytes]]) -> None:
    """Whatever fields a message is made of, reading it yields them in order."""
    assert list(wire.fields(message(fields))) == fields


@given(FIELDS.filter(bool), st.data())
def test_a_message_cut_off_is_an_error_or_a_shorter_message(
    fields: list[tuple[int, int | bytes]], data: st.DataObject
) -> None:
    """A prefix of a message yields a prefix of its fields, or WireError; never a field that was not there."""
    whole = message(fields)
    cut = whole[: data.draw(st.integers(0, len(whole) - 1))]
    try:
        read = list(wire.fields(cut))
    except wire.WireError:
        return
    assert read == fields[: len(read)]


@pytest.mark.parametrize(
    ("encoded", "expected"),
    [
        (wire.varint(0), "00"),
        (wire.varint(150), "9601"),
        (wire.varint(2**64 - 1), "ffffffffffffffffff01"),
        (wire.field(1, 150), "089601"),
        (wire.field(2, b"testing"), "120774657374696e67"),
    ],
)
def test_known_bytes(encoded: bytes, expected: str) -> None:
    """The encoding is protobuf's: these are the examples of its documentation."""
    assert encoded.hex() == expected


@pytest.mark.parametrize("value", [-1, 2**64])
def test_a_varint_holds_64_bits(value: int) -> None:
    """What does not fit is refused, not cut."""
    with pytest.raises(wire.WireError):
        wire.varint(value)


@pytest.mark.parametrize("data", ["ff" * 11, "ffffffffffffffffff7f", "00", "0b", "0a05aa", "08"])
def test_malformed_messages_are_refused(data: str) -> None:
    """Varints without end or over 64 bits, field 0, groups, and fields that are cut off are WireErrors."""
    with pytest.raises(wire.WireError):
        list(wire.fields(bytes.fromhex(data)))


def test_fields_of_fixed_width_are_read() -> None:
    """A later etcd may send fields of other kinds; they do not disturb the fields after them."""
    data = wire.varint(9 << 3 | 1) + b"12345678" + wire.varint(10 << 3 | 5) + b"1234" + wire.field(2, 7)
    assert list(wire.fields(data)) == [(9, b"12345678"), (10, b"1234"), (2, 7)]


def test_what_is_left_out_is_empty() -> None:
    """proto3 leaves out zeros and empty bytes; of a field that stands twice, the last value counts."""
    data = wire.field(1, 5) + wire.field(2, b"a") + wire.field(1, 6) + wire.field(2, b"b")
    assert (wire.last_integer(data, 1), wire.last_bytes(data, 2)) == (6, b"b")
    assert (wire.last_integer(data, 3), wire.last_bytes(data, 4)) == (0, b"")
