"""Collects each node's files and stack dumps inside the emulated VM, after its processes have been frozen.

The user can ask to freeze a deterministic run at a chosen time, to inspect it: every process then gets SIGSTOP.
"""

from __future__ import annotations

import contextlib
import os
import re
import resource
import shutil
import signal
import tarfile
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from kingslayer.clusters.agent.data_files import data_files
from kingslayer.clusters.agent.processes import tool
from kingslayer.clusters.agent.rights import SERVER
from kingslayer.harness.cluster.evidence.data_folders import add_file
from kingslayer.harness.cluster.sandboxed.inside import PIECE_BYTES
from kingslayer.harness.sandboxes.exact import agents
from kingslayer.harness.sandboxes.messages import Ended, Piece, Recorded, encode

FOLDER: Final = "frozen"
DUMP_S: Final = 3.0
"""How long a server gets to print its stacks, or to write its core file."""
READ_S: Final = 0.05
"""How often a server's output is read meanwhile. A full pipe would block its dump."""
CORE_BYTES: Final = 512 << 20
"""The largest core file. It is written to the VM's memory."""
ELF_TYPE_AT = 16
ELF_MOVABLE = b"\3\0"  # ET_DYN


class _FrozenNode(NamedTuple):
    """A node's folder, as seen through /proc/PID/root, and the PIDs of its server."""

    folder: str
    servers: list[int]


def hand_out(run: Path, runs: Path, send: Callable[[bytes], None]) -> None:
    """Add debugging data for each stopped node to the run's folder, and send the folder to the host.

    frozen/NODE holds files.tar, threads.txt, and the result of SIGQUIT: stacks.txt for Go and Java, or else a core file
    with the binaries that gdb needs.

    `run` is the run's folder, and the nodes' own folders lie below `runs`.
    """
    time.sleep(0.05)  # until every thread has taken its SIGSTOP
    Path("/proc/sys/kernel/core_pattern").write_text("/tmp/core.%P")  # noqa: S108
    nodes = _nodes(runs)

    # All nodes are saved first, because a server must run again to dump its stacks, and may then change files.
    for name, node in nodes.items():
        _save_state(node, run / FOLDER / name)
    for name, node in nodes.items():
        for pid in node.servers:
            with contextlib.suppress(OSError):
                _quit(pid, run / FOLDER / name)

    _send_files(run, send)
    send(encode(Recorded(is_stopped=True, failure=None)) + encode(Ended()))


def _save_state(node: _FrozenNode, out: Path) -> None:
    """Write a node's files.tar and threads.txt into the new folder `out`."""
    out.mkdir(parents=True)
    with tarfile.open(out / "files.tar", "w") as archive:
        for top in (node.folder, f"{node.folder}.logs"):  # a node with a disk of its own has its logs beside it
            for member, size, used_bytes in data_files(top):
                with open(f"{top}/{member}", "rb") as file:
                    add_file(archive, member, file.read(used_bytes), size)
    (out / "threads.txt").write_text("".join(map(_threads, node.servers)) or "the server does not run\n")


def _send_files(run: Path, send: Callable[[bytes], None]) -> None:
    """Send the run's folder to the host, in pieces. The harness, which would do that, is frozen, too."""
    for path in sorted(path for path in run.glob("**/[!.]*") if path.is_file()):
        with path.open("rb") as file:
            for offset in range(0, path.stat().st_size, PIECE_BYTES):
                send(encode(Piece(str(path.relative_to(run)), offset, file.read(PIECE_BYTES))))


def _nodes(runs: Path) -> dict[str, _FrozenNode]:
    """Find the nodes in /proc, by name. Each has a network namespace, and its server runs as the user SERVER."""
    by_namespace: dict[str, list[Path]] = defaultdict(list)
    for process in sorted(Path("/proc").glob("[0-9]*"), key=lambda path: int(path.name)):
        with contextlib.suppress(OSError):
            by_namespace[os.readlink(process / "ns/net")].append(process)

    (nodes_folder,) = runs.glob("*/nodes")
    nodes: dict[str, _FrozenNode] = {}
    for oldest, *others in by_namespace.values():
        # The agents start in the order of their nodes, each below a process of this name.
        if (oldest / "comm").read_text().strip() == agents.NAME:
            name = f"n{len(nodes) + 1}"
            servers = [int(other.name) for other in others if f"Uid:\t{SERVER}" in (other / "status").read_text()]
            nodes[name] = _FrozenNode(f"{oldest}/root{nodes_folder}/{name}", servers)
    return nodes


