"""Stores the folder of each node as an archive in the folder of an invalid run."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Callable, Collection, Sequence
from contextlib import AsyncExitStack
from fnmatch import fnmatch
from typing import Final

from kingslayer.api.errors import HarnessError
from kingslayer.api.nodes import DataFile, Node, assertions_file
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.run import store as files
from kingslayer.harness.run.store import RunFolder
from kingslayer.platforms.signals import SIGCONT, SIGSTOP

BLOCK_BYTES: Final = 16 << 10
"""Each file counts as at least this size towards the archive's limit, which bounds the number of files to fetch."""
NAMED_MAX: Final = 3
"""How many omitted files the warning names. It only counts the others."""


async def keep(cluster: Cluster, folder: RunFolder, warn: Callable[[str], None]) -> None:
    """Store the files of each node, and warn about those that are left out.

    A server is paused while its files are read, so that the copy is crash-consistent.
    """
    for name, node in cluster.nodes.items():
        archive = f"{files.DATA}/{name}.tar.gz"
        try:
            async with AsyncExitStack() as stack:
                if await node.data_files() and await node.state() == "running":
                    stack.push_async_callback(node.signal, SIGCONT)
                    await node.signal(SIGSTOP)
                kept, left_out = _split_by_size_limit(await node.data_files(), cluster.system.logs)
                if kept:
                    folder.write(archive, await _packed(node, kept))
        except HarnessError as error:
            warn(f"cannot keep the data of {name}: {error.message}")
            continue
        if left_out:
            more = f" and {len(left_out) - NAMED_MAX} more" if left_out[NAMED_MAX:] else ""
            named = ", ".join(file.path for file in left_out[:NAMED_MAX]) + more
            warn(f"a run keeps at most {files.DATA_BYTES >> 20} MiB of each node's data, so {archive} lacks {named}")


def _split_by_size_limit(
    data_files: Sequence[DataFile], logs: Collection[str]
) -> tuple[list[DataFile], list[DataFile]]:
    """Split the data files into those to keep and those to omit. The smallest are kept, up to DATA_BYTES.

    Logs and the output of assertions are in neither list, because the run stores them separately.
    """
    data = (file for file in data_files if file.path not in logs and not fnmatch(file.path, assertions_file("*")))
    kept: list[DataFile] = []
    left_out: list[DataFile] = []
    total_bytes = 0
    for file in sorted(data, key=lambda file: file.used_bytes):
        total_bytes += max(file.used_bytes, BLOCK_BYTES)
        if total_bytes <= files.DATA_BYTES:
            kept.append(file)
        else:
            left_out.append(file)
    return sorted(kept), left_out


async def _packed(node: Node, kept: Sequence[DataFile]) -> bytes:
    """Return a .tar.gz of a node's files. It uses the fastest compression, because the user waits for it."""
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w:gz", compresslevel=1) as archive:
        for path, size, used_bytes in kept:
            add_file(archive, f"{node.name}/{path}", await node.read_data(path, used_bytes), size)
    return output.getvalue()


def add_file(archive: tarfile.TarFile, name: str, data: bytes, size: int) -> None:
    """Add a sparse file to a tar archive: `data`, followed by zeros up to `size` bytes."""
    member = tarfile.TarInfo(name)
    member.size = len(data)
    if len(data) < size:
        # This is GNU's sparse format 0.1, which tarfile reads but does not write. The map has (offset, length) pairs.
        sparse = {"size": f"{size}", "numblocks": "2", "map": f"0,{len(data)},{size},0"}
        member.pax_headers = {f"GNU.sparse.{key}": value for key, value in sparse.items()}
    archive.addfile(member, io.BytesIO(data))
