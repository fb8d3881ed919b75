"""The one reader of users' text files: in UTF-8 or UTF-16, and plain or compressed by gzip, bzip2 or xz.

The content decides, not the name of the file. A pipe or a device is read like a file, up to the limit.
"""

from __future__ import annotations

import codecs
import contextlib
import io
import itertools
import math
import os
import sys
import zlib
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any, BinaryIO, Final

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.options.limits import EVENT_BYTES_MAX, SETTINGS_BYTES_MAX, size_in_words
from kingslayer.platforms.files import open_at_once

STANDARD_INPUT: Final = Path("-")

_CHUNK_BYTES: Final = 1 << 22
_COUNTED_BYTES: Final = 1 << 18  # it stays in the CPU's cache
_SAMPLE_BYTES: Final = 1 << 24
_HEAD_BYTES: Final = 512
_BREAKS: Final = (b"\n", b"\r", b"{")  # each event has one of them
_LIMITS: Final = "`kingslayer docs commands` lists the limits"
_COMPRESSED: Final = {b"\x1f\x8b": "gzip", b"BZh": "bz2", b"\xfd7zXZ\0": "lzma"}  # modules of the standard library
_ZSTD: Final = b"\x28\xb5\x2f\xfd"


class _Refused(Exception):
    """Why a file is not read."""


def read_text(path: Path, hint: str = "") -> str:
    """Return the text of a file of settings, without a byte-order mark, and with line feeds between its lines.

    Args:
        hint: what to do if it cannot be read.

    Raises:
        UsageError: the file cannot be read, is not text, or is larger than SETTINGS_BYTES_MAX.
    """
    text = decoded(read_utf8(path, SETTINGS_BYTES_MAX, UsageError, hint), str(path), UsageError)
    return text.replace("\r\n", "\n")


def read_utf8(path: Path, bytes_max: int, error: type[HarnessError], hint: str = "") -> bytes:
    """Return the content of a file: decompressed, without byte-order marks, and converted from UTF-16.

    Args:
        path: the path of the file, or STANDARD_INPUT.
        bytes_max: limit on its size after decompression.
        error: the class of errors.
        hint: what to do if it cannot be opened.

    Raises:
        error: the file cannot be read, is damaged, or is too large.
    """
    with _opened(path, error, hint) as file:
        data = b"".join(_chunks(file, bytes_max, is_streamed=False))
        _refuse_binary(data[:_HEAD_BYTES])
        return _as_utf8(data)


def read_pieces(path: Path, error: type[HarnessError], bytes_max: float = math.inf) -> Iterator[str]:
    """Yield the text of a file in pieces of whole lines. A byte that is not text becomes an escape.

    Raises:
        error: the file cannot be read, is damaged, is larger than `bytes_max`, or has a line beyond the limit.
    """
    with _opened(path, error, "give the name of a file") as file:
        chunks = _chunks(file, bytes_max, is_streamed=True)
        first = next(chunks, b"")
        _refuse_binary(first[:_HEAD_BYTES].lstrip(b"\0"))  # a log that was truncated while in use begins with a hole
        decoder = codecs.getincrementaldecoder(_encoding(first))("backslashreplace")
        newlines = io.IncrementalNewlineDecoder(decoder, translate=True)

        partial_line = ""
        for chunk in itertools.chain([first], chunks):
            text = partial_line + newlines.decode(chunk).replace("\ufeff", "")
            lines, newline, partial_line = text.rpartition("\n")
            first_line_chars = lines.find("\n") if "\n" in lines else len(lines)
            if max(len(partial_line), first_line_chars) > EVENT_BYTES_MAX:
                raise _too_long()
            if newline:
                yield lines + newline
        yield partial_line + newlines.decode(b"", final=True)


def _chunks(raw: BinaryIO, bytes_max: float, *, is_streamed: bool) -> Iterator[bytes]:
    """Yield the decompressed content of an open file. Unless it is streamed, a plain file is one chunk: no copy."""
    stored_size = _checked_size(raw, bytes_max)
    chunk_bytes = _CHUNK_BYTES if is_streamed else max(stored_size, _CHUNK_BYTES)
    size = 0
    line_bytes = 0
    with _unpacked(raw) as file:
        while chunk := file.read(chunk_bytes):
            size += len(chunk)
            if size > bytes_max:
                raise _too_large(bytes_max)

            # Count the bytes since the last chunk in which a line or an event begins.
            line_bytes = 0 if any(mark in chunk for mark in _BREAKS) else line_bytes + len(chunk)
            if line_bytes > EVENT_BYTES_MAX:  # a stream that may never end
                raise _too_long()
            yield chunk


