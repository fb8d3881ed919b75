"""The one reader of users' text files: compressed or not, and in any encoding of Unicode that editors and shells write.

The content decides, not the name of the file. A pipe or a device is read like a file, up to the limit.
"""

from __future__ import annotations

import codecs
import contextlib
import io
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
_HEAD_BYTES: Final = 64
_BREAKS: Final = (b"\n", b"\r", b"{")  # each event has one of them
_LIMITS: Final = "`kingslayer docs commands` lists the limits"
_COMPRESSED: Final = {b"\x1f\x8b": "gzip", b"BZh": "bz2", b"\xfd7zXZ\0": "lzma"}  # modules of the standard library
_NOT_TEXT: Final = {
    b"PK\x03\x04": "a zip archive or a workbook: unpack it, or save the table as CSV",
    b"\xd0\xcf\x11\xe0": "a workbook: save the table as CSV",
    b"\x28\xb5\x2f\xfd": "compressed by zstd: decompress it first",
    b"PAR1": "a Parquet file: save the table as CSV",
}
_MARKS: Final = {  # the mark of UTF-32 begins like that of UTF-16
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}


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
    """Return the content of a file: decompressed, without byte-order marks, and converted from UTF-16 or UTF-32.

    Args:
        path: the path of the file, or STANDARD_INPUT.
        bytes_max: limit on its size after decompression.
        error: the class of errors.
        hint: what to do if it cannot be opened.

    Raises:
        error: the file cannot be read, is damaged, or is too large.
    """
    try:
        with _opened(path) as file:
            return _as_utf8(_decompressed(_read_with_limit(file, bytes_max), bytes_max))
    except OSError as cause:
        raise error(f"{name_of(path)}: {cause.strerror or cause}", hint) from cause
    except _Refused as cause:
        raise error(f"{name_of(path)}: {cause.args[0]}", *cause.args[1:]) from None
    except MemoryError:
        raise error(f"{name_of(path)}: the file is too large for the memory that this process may use", hint) from None


def read_pieces(path: Path, error: type[HarnessError], bytes_max: float = math.inf) -> Iterator[str]:
    """Yield the text of a file in pieces of whole lines. A byte that is not text becomes an escape.

    Raises:
        error: the file cannot be read, is damaged, is larger than `bytes_max`, or has a line beyond the limit.
    """
    try:
        with _opened(path) as file:
            _refuse_large(file, bytes_max)
            yield from _pieces(file, bytes_max)
    except OSError as cause:
        raise error(f"{name_of(path)}: {cause.strerror or cause}", "give the name of a file") from cause
    except _Refused as cause:
        raise error(f"{name_of(path)}: {cause.args[0]}", *cause.args[1:]) from None


def _refuse_large(file: BinaryIO, bytes_max: float) -> None:
    """Refuse a file that is too large, before anything of it is kept or parsed. A pipe cannot be measured."""
    if bytes_max == math.inf or not file.seekable():
        return
    start = file.tell()
    stored_size = file.seek(0, os.SEEK_END) - start
    size = stored_size
    file.seek(start)
    if size <= bytes_max and file.read(_HEAD_BYTES).startswith((*_COMPRESSED,)):
        file.seek(start)
        with _unpacked(file) as unpacked:
            size = 0
            while size <= bytes_max and (chunk := unpacked.read(_COUNTED_BYTES)):
                size += len(chunk)
                # The projected total is size * stored_size / (stored bytes read so far).
                if size > _SAMPLE_BYTES and 2 * size * stored_size < bytes_max * (file.tell() - start):
                    break  # the projection is below half the limit, and the reader checks the limit again
                if not chunk.strip(b"\0"):
                    break  # the reader has a better message for zero bytes
    if size > bytes_max:
        raise _too_large(bytes_max)
    file.seek(start)


def _too_large(bytes_max: float) -> _Refused:
    return _Refused(f"the file is larger than the limit of {size_in_words(int(bytes_max))}", _LIMITS)


