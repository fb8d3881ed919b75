"""The harness's side of workers in processes: it starts them, and offers their objects as if they were local."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sys
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

import cloudpickle

from kingslayer.addons.libraries.library import fork_server
from kingslayer.addons.libraries.library.fork_server import GoOn, Modules, WorkerRequest
from kingslayer.addons.libraries.library.instance import WorkerRecipe
from kingslayer.addons.libraries.shared.server import Address
from kingslayer.addons.libraries.shared.traps import CallBreakpoint
from kingslayer.api.errors import ClientError, ClusterError, Indefinite, OpError, UsageError, describe
from kingslayer.clusters.agent.processes import state_of
from kingslayer.clusters.processes.channel import Caller
from kingslayer.clusters.processes.frames import decode
from kingslayer.clusters.processes.supervised import Supervised

START_S: Final = 120.0
"""How long a process may take to import the user's code, while all others do the same on a busy machine."""

PROGRAM: Final = f"import sys; sys.path[:] = sys.argv[1:]; from {fork_server.__name__} import main; main()"
REMEDY: Final = "create its locks and connections in __init__ or at the top of a module, or leave out processes=True"


class LibraryProcess(ABC):
    """One worker's process, with the methods of an Instance.

    Attributes:
        has_ended: it was killed, or has ended by itself.
        on_end: is called at that time, with whether it was killed.
        leads: it is a program whose last line says that it leads.
    """

    def __init__(self) -> None:
        self.has_ended = False
        self.leads = False
        self.on_end: Callable[[bool], None] = lambda _: None

    @abstractmethod
    async def open(self, name: str, *address: str) -> Any:
        """See Instance.open."""

    @abstractmethod
    async def close(self) -> Any:
        """See Instance.close."""

    @abstractmethod
    async def call(self, method: str, args: tuple[Any, ...], trap: CallBreakpoint | None) -> Any:
        """See Instance.call. It raises Indefinite if the process has ended."""

    @abstractmethod
    def signal(self, number: int) -> None:
        """Send a signal to the process and its children."""

    @abstractmethod
    def state(self) -> str:
        """Return running, paused or dead."""

    def _end(self, is_killed: bool) -> None:
        if not self.has_ended:
            self.has_ended = True
            self.on_end(is_killed)