def _checked_size(file: BinaryIO, bytes_max: float) -> int:
    """Return the stored size of a file; 0 for a pipe. Refuse a file that is too large, before any of it is kept."""
    try:
        start = file.tell()
        stored_size = os.fstat(file.fileno()).st_size - start  # a file in /proc cannot seek to its end
    except OSError:
        return 0
    if bytes_max == math.inf or stored_size <= 0:
        return stored_size

    size = stored_size
    if size <= bytes_max and file.read(_HEAD_BYTES).startswith((*_COMPRESSED,)):
        file.seek(start)
        with _unpacked(file) as unpacked:
            size = 0
            while size <= bytes_max and (chunk := unpacked.read(_COUNTED_BYTES)):
                size += len(chunk)
                # The projected total is size * stored_size / (stored bytes read so far).
                if size > _SAMPLE_BYTES and 2 * size * stored_size < bytes_max * (file.tell() - start):
                    break  # the projection is below half the limit, and the reader checks the limit again
    if size > bytes_max:
        raise _too_large(bytes_max)
    file.seek(start)
    return stored_size


def _too_large(bytes_max: float) -> _Refused:
    return _Refused(f"the file is larger than the limit of {size_in_words(int(bytes_max))}", _LIMITS)


def _too_long() -> _Refused:
    return _Refused(f"a line is longer than the limit of {size_in_words(EVENT_BYTES_MAX)}", _LIMITS)


@contextlib.contextmanager
def _unpacked(raw: Any) -> Iterator[BinaryIO]:
    """Yield a reader of an open file, which decompresses the file if it is compressed."""
    file = raw if hasattr(raw, "peek") else io.BufferedReader(raw)
    head = file.peek(_HEAD_BYTES)
    if not (name := next((name for magic, name in _COMPRESSED.items() if head.startswith(magic)), "")):
        yield file
        return
    module = import_module(name)
    try:
        with module.open(file) as unpacked:
            yield unpacked
    except (OSError, EOFError, zlib.error, getattr(module, "LZMAError", OSError)) as error:
        raise _Refused(f"the compressed file is damaged: {error}", "was it copied completely?") from None


def decoded(data: bytes, name: str, error: type[HarnessError]) -> str:
    """Return UTF-8 as a string.

    Raises:
        error: the data is not UTF-8; the message has the name of the file, the line and the column.
    """
    try:
        return data.decode()
    except UnicodeDecodeError as cause:
        line = data.count(b"\n", 0, cause.start) + 1
        column = cause.start - data.rfind(b"\n", 0, cause.start)
        message = f"{name}:{line}:{column}: not UTF-8: byte 0x{data[cause.start]:02x}"
        raise error(message, "if this is the right file, save it as UTF-8") from None


def name_of(path: Path) -> str:
    """Return how messages call a file."""
    return "standard input" if path == STANDARD_INPUT else str(path)


@contextlib.contextmanager
def _opened(path: Path, error: type[HarnessError], hint: str) -> Iterator[BinaryIO]:
    """Yield an open file, or standard input. Whatever keeps it from being read becomes an `error` with its name."""
    try:
        if path != STANDARD_INPUT:
            with open_at_once(path) as file:
                yield file
        elif sys.stdin is None or sys.stdin.isatty():
            raise _Refused(
                "nothing is piped or redirected into this command", "give the name of a file, or pipe the data in"
            )
        else:
            yield sys.stdin.buffer
    except OSError as cause:
        raise error(f"{name_of(path)}: {cause.strerror or cause}", hint) from cause
    except _Refused as cause:
        raise error(f"{name_of(path)}: {cause.args[0]}", *cause.args[1:]) from None
    except MemoryError:
        raise error(f"{name_of(path)}: the file is too large for the memory that this process may use", hint) from None


def _refuse_binary(head: bytes) -> None:
    """Refuse a file by its first bytes. Archives, workbooks and UTF-32 have runs of zeros, but zstd may have none."""
    if b"\0\0\0" in head or head.startswith(_ZSTD):
        raise _Refused(
            "this is not text in UTF-8 or UTF-16, plain or compressed by gzip, bzip2 or xz",
            "unpack an archive or another compression first, save a table as CSV, and save text as UTF-8",
        )


def _as_utf8(data: bytes) -> bytes:
    """Return text as UTF-8 without byte-order marks. If it has no line feed, carriage returns become line feeds."""
    if (encoding := _encoding(data)) != "utf-8":
        try:
            data = data.decode(encoding).encode()
        except UnicodeDecodeError as error:
            reason = f"the file starts as UTF-16 text, but cannot be decoded at byte {error.start:,}: {error.reason}"
            raise _Refused(reason, "was the file truncated, or joined from files in different encodings?") from None
    if b"\xef" in data:  # files that were joined have a mark each
        data = data.removeprefix(codecs.BOM_UTF8).replace(b"\n" + codecs.BOM_UTF8, b"\n")
    return data if b"\n" in data else data.replace(b"\r", b"\n")


def _encoding(data: bytes) -> str:
    """Return the encoding of a text. UTF-16 without a byte-order mark must begin with ASCII."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"

    # In UTF-16, one of the two bytes of an ASCII character is zero.
    even = data[0:8:2]
    odd = data[1:8:2]
    if odd and all(even) and not any(odd):
        return "utf-16-le"
    return "utf-16-be" if odd and all(odd) and not any(even) else "utf-8"
