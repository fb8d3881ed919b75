"""The nodes of a library's run: each slot has one worker after another."""

from __future__ import annotations

import asyncio
from typing import Protocol

from kingslayer.addons.libraries.library.instance import Instance, WorkerRecipe
from kingslayer.addons.libraries.library.processes import LibraryProcess
from kingslayer.addons.libraries.shared.server import Address
from kingslayer.addons.libraries.shared.traps import Handovers


class WorkerStarter(Protocol):
    """Makes the processes of workers."""

    async def start(self, slot: str, address: Address | None) -> LibraryProcess:
        """Return a new process for a slot."""

    async def ready(self) -> None:
        """Wait until the first processes of all slots can work."""

    def remove(self, process: LibraryProcess) -> None:
        """Kill a process with its children."""


class Slot:
    """The place of a worker. Implements kingslayer.nemesis.workers.WorkerTarget.

    Args:
        name: such as "w3".
        address: what its workers get in place of the server's address; None without a server.
        recipe: makes its objects.
        starter: makes a process for each of them; None if they live in this process.
        handovers: between the objects in this process.
    """

    def __init__(
        self,
        name: str,
        address: Address | None,
        recipe: WorkerRecipe,
        starter: WorkerStarter | None,
        handovers: Handovers | None = None,
    ) -> None:
        self._handovers = handovers
        self.name = name
        self.address = address
        self._recipe = recipe
        self._starter = starter
        self._process: LibraryProcess | None = None
        self._starting: asyncio.Task[None] | None = None
        self._is_left = False
        self._healthy = asyncio.Event()
        self._healthy.set()

    @property
    def is_hit(self) -> bool:
        """Whether a fault has paused or killed its process, and is not healed yet."""
        return not self._healthy.is_set()

    @property
    def is_paused(self) -> bool:
        """Whether a fault keeps its process paused."""
        return self.is_hit and self._process is not None and self._process.state() == "paused"

    @property
    def leads(self) -> bool:
        """Whether its program has printed that it leads."""
        return self._process is not None and self._process.leads and not self._process.has_ended

    async def take(self) -> Instance | LibraryProcess:
        """Return a new worker, whose object is not made yet. This waits for the heal of a fault."""
        if self._starter is None:
            return Instance(self._recipe, self._handovers)
        while self._process is None or self._process.has_ended or self.is_hit:
            await self._healthy.wait()
            await self.prepare()
        return self._process

    def leave(self, worker: Instance | LibraryProcess) -> None:
        """Kill the process of a worker, if it has one. A paused one stays until the heal."""
        if worker is self._process:
            self._is_left = True
            if not self.is_hit:
                self._remove()

    async def prepare(self) -> None:
        """Start a process if the slot needs one. The start goes on if this is cancelled."""
        if self._starter is None:
            return
        needs_process = self._process is None or self._process.has_ended or self._is_left
        if not needs_process:
            return

        if self._starting is None or self._starting.done():
            self._remove()
            self._starting = asyncio.create_task(self._start(self._starter))
            # Retrieve the exception, so that asyncio does not log it if the caller was cancelled.
            self._starting.add_done_callback(lambda task: task.cancelled() or task.exception())
        await asyncio.shield(self._starting)

    async def signal(self, number: int) -> None:
        """Send a signal to its process. Nothing replaces that process until `heal`."""
        self._healthy.clear()
        if self._process is not None:
            self._process.signal(number)

    async def state(self) -> str:
        """Return the state of its process: running, paused or dead."""
        return "dead" if self._process is None else self._process.state()

    async def heal(self) -> None:
        """Let workers take the slot again, and wait until it has a process."""
        self._healthy.set()
        await self.prepare()

    async def close(self) -> None:
        """End the start of a process, if one is under way."""
        if self._starting is not None:
            self._starting.cancel()
            await asyncio.wait([self._starting])

    async def _start(self, starter: WorkerStarter) -> None:
        self._process = await starter.start(self.name, self.address)

    def _remove(self) -> None:
        process = self._process
        self._process = None
        self._is_left = False
        if process is not None and self._starter is not None:
            self._starter.remove(process)