def _pieces(raw: BinaryIO, bytes_max: float) -> Iterator[str]:
    """Decompress and decode an open file, and yield its text in pieces of whole lines."""
    with _unpacked(raw) as file:
        chunk = file.read(_CHUNK_BYTES)
        _refuse_binary(chunk)
        encoding = _wide_encoding(chunk[:_HEAD_BYTES]) or "utf-8"
        decoder = codecs.getincrementaldecoder(encoding)("backslashreplace")
        newlines = io.IncrementalNewlineDecoder(decoder, translate=True)
        partial_line = ""
        size = 0
        while chunk:
            if (size := size + len(chunk)) > bytes_max:
                raise _too_large(bytes_max)
            text = partial_line + newlines.decode(chunk).replace("\ufeff", "")
            lines, newline, partial_line = text.rpartition("\n")
            first_line_chars = lines.find("\n") if "\n" in lines else len(lines)
            if max(len(partial_line), first_line_chars) > EVENT_BYTES_MAX:
                raise _Refused(f"a line is longer than the limit of {size_in_words(EVENT_BYTES_MAX)}", _LIMITS)
            if newline:
                yield lines + newline
            chunk = file.read(_CHUNK_BYTES)
        yield partial_line + newlines.decode(b"", final=True)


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
def _opened(path: Path) -> Iterator[BinaryIO]:
    if path != STANDARD_INPUT:
        with open_at_once(path) as file:
            yield file
    elif sys.stdin is None or sys.stdin.isatty():
        raise _Refused(
            "nothing is piped or redirected into this command", "give the name of a file, or pipe the data in"
        )
    else:
        yield sys.stdin.buffer


def _read_with_limit(file: BinaryIO, bytes_max: int) -> bytes:
    """Return the content of an open file. A regular file is read in one piece, which saves a copy."""
    try:
        known_size = os.fstat(file.fileno()).st_size
    except io.UnsupportedOperation:
        known_size = 0
    chunks: list[bytes] = []
    bytes_read = 0
    line_bytes = 0
    while max(known_size, bytes_read) <= bytes_max:
        if not (chunk := file.read(max(known_size - bytes_read, _CHUNK_BYTES))):
            return b"".join(chunks)
        chunks.append(chunk)
        bytes_read += len(chunk)
        if not bytes_read % _CHUNK_BYTES and chunk.count(0) == len(chunk):  # such as /dev/zero, or a compressed hole
            raise _Refused(
                f"this is not a text file: it contains {size_in_words(len(chunk))} of zero bytes",
                "is this the right file?",
            )

        # Without a known size, count the bytes since the last chunk in which a line or an event begins.
        line_bytes = 0 if known_size or any(mark in chunk for mark in _BREAKS) else line_bytes + len(chunk)
        if line_bytes > EVENT_BYTES_MAX:  # a stream that may never end
            raise _Refused(f"a line is longer than the limit of {size_in_words(EVENT_BYTES_MAX)}", _LIMITS)
    raise _too_large(bytes_max)


def _decompressed(data: bytes, bytes_max: int) -> bytes:
    if data.startswith((*_COMPRESSED,)):
        _refuse_large(io.BufferedReader(io.BytesIO(data)), bytes_max)
        with _unpacked(io.BytesIO(data)) as file:
            data = _read_with_limit(file, bytes_max)
    _refuse_binary(data)
    return data


def _refuse_binary(data: bytes) -> None:
    for magic, kind_and_hint in _NOT_TEXT.items():
        if data.startswith(magic):
            kind, _, hint = kind_and_hint.partition(": ")
            raise _Refused(f"this is not a text file; it is {kind}", hint)
    if data[257:263] in (b"ustar\0", b"ustar "):
        raise _Refused("this is not a text file; it is a tar archive", "unpack it first")


def _as_utf8(data: bytes) -> bytes:
    """Return text as UTF-8 without byte-order marks. If it has no line feed, carriage returns become line feeds."""
    if encoding := _wide_encoding(data[:_HEAD_BYTES]):
        try:
            data = data.decode(encoding).encode()
        except UnicodeDecodeError as error:
            reason = (
                f"the file starts as {encoding.upper()} text, "
                f"but cannot be decoded at byte {error.start:,}: {error.reason}"
            )
            raise _Refused(reason, "was the file truncated, or joined from files in different encodings?") from None
    if b"\xef" in data:  # files that were joined have a mark each
        data = data.removeprefix(codecs.BOM_UTF8).replace(b"\n" + codecs.BOM_UTF8, b"\n")
    return data if b"\n" in data else data.replace(b"\r", b"\n")


def _wide_encoding(head: bytes) -> str:
    """Return the encoding of a file in UTF-16 or UTF-32; "" for any other. Without a mark, it must begin with ASCII."""
    for mark, encoding in _MARKS.items():
        if head.startswith(mark):
            return encoding

    # In UTF-16, one of the two bytes of an ASCII character is zero.
    even = head[0:8:2]
    odd = head[1:8:2]
    if odd and all(even) and not any(odd):
        return "utf-16-le"
    return "utf-16-be" if odd and all(odd) and not any(even) else ""