def _threads(pid: int) -> str:
    """Return a process's command line, and the name and the system call of each of its threads."""
    process = Path("/proc", str(pid))
    lines = [(process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")]
    lines.append("  thread, name: number of its system call, arguments, stack pointer, program counter")
    for task in sorted((process / "task").iterdir(), key=lambda path: int(path.name)):
        name, call = ((task / file).read_text(errors="replace").strip() for file in ("comm", "syscall"))
        ids_by_namespace = (task / "status").read_bytes().partition(b"NSpid:")[2].splitlines()[0].split()
        id_on_node = ids_by_namespace[-1]
        lines.append(f"  {int(id_on_node)} {name}: {call}")
    return "\n".join(lines) + "\n"


def _quit(pid: int, out: Path) -> None:
    """Wake a frozen process with SIGQUIT, and save the stacks that it prints or the core file that it leaves."""
    programs = _programs(pid)
    with contextlib.ExitStack() as stack:
        streams = _output(pid, stack)
        _unread(streams)  # earlier output is no part of the stacks
        resource.prlimit(pid, resource.RLIMIT_CORE, (CORE_BYTES, CORE_BYTES))
        os.kill(pid, signal.SIGQUIT)
        os.kill(pid, signal.SIGCONT)

        printed = b""
        end_s = time.monotonic() + DUMP_S
        while time.monotonic() < end_s:
            time.sleep(READ_S)
            printed += _unread(streams)
        # Go exits after its dump, but Java goes on, and must be frozen again.
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)

    if printed:
        with (out / "stacks.txt").open("ab") as file:
            file.write(printed)
    core = Path(f"/tmp/core.{pid}")  # noqa: S108
    if core.exists():
        _pack(core, programs, out)


def _output(pid: int, stack: contextlib.ExitStack) -> list[BinaryIO]:
    """Open a process's stdout and stderr for reading. They are usually pipes to its agent, which is frozen, too."""
    streams: dict[tuple[int, int], BinaryIO] = {}
    for number in (1, 2):
        with contextlib.suppress(OSError):
            descriptor = os.open(f"/proc/{pid}/fd/{number}", os.O_RDONLY | os.O_NONBLOCK)
            status = os.fstat(descriptor)
            # Both may be the same pipe or file, which must be read only once.
            streams[status.st_dev, status.st_ino] = stack.enter_context(open(descriptor, "rb", buffering=0))  # noqa: SIM115
    return [*streams.values()]


def _unread(streams: Sequence[BinaryIO]) -> bytes:
    """Return what these non-blocking streams have now."""
    return b"".join(stream.read() or b"" for stream in streams)


def _programs(pid: int) -> dict[str, int]:
    """Return the path of each executable and library of a process, and the address at which it begins."""
    mappings = [line.split(maxsplit=5) for line in os.fsdecode(Path(f"/proc/{pid}/maps").read_bytes()).splitlines()]
    executable_paths = {path for _, permissions, *_, path in mappings if "x" in permissions and os.path.isfile(path)}
    # A file has several mappings. In reverse order, the lowest one wins.
    return {
        path: int(addresses.partition("-")[0], 16)
        for addresses, *_, path in reversed(mappings)
        if path in executable_paths
    }


def _pack(core: Path, programs: Mapping[str, int], out: Path) -> None:
    """Archive a core file with its binaries, and a gdb script that loads their symbols."""
    folder = Path(tempfile.mkdtemp()) / core.name
    folder.mkdir()
    core.rename(folder / "core")
    script = ["core-file core"]
    for path, address in programs.items():
        copy = shutil.copyfile(path, folder / re.sub(r"[^\w.+-]", "_", Path(path).name, flags=re.ASCII))
        with copy.open("rb") as file:
            is_position_independent = file.read(len(ELF_MOVABLE) + ELF_TYPE_AT).endswith(ELF_MOVABLE)
        # Only position-independent code has symbols that are relative to where it was loaded.
        script.append(f"add-symbol-file ./{copy.name} -o {address if is_position_independent else 0:#x}")
    (folder / "load.gdb").write_text("\n".join(script) + "\n")
    tool(["tar", "--create", "--sparse", f"--file={out / core.name}.tar", "-C", str(folder.parent), folder.name])
