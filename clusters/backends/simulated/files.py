"""What simulated processes get in place of Python's functions that write files. They tell the machine's Storage."""

from __future__ import annotations

import builtins
import errno
import io
import os
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from kingslayer.clusters.backends.simulated.process import SimulatedProcess
from kingslayer.clusters.backends.simulated.storage import File

Replacement = Callable[..., Any]
"""Takes the process, the real function, and its arguments."""

OWN_FOLDER: Final = "a path below node.folder, which your System passes as an argument"
_DEVICES: Final = (os.devnull, "/dev/stdout", "/dev/stderr")


class _RawFile(io.FileIO):
    """The lowest layer of a file object. What is still in the buffer above it dies with the process."""

    process: SimulatedProcess

    def write(self, data: Any) -> int:
        if "a" in self.mode and self.seekable():
            self.seek(0, os.SEEK_END)  # Windows does not tell the Storage that the file appends
        return _write(self.process, lambda _, data: io.FileIO.write(self, data), self.fileno(), data)

    def truncate(self, size: int | None = None) -> int:
        size = self.tell() if size is None else size
        _truncate(self.process, lambda _, size: io.FileIO.truncate(self, size), self.fileno(), size)
        return size

    def close(self) -> None:
        if hasattr(self, "process"):
            self.process.opened.pop(self, None)
        super().close()


def _open_object(
    process: SimulatedProcess, real: Any, file: Any, mode: str = "r", buffering: int = -1, encoding: str | None = None,
    errors: str | None = None, newline: str | None = None, closefd: bool = True, opener: Any = None,
) -> Any:  # fmt: skip
    """Replace the built-in `open`. A writable file is built on a _RawFile, so that the Storage sees its writes."""
    is_writable = set(mode) & set("wax+")
    if not is_writable:
        process.handles.add(opened := real(file, mode, buffering, encoding, errors, newline, closefd, opener))
        # A file object closes its descriptor without `os.close`, so a cached entry would become stale.
        process.files.pop(opened.fileno(), None)
        return opened
    _require_alive(process)
    _require_own(process, "open", file)
    raw = _RawFile(file, mode.replace("t", ""), closefd, opener)
    raw.process = process
    process.files.pop(raw.fileno(), None)
    process.opened[raw] = None
    if "w" in mode and not isinstance(file, int):
        process.storage.flush(File(raw.fileno()))  # it is empty now, and a power cut leaves it so

    if not buffering:
        return raw
    buffered = io.BufferedRandom(raw) if "+" in mode else io.BufferedWriter(raw)
    return buffered if "b" in mode else io.TextIOWrapper(buffered, encoding, errors, newline, buffering == 1)


def _open(process: SimulatedProcess, real: Any, path: Any, flags: int, *args: Any, **options: Any) -> int:
    """Replace `os.open`: check the path of a writable file, and track the descriptor. O_TRUNC is durable at once."""
    _require_alive(process)
    if flags & (os.O_WRONLY | os.O_RDWR) and options.get("dir_fd") is None:
        _require_own(process, "os.open", path)
    descriptor: int = real(path, flags, *args, **options)
    file = File(descriptor, flags)
    process.files[descriptor] = file
    process.opened[file] = None
    if flags & os.O_TRUNC:
        process.storage.flush(file)
    return descriptor


def _close(process: SimulatedProcess, real: Any, descriptor: int) -> None:
    _require_alive(process)
    if (file := process.files.pop(descriptor, None)) is not None:
        del process.opened[file]
    real(descriptor)


def _duplicate(process: SimulatedProcess, real: Any, fd: int, fd2: int, inheritable: bool = True) -> int:
    """Replace `os.dup2`, which closes the file that `fd2` had."""
    process.files.pop(fd2, None)
    return int(real(fd, fd2, inheritable))


