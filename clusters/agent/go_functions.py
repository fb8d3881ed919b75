"""Finds the functions of a running Go program, in the table that Go's runtime needs and that stripping leaves in.

The table is looked for in the memory of the process. So it does not matter how the program was linked or started.
"""

from __future__ import annotations

import contextlib
import re
import struct
from collections import defaultdict
from typing import NamedTuple

HEADER = re.compile(rb"\xff\xff\xff\0\0[\x01\x04]\x08")
"""The table's first bytes on x86_64 and aarch64, but for the very first, which tells its format."""
GO_1_2 = 0xFB
GO_1_16 = 0xFA
GO_1_18 = 0xF0
GO_1_20 = 0xF1
TEXT_WORD = 22  # of runtime.moduledata, whose first word points to the table
MAIN_PACKAGE = re.compile(rb"\xe6\xd6\x18\xe6path\t((?:(?:github|gitlab)\.com/)?[\w.-]+)[/\n]")
"""In the information about the build: the path prefix of the project's own packages."""
UNSAFE = re.compile(r"(runtime|syscall|internal|type)[./:]|go:|go\.\w+$|[^.]*$")
"""No breakpoints: this code also runs in signal handlers and in forked children, or is not a function."""

Memory = list[tuple[int, bytes]]
"""Pieces of a process's memory, each with its address."""


class GoProgram(NamedTuple):
    """A Go program.

    Attributes:
        functions: their names, by the distance of their entry from the program's first address.
        own: a regular expression for the project's own functions.
    """

    functions: dict[int, str]
    own: str


def programs_of(pid: int) -> dict[str, list[tuple[int, int]]]:
    """Return the files that a process has mapped as code, each with the addresses of all its readable parts.

    Adjacent parts are joined: in a position-independent program, the table ends in the mapping after its own.
    """
    spans: dict[str, list[tuple[int, int]]] = defaultdict(list)
    executable_files = set()
    with open(f"/proc/{pid}/maps", errors="replace") as maps:
        for span, permissions, _, device, inode, *path in map(str.split, maps):
            if inode != "0" and "r" in permissions:
                file = " ".join((device, inode, *path))
                start, end = (int(bound, 16) for bound in span.split("-"))
                if spans[file] and spans[file][-1][1] == start:
                    start, _ = spans[file].pop()
                spans[file].append((start, end))
                executable_files |= {file} if "x" in permissions else set()
    return {file: ranges for file, ranges in spans.items() if file in executable_files}


def read_program(memory: Memory) -> GoProgram | None:
    """Return the Go program in these pieces of memory; None if there is none."""
    for address, data in memory:
        # HEADER matches from the second byte of a function table.
        for header in HEADER.finditer(data, 1):
            with contextlib.suppress(struct.error, ValueError, StopIteration):  # other data that begin alike
                functions = read_table(memory, address, data, header.start() - 1)
                main_entry = next(at for at, name in functions.items() if name == "runtime.main")
                is_relocated = any(0 <= main_entry - start < len(piece) for start, piece in memory)
                if is_relocated:
                    # Store each entry relative to the program's first address.
                    safe = {at - memory[0][0]: name for at, name in functions.items() if not UNSAFE.match(name)}
                    return GoProgram(safe, own_functions(memory))
    return None


def read_table(memory: Memory, address: int, data: bytes, table: int) -> dict[int, str]:
    """Return the names of functions by address, from the table at an offset in a piece of memory."""
    header = struct.unpack_from("<8Q", data, table + 8)
    if data[table] == GO_1_2:
        field_format = "Q"
        text_start = 0
        names_offset = table
        rows_offset = table + 16
        records_offset = table
    elif data[table] == GO_1_16:
        field_format = "Q"
        text_start = 0
        names_offset = table + header[2]
        rows_offset = table + header[6]
        records_offset = table + header[6]
    elif data[table] in (GO_1_18, GO_1_20):
        field_format = "I"
        names_offset = table + header[3]
        rows_offset = table + header[7]
        records_offset = table + header[7]
        text_start = header[2] or start_of_text(memory, address + table, address + names_offset)
    else:
        raise ValueError("the Go binary's function table has an unknown format")

    # header[0] is the number of rows. A row has a function's entry and the offset of its record. The record's second
    # field is the offset of the name.
    field_size = struct.calcsize(field_format)
    functions = {}
    rows = data[rows_offset : rows_offset + 2 * field_size * header[0]]
    for entry, record in struct.iter_unpack(f"<2{field_format}", rows):
        name_field = min(records_offset + record + field_size, len(data))
        name_offset = names_offset + struct.unpack_from("<i", data, name_field)[0]
        functions[text_start + entry] = data[name_offset : data.index(0, name_offset)].decode(errors="replace")
    return functions


def start_of_text(memory: Memory, table: int, names: int) -> int:
    """Return the address from which entries are counted. Since Go 1.26 only the runtime's module data have it."""
    # Find the module data by its first two words: the addresses of the table and of the function names.
    pointers = struct.pack("<2Q", table, names)
    data = next(data for _, data in memory if pointers in data)
    return int(struct.unpack_from("<Q", data, data.index(pointers) + 8 * TEXT_WORD)[0])


def own_functions(memory: Memory) -> str:
    """Return a pattern for the project's own functions; if they are unknown, for all outside the standard library."""
    for _, data in memory:
        if (package := MAIN_PACKAGE.search(data)) and package[1] != b"command-line-arguments":
            return rf"^(main\.|{re.escape(package[1].decode())}[/.])"
    return r"^(main\.|[^/.]+\.[^/]+/)"