class _Forked(LibraryProcess):
    """A process of the fork server, with an Instance in it."""

    def __init__(self, pid: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        super().__init__()
        self.pid = pid
        self._writer = writer
        self._channel = Caller(reader, writer, lambda: self._end(is_killed=False))

    async def open(self, name: str, *address: str) -> Any:
        """See Instance.open."""
        return await self.call("open", (name, *address), None)

    async def close(self) -> Any:
        """See Instance.close."""
        return await self.call("close", (), None)

    async def call(self, method: str, args: tuple[Any, ...], trap: CallBreakpoint | None) -> Any:
        """See Instance.call.

        Raises:
            Indefinite: the process has ended.
        """
        if self.has_ended:
            raise Indefinite("the worker's process has ended")
        number = self._channel.next_number()
        with self._channel.call(number, WorkerRequest(number, method, args, trap.aim if trap else None)) as answers:
            while not (answer := await answers.get()).last:
                assert trap is not None
                # A partial answer is either the set of sites that the call passed, or the site at which it waits.
                if isinstance(answer.value, set):
                    trap.passed.update(answer.value)
                else:
                    self._channel.send(GoOn(number, await trap.reached(answer.value)))
        return answer.result()

    def signal(self, number: int) -> None:
        """Send a signal to the process and its children. Its id is not used again before the fork server removes it."""
        if number == signal.SIGKILL:
            self._end(is_killed=True)
        with suppress(ProcessLookupError):
            os.killpg(self.pid, number)

    def state(self) -> str:
        """Return running, paused or dead."""
        return state_of([self.pid])

    def disconnect(self) -> None:
        """Close the channel to a process that has ended."""
        self._channel.reading.cancel()
        self._writer.transport.abort()

    def _end(self, is_killed: bool) -> None:
        if is_killed:
            self._channel.fail(Indefinite("the worker was killed"))
        else:
            self._channel.fail(ClientError("the worker's process exited unexpectedly"))
        super()._end(is_killed)


class ForkServer:
    """Starts and removes the workers' processes. Implements slots.WorkerStarter; see fork_server.py."""

    def __init__(self, control: socket.socket, name: str, recipe: bytes) -> None:
        self._control = control
        self._name = name
        self._load = (_own_modules(), recipe)
        self.processes: set[_Forked] = set()

    async def start(self, slot: str, address: Address | None) -> LibraryProcess:
        """Return a new process that has imported the user's code. It gets its name and address with `open`.

        Raises:
            UsageError: it cannot import that code.
            ClusterError: it does not start.
        """
        try:
            async with asyncio.timeout(START_S):
                process = await self._fork()
                await process.call("load", self._load, None)
        except OpError as error:
            raise UsageError(f"a worker's process cannot load {self._name}: {error.error}") from None
        except (OSError, EOFError) as error:
            why = f"no answer within {START_S:g} s" if isinstance(error, TimeoutError) else describe(error)
            raise ClusterError(
                f"a worker's process did not start: {why}", "see the error output of that process above"
            ) from None
        return process

    async def ready(self) -> None:
        """Do nothing: a process is ready when `start` returns."""

    def remove(self, process: LibraryProcess) -> None:
        """Kill a process with its children, and forget it."""
        if isinstance(process, _Forked) and process in self.processes:
            self.processes.remove(process)
            process.signal(signal.SIGKILL)
            process.disconnect()
            with suppress(OSError):
                self._control.send(b"%d" % process.pid)

    async def _fork(self) -> _Forked:
        """Send the fork server one end of a new socket. The new worker answers on that socket with its PID."""
        ours, theirs = socket.socketpair()
        reader, writer = await asyncio.open_connection(sock=ours)
        try:
            with theirs:
                socket.send_fds(self._control, [b"fork"], [theirs.fileno()])
            process = _Forked(await decode(reader), reader, writer)
        except BaseException:
            writer.transport.abort()
            raise
        self.processes.add(process)
        return process


@asynccontextmanager
async def forking(name: str, recipe: WorkerRecipe) -> AsyncIterator[ForkServer]:
    """Run a fork server inside the block. No worker's process is left after it.

    Args:
        name: the name of the user's class, for messages.
        recipe: what each process makes its object from.

    Raises:
        UsageError: the class cannot be sent to a process.
    """
    try:
        pickled = cloudpickle.dumps(recipe)
    except Exception as error:
        raise UsageError(f"{name} cannot be pickled for a worker process ({describe(error)}): {REMEDY}") from None
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    command = Supervised((sys.executable, "-u", "-c", PROGRAM, *map(str, sys.path)))
    program = None
    server = ForkServer(ours, name, pickled)
    try:
        with theirs:
            program = await command.spawn(asyncio.create_subprocess_exec, stdin=theirs.fileno())
        await command.started()
        yield server
    finally:
        for process in [*server.processes]:
            server.remove(process)
        command.end()
        ours.close()
        if program is not None:
            await program.wait()


def _own_modules() -> Modules:
    """Return the modules of this process that are not installed libraries.

    A module without a file counts only as the package of one that has a file. A library makes the others by itself,
    as six makes `six.moves`.
    """
    locations = {}
    for name, module in [*sys.modules.items()]:
        attributes = getattr(module, "__dict__", {})
        file = attributes.get("__file__")
        folders = attributes.get("__path__")
        # Installed libraries are in site-packages or dist-packages.
        if name.partition(".")[0] not in sys.stdlib_module_names and "-packages" not in str(file):
            locations[name] = (file if isinstance(file, str) else None, folders if isinstance(folders, list) else None)

    with_file = [name for name, (file, _) in locations.items() if file]
    with_parent_packages = {
        name.rsplit(".", levels_up)[0] for name in with_file for levels_up in range(name.count(".") + 1)
    }
    return {name: location for name, location in locations.items() if name in with_parent_packages}
