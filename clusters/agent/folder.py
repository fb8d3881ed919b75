"""How the files of a dead server are damaged: a bit, a chunk, the end, or the whole of them."""

from __future__ import annotations

import contextlib
import glob
import hashlib
import os
from collections.abc import Callable
from typing import Any

from kingslayer.clusters.agent.processes import AgentRefusal

CHUNK_BYTES = 512
"""A sector: the least that a disk misplaces or loses."""


class Folder:
    """The folder of a node, which may be a simulated one. `path` returns where it is now."""

    def __init__(self, path: Callable[[], str]) -> None:
        self.path = path
        self.copies: dict[str, tuple[bytes, int]] = {}  # by path: the content without the zeros at its end, the size

    def copy(self, patterns: list[str]) -> None:
        """Remember the content of the matching files, so that `damage` can later roll them back."""
        self.copies = {}
        for path in self.matching(patterns):
            with contextlib.suppress(FileNotFoundError):  # the server runs, and has removed it
                data = content(path)
                self.copies[path] = data.rstrip(b"\0"), len(data)

    def damage(self, how: str, patterns: list[str], share: float) -> dict[str, Any]:
        """Damage the newest matching file; "old" rolls back all matching files. See kingslayer.api.parts.Files."""
        paths = self.matching(patterns)
        if not paths:
            raise AgentRefusal(f"there is no file to damage: nothing matches {' or '.join(patterns)}")
        path = max(paths, key=os.path.getmtime)
        before = content(path)
        if how == "old":
            offset = self.put_copies_back(paths)
        elif how in ("flip", "truncate"):
            offset = damage(path, before, how, share)
        else:
            offset = replace_chunk(path, before, self.wrong_content(how, path, before), share)
        after = content(path) if os.path.exists(path) else b""
        if after == before:
            raise AgentRefusal(f"the attempt to damage {os.path.basename(path)} did not change its content")
        return {
            "file": os.path.relpath(path, self.path()),
            "at": offset,
            "bytes": [len(before), len(after)],
            "sha256": [hashlib.sha256(data).hexdigest() for data in (before, after)],
        }

    def wrong_content(self, how: str, path: str, data: bytes) -> bytes:
        """Return what a file would hold if each of its chunks were misplaced, zero, or stale."""
        if how == "misplace":  # each chunk gets its predecessor, and the first one its successor
            return data[CHUNK_BYTES : 2 * CHUNK_BYTES].ljust(CHUNK_BYTES, b"\0") + data
        if how == "zero":
            return b""  # `replace_chunk` pads the content with zeros

        # Stale chunks come from the earlier copy, which serves only one fault.
        copies = self.copies
        self.copies = {}
        if not copies:
            raise AgentRefusal("there is no earlier copy of the files to roll back to")
        return copies.get(path, (b"", 0))[0]

    def put_copies_back(self, paths: list[str]) -> int:
        """Replace files by their old copies; return the position of the change, which is the start."""
        if not self.copies:
            raise AgentRefusal("there is no earlier copy of the files to roll back to")
        for path in paths:
            os.unlink(path)
        for path, (data, size) in self.copies.items():
            write(path, data.ljust(size, b"\0"))
        self.copies = {}
        return 0

    def matching(self, patterns: list[str]) -> list[str]:
        """Return the paths of the files that these globs match in the node's folder."""
        return sorted(path for pattern in patterns for path in glob.glob(os.path.join(self.path(), pattern)))


def damage(path: str, before: bytes, how: str, share: float) -> int:
    """Flip a bit of a file, or truncate it; return where.

    Args:
        before: its content.
        how: flip or truncate.
        share: the position, as a share of the content without the zeros at its end.
    """
    used_bytes = len(before.rstrip(b"\0"))
    if not used_bytes:
        raise AgentRefusal(f"there is no data to damage in {os.path.basename(path)}")
    offset = min(int(used_bytes * share), used_bytes - 1)
    flipped_byte = before[offset] ^ (1 << (offset % 8))
    flipped = before[:offset] + bytes([flipped_byte]) + before[offset + 1 :]
    write(path, flipped if how == "flip" else before[:offset])
    return offset


def replace_chunk(path: str, before: bytes, wrong: bytes, share: float) -> int:
    """Give one chunk of a file the wrong content; return where. The size of the file stays.

    Args:
        before: its content.
        wrong: the wrong content of all chunks. Zeros follow its end.
        share: which chunk, as a share of those that are written and would change.
    """
    wrong = wrong[: len(before)].ljust(len(before), b"\0")
    starts = range(0, len(before.rstrip(b"\0")), CHUNK_BYTES)
    changing = [at for at in starts if before[at : at + CHUNK_BYTES] != wrong[at : at + CHUNK_BYTES]]
    if not changing:
        raise AgentRefusal(f"cannot damage {os.path.basename(path)} in this way: no chunk of the file would change")
    at = changing[min(int(len(changing) * share), len(changing) - 1)]
    write(path, before[:at] + wrong[at : at + CHUNK_BYTES] + before[at + CHUNK_BYTES :])
    return at


def content(path: str) -> bytes:
    """Return a file's content."""
    with open(path, "rb") as file:
        return file.read()


def write(path: str, data: bytes) -> None:
    """Write and flush a whole file."""
    with open(path, "wb", buffering=0) as file:
        file.write(data)
        os.fsync(file.fileno())
    flush_names(os.path.dirname(path))


def flush_names(folder: str) -> None:
    """Flush the names of a folder's files."""
    if os.name != "posix":
        return  # a simulated node on Windows, which cannot open a folder
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