def _connect(process: SimulatedProcess, real: Any, database: Any, *args: Any, **options: Any) -> Any:
    """Replace `sqlite3.connect`: check the path, and let the connection close when the process ends."""
    _require_alive(process)
    if database not in ("", ":memory:") and not options.get("uri"):
        _require_own(process, "sqlite3.connect", database)
    if options.get("factory") in (None, sqlite3.Connection):
        options["factory"] = _Database
    process.handles.add(connection := real(database, *args, **options))
    return connection


def _write(process: SimulatedProcess, real: Any, descriptor: int, data: Any, *offset: int) -> int:
    """Replace `os.write` and `os.pwrite`. Stdout and stderr go to the log; the Storage can undo other writes."""
    if descriptor in (1, 2):
        process.log(bytes(data).decode(errors="replace"))
        return len(data)
    _require_alive(process)
    process.storage.will_write(process.files.get(descriptor) or File(descriptor), memoryview(data).nbytes, *offset)
    return int(real(descriptor, data, *offset))


def _truncate(process: SimulatedProcess, real: Any, descriptor: int, size: int) -> None:
    """Replace `os.ftruncate`. The Storage keeps everything after `size`, so that a power cut can bring it back."""
    _require_alive(process)
    process.storage.will_write(File(descriptor), None, size)
    real(descriptor, size)


def _flush(process: SimulatedProcess, _: Any, file: Any) -> None:
    """Replace `os.fsync`: make the file's writes durable, and apply the disk's delay."""
    _require_alive(process)
    descriptor = file if isinstance(file, int) else file.fileno()
    process.storage.flush(process.files.get(descriptor) or File(descriptor))
    process.wait_for_disk()


def _change_names(process: SimulatedProcess, real: Any, *args: Any, **options: Any) -> None:
    """Replace `os.rename`, `os.remove` and similar calls. Their paths must be in the node's folder."""
    _require_alive(process)
    if all(value is None for name, value in options.items() if name.endswith("dir_fd")):
        for path in args[:2]:
            _require_own(process, f"os.{real.__name__}", path)
    with process.storage.changing_names():
        real(*args, **options)


def _send_file(*_: Any, **__: Any) -> int:
    """Refuse a copy inside the kernel, which the Storage would not see. shutil then reads and writes instead."""
    raise OSError(errno.EINVAL, "the simulator does not copy files inside the kernel")


def _require_alive(process: SimulatedProcess) -> None:
    """Refuse a killed process. Its `finally` blocks still run here, and must change no file."""
    if not process.is_alive:
        raise ProcessLookupError("this simulated process was killed, so it cannot access files")


def _require_own(process: SimulatedProcess, call: str, path: Any) -> None:
    """Refuse a path outside of the node's folder. All nodes and all runs would share that file with the user."""
    if isinstance(path, int):  # not a path, but for example a descriptor
        return
    name = os.fsdecode(path)
    opens_device = name in _DEVICES and call.endswith("open")
    if not (opens_device or Path(name).resolve().is_relative_to(process.folder)):
        process.refuse(f"{call}({name!r}), outside of its node's folder", OWN_FOLDER)


REPLACEMENTS: list[tuple[Any, str, Replacement]] = [
    (builtins, "open", _open_object),
    (io, "open", _open_object),
    (tempfile, "gettempdir", lambda process, _: str(process.folder)),
    (os, "open", _open),
    (os, "close", _close),
    (os, "dup2", _duplicate),
    (os, "write", _write),
    (os, "pwrite", _write),
    (os, "writev", lambda _, __, descriptor, parts: os.write(descriptor, b"".join(parts))),
    (os, "ftruncate", _truncate),
    (os, "fsync", _flush),
    (os, "fdatasync", _flush),
    (os, "sync", lambda process, _: process.storage.flush_all()),
    *((os, name, _change_names) for name in ("rename", "replace", "remove", "unlink", "mkdir", "rmdir")),
    *((os, name, _send_file) for name in ("sendfile", "copy_file_range") if hasattr(os, name)),
]

with suppress(ImportError):  # Python can be built without SQLite
    import sqlite3

    class _Database(sqlite3.Connection):
        """A connection that a weak reference can point to."""

    REPLACEMENTS.append((sqlite3, "connect", _connect))
