"""Records: one format for what is on the disk and for the entries that travel between nodes.

A record is a header (length of the data, checksum, kind, two numbers), the data, and zeros up to a multiple of 8 bytes.
"""

from __future__ import annotations

import struct
from typing import Final
from zlib import crc32

HEADER: Final = struct.Struct("<IIQQQ")
NUMBERS: Final = struct.Struct("<QQQ")
_START: Final = struct.Struct("<II")

ENTRY: Final = 1
"""An entry of the log: its term, its index, its data. It replaces all entries from this index on."""
VOTE: Final = 2
"""The term, and the node that got the vote in it; 0 if none did."""
FLUSHED: Final = 3
"""The file is on the disk up to this length."""
FILE: Final = 4
"""What the file is: the version of its format, the node's number, and the name of its cluster."""

SNAPSHOT: Final = 5
"""A snapshot: its term, its index, its data. It replaces everything before it."""


Record = tuple[int, int, int, bytes, int]
"""A record's kind, its two numbers, its data, and the offset after it."""

NO_RECORD: Final[Record] = (0, 0, 0, b"", 0)


def encode(kind: int, first: int, second: int, data: bytes = b"", *, place: int = 0) -> bytes:
    """Return a record's bytes. The checksum covers the file offset `place`, to detect misdirected writes."""
    checksummed = NUMBERS.pack(kind, first, second) + data
    padding = b"\0" * (-len(data) % 8)
    return _START.pack(len(data), crc32(checksummed, place)) + checksummed + padding


def decode(buffer: bytes, offset: int, *, place: int = 0) -> Record:
    """Return the record at an offset; NO_RECORD if there is no whole and undamaged one."""
    data_start = offset + HEADER.size
    if data_start > len(buffer):
        return NO_RECORD
    length, checksum, kind, first, second = HEADER.unpack_from(buffer, offset)
    end = data_start + length
    if kind == 0 or end > len(buffer) or crc32(buffer[offset + _START.size : end], place) != checksum:
        return NO_RECORD
    padding_bytes = -length % 8
    return kind, first, second, buffer[data_start:end], end + padding_bytes
