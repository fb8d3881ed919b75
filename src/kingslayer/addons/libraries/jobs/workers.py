"""The worker processes of a job queue, as nodes."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.processes.daemon import Daemon

RESTART_S: Final = 0.5
"""A worker that ends by itself is started again after this time, as systemd would do."""
POLL_S: Final = 0.01


class WorkerProcess:
    """A worker with all its children, also those in other process groups."""

    def __init__(self, name: str, daemon: Daemon) -> None:
        self.name = name
        self._daemon = daemon
        self._is_killed = False
        self._healthy = asyncio.Event()
        self._healthy.set()

    async def keep(self, ended: Callable[[str, int], None]) -> None:
        """Start the worker, and start it again whenever it has ended, until this is cancelled.

        Args:
            ended: is called with its name and its exit code if no fault has killed it.

        Raises:
            ClusterError: it cannot be started.
        """
        while True:
            try:
                await self._daemon.start()
            except OSError as error:
                raise ClusterError(f"the worker {self.name} cannot be started: {error}") from None
            self._is_killed = False
            code = await self._daemon.wait()
            if not self._is_killed:
                ended(self.name, code)
                await asyncio.sleep(RESTART_S)
            await self._healthy.wait()

    async def signal(self, number: int) -> None:
        """Send a signal to all processes of the worker. The worker is not started again until `heal`.

        Only the main process gets SIGTERM, as in a container: it decides how its children end.
        """
        self._healthy.clear()
        self._is_killed |= number not in (signal.SIGSTOP, signal.SIGCONT)
        if number != signal.SIGTERM:
            self._daemon.signal(number)
        elif self._daemon.current is not None:
            self._daemon.current.signal_main(number)

    async def state(self) -> str:
        """Return running, paused or dead."""
        return self._daemon.state()

    async def heal(self) -> None:
        """End the worker's fault. If the fault killed the worker, wait until it has restarted."""
        self._is_killed = self._is_killed and self._daemon.state() == "dead"  # it may outlive a signal
        self._healthy.set()
        while self._is_killed:
            await asyncio.sleep(POLL_S)
