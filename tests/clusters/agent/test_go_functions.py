"""The table of a Go program's functions, as the agent finds it in the memory of a process."""

from __future__ import annotations

import ctypes
import mmap
import os
import struct
from pathlib import Path

from kingslayer.clusters.agent.go_functions import GO_1_20, programs_of, read_program
from kingslayer.clusters.agent.processes import LIBC

PAGE = mmap.PAGESIZE


def table(text: int) -> bytes:
    """Return a table of Go 1.20 with two functions. As in a real one, its records come last."""
    names, names_at, rows_at = b"runtime.main\0main.serve\0", 72, 96
    header = bytes([GO_1_20, 255, 255, 255, 0, 0, 1, 8]) + struct.pack("<8Q", 2, 0, text, names_at, 0, 0, 0, rows_at)
    return header + names + struct.pack("<4I", 16, 16, 32, 24) + struct.pack("<4I", 16, 0, 32, names.index(b"main.s"))


def test_a_table_that_ends_in_the_next_mapping_is_found(tmp_path):
    """The loader leaves it so with -buildmode=pie: it makes only whole pages of the relocated data read-only."""
    (path := tmp_path / "program").write_bytes(bytes(2 * PAGE))
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, flags=mmap.MAP_PRIVATE) as mapped:
        (start,) = (
            int(line.partition("-")[0], 16)
            for line in Path("/proc/self/maps").read_text().splitlines()
            if line.endswith(str(path))
        )
        mapped[PAGE - 112 : PAGE + 16] = table(start)
        assert LIBC.mprotect(ctypes.c_void_p(start), PAGE, mmap.PROT_READ | mmap.PROT_EXEC) == 0
        (spans,) = (spans for name, spans in programs_of(os.getpid()).items() if name.endswith(str(path)))
        program = read_program([(first, mapped[first - start : last - start]) for first, last in spans])
    assert program
    assert program.functions == {32: "main.serve"}
