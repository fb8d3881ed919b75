"""Protobuf's wire format, as far as etcd's API needs it: pure functions over bytes.

The few messages that are used here do not need generated code or the protobuf package. A request is a concatenation of
fields; a reply is read field by field. The field numbers in this package are those of etcd's rpc.proto. They are the
same in etcd 3.4 and 3.5.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

_VARINT: Final = 0
_FIXED64: Final = 1
_BYTES: Final = 2
_FIXED32: Final = 5
_INT64_BITS: Final = 64
_VARINT_BYTES_MAX: Final = 10


class WireError(ValueError):
    """The bytes are not a message of protobuf."""


def varint(value: int) -> bytes:
    """Return an unsigned integer of at most 64 bits as a varint."""
    if not 0 <= value < 1 << _INT64_BITS:
        raise WireError(f"cannot encode {value} as a protobuf varint: it is not an unsigned 64-bit integer")
    if value < 0x80:
        return bytes((value,))
    encoded = bytearray()
    while value >= 0x80:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


def field(number: int, value: int | bytes) -> bytes:
    """Return one field: an integer as a varint, bytes with their length."""
    if isinstance(value, int):
        return varint(number << 3 | _VARINT) + varint(value)
    return varint(number << 3 | _BYTES) + varint(len(value)) + value


def fields(data: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Yield each field of a message, known or not, as its number and its value.

    Raises:
        WireError: the message is cut off or malformed.
    """
    offset = 0
    while offset < len(data):
        tag, offset = _read_varint(data, offset)
        number = tag >> 3
        wire_type = tag & 7
        if number == 0:
            raise WireError(f"the protobuf message has the invalid field number 0 at byte {offset}")
        if wire_type == _VARINT:
            value, offset = _read_varint(data, offset)
            yield number, value
            continue
        if wire_type == _BYTES:
            size, offset = _read_varint(data, offset)
        elif wire_type in (_FIXED64, _FIXED32):
            size = 8 if wire_type == _FIXED64 else 4
        else:
            raise WireError(f"the protobuf message has the unsupported wire type {wire_type} at byte {offset}")
        if offset + size > len(data):
            raise WireError(
                f"the protobuf message is truncated: field {number} needs {size} bytes at byte {offset} of {len(data)}"
            )
        yield number, data[offset : offset + size]
        offset += size


def _read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Return the varint at `offset` and the offset after it."""
    if offset < len(data) and data[offset] < 0x80:  # most have one byte
        return data[offset], offset + 1
    value = 0
    shift = 0
    for index in range(offset, min(offset + _VARINT_BYTES_MAX, len(data))):
        byte = data[index]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            if value >> _INT64_BITS:
                break
            return value, index + 1
        shift += 7
    raise WireError(f"the protobuf varint at byte {offset} of {len(data)} is truncated or too long")


def message(value: int | bytes) -> bytes:
    """Return a field's value that must be a message, or bytes.

    Raises:
        WireError: it is an integer.
    """
    if isinstance(value, int):
        raise WireError("a protobuf field holds an integer where a message or bytes were expected")
    return value


def last_bytes(data: bytes, wanted: int) -> bytes:
    """Return the last value of the field with the number `wanted`; empty if it is missing, as in proto3."""
    found = b""
    for number, value in fields(data):
        if number == wanted:
            found = message(value)
    return found


def last_integer(data: bytes, wanted: int) -> int:
    """Return the last value of the integer field with the number `wanted`; 0 if it is missing, as in proto3."""
    found = 0
    for number, value in fields(data):
        if number == wanted and isinstance(value, int):
            found = value
    return found
