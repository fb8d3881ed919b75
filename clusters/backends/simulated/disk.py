"""The disk of a simulated machine, as faults see it. A process of its own tests it, with the calls that servers use."""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from kingslayer.api.errors import ClusterError
from kingslayer.api.parts import Damaged, PowerCut, WriteTest
from kingslayer.clusters.agent.folder import Folder
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.clusters.backends.simulated.process import SimulatedProcess
from kingslayer.clusters.backends.simulated.storage import Storage

_DATA: Final = b"x" * 100


class Disk:
    """Implements kingslayer.api.parts.Disk and FlushDelay.

    Args:
        tester: a process on the machine.
        file: the file that it may write.
        kill: ends the server.
    """

    def __init__(self, tester: SimulatedProcess, file: Path, kill: Callable[[], None]) -> None:
        self._tester = tester
        self._storage = tester.storage
        self._file = file
        self._kill = kill

    async def cut_power(self) -> PowerCut:
        """Kill the server, and undo all unflushed writes. Return how many flushed and unflushed test bytes survived."""
        self._kill()
        self._tester.context.run(self._write)
        self._storage.lose_unflushed()
        size = self._file.stat().st_size
        flushed_kept = min(size, len(_DATA))
        unflushed_kept = max(0, size - len(_DATA))
        return PowerCut(len(_DATA), flushed_kept, len(_DATA), unflushed_kept)

    async def fail(self, how: str) -> None:
        self._storage.error = errno.ENOSPC if how == "full" else errno.EROFS

    async def mend(self) -> None:
        self._storage.error = 0

    async def test_write(self) -> WriteTest:
        loop = asyncio.get_running_loop()
        start_s = loop.time()
        try:
            await self._tester.context.run(loop.run_in_executor, None, self._write)
        except OSError as error:
            return WriteTest(errno.errorcode[error.errno or errno.EIO], 0.0)
        return WriteTest("", round((loop.time() - start_s) * 1e3, 3))

    async def set(self, delay_ms: float) -> None:
        self._storage.delay_s = delay_ms / 1e3
        if delay_ms:
            self._storage.delayed = 0

    async def count(self) -> int:
        return self._storage.delayed

    def _write(self) -> None:
        """Write the test data twice, and flush only the first copy."""
        with self._file.open("wb", buffering=0) as file:
            file.write(_DATA)
            os.fsync(file)
            file.write(_DATA)


class Files:
    """Implements kingslayer.api.parts.Files."""

    def __init__(self, folder: str, storage: Storage) -> None:
        self._folder = Folder(lambda: folder)
        self._storage = storage

    async def copy(self, patterns: Sequence[str]) -> None:
        self._folder.copy([*patterns])

    async def damage(self, how: str, patterns: Sequence[str], share: float) -> Damaged:
        self._storage.flush_all()
        try:
            return msgspec.convert(self._folder.damage(how, [*patterns], share), Damaged)
        except AgentRefusal as error:
            raise ClusterError(
                str(error), "choose other files to damage, or inject the fault at another time"
            ) from None
