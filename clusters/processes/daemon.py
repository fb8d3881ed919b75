"""A command that runs in the background with a log, and that can be started again: a server, or a job's worker."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from subprocess import DEVNULL
from typing import Any

from kingslayer.clusters.processes.supervised import Supervised
from kingslayer.platforms.needs import require_linux


class Daemon:
    """A command that has ended when its last process has, so it may put itself into the background.

    Args:
        argv: the command.
        log: gets its output.
        folder: is removed by `close`, and when the harness dies.
        options: keyword arguments for its process, such as `env`.

    Attributes:
        current: its latest start; None before the first one.
    """

    def __init__(self, argv: Sequence[str], log: Path, folder: str = "", **options: Any) -> None:
        require_linux("starting a server or a job's worker by its command")
        self._argv = argv
        self._log = log
        self._folder = folder
        self._options = options
        self.current: Supervised | None = None
        self._started: list[Supervised] = []
        self._supervisors: list[asyncio.subprocess.Process] = []

    async def start(self) -> None:
        """Start the command. It must not be running already.

        Raises:
            OSError: it cannot be executed.
        """
        await self.guard()
        self.current = await self._supervise(self._argv)

    async def guard(self) -> None:
        """Make sure that a supervisor removes the folder if the harness dies, even while the command is not running."""
        if self._folder and not self._started:
            await self._supervise(())  # a supervisor without a command

    async def wait(self) -> int:
        """Wait until the command has ended, and return its exit code."""
        return await self._supervisors[-1].wait()

    def signal(self, number: int) -> None:
        """Send a signal to all its processes."""
        if self.current is not None:
            self.current.signal(number)

    def state(self) -> str:
        """Return running, paused or dead."""
        return "dead" if self.current is None else self.current.state()

    async def close(self) -> None:
        """Kill its processes, and remove the folder."""
        for process in self._started:
            process.end()
        await asyncio.gather(*(supervisor.wait() for supervisor in self._supervisors))

    async def _supervise(self, argv: Sequence[str]) -> Supervised:
        """Clean up after the previous start, and run `argv` under a new supervisor."""
        if self.current is not None:
            await self.wait()  # its supervisor ends a moment after it
            self.current.end()
            self._started.remove(self.current)
            self.current = None

        self._started.append(command := Supervised(argv, until_last=True, folder=self._folder))
        self._log.parent.mkdir(parents=True, exist_ok=True)
        with self._log.open("ab") as log:
            streams = {"stdin": DEVNULL, "stdout": log, "stderr": log}
            self._supervisors.append(await command.spawn(asyncio.create_subprocess_exec, **streams, **self._options))
        await command.started()
        return command
