"""The server behind a library as a node: a command, a container, or only an address."""

from __future__ import annotations

import asyncio
import socket
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from kingslayer.addons.containers import find, processes
from kingslayer.addons.containers.api import name_of
from kingslayer.addons.libraries.shared.caller import ThreadCaller
from kingslayer.addons.libraries.shared.commands import complete, words_of
from kingslayer.addons.libraries.shared.server import Address, Server, addressed
from kingslayer.api.errors import ClusterError, ContractError, UsageError, describe
from kingslayer.checkers.words import how_ended
from kingslayer.clusters.processes.daemon import Daemon
from kingslayer.clusters.relay.forwarding import LOOPBACK
from kingslayer.platforms.signals import SIGCONT, SIGKILL, SIGSTOP, Signals

START_S: Final = 90.0
SETUP_S: Final = 30.0
CONNECT_S: Final = 5.0
POLL_S: Final = 0.05

Target = tuple[str, int]


class ServerNode:
    """A server of which only the address is known. It has no faults.

    Attributes:
        address: the address at which it listens now.
    """

    def __init__(self, address: Address) -> None:
        self.address = address

    async def start(self) -> Target:
        """Start the server if necessary, and return its IP address and port once it accepts connections.

        Raises:
            UsageError, ClusterError: the server accepts no connections.
        """
        try:
            return await _connect(self.address)
        except OSError as error:
            why = (
                "its host name is unknown"
                if isinstance(error, socket.gaierror)
                else "start the server first, or give its `command` so that kingslayer starts it"
            )
            raise UsageError(f"no server accepts connections at {self.address.endpoint}: {why}") from None

    async def signal(self, number: int) -> None:
        """Send a signal to all processes of the server."""
        raise NotImplementedError

    async def state(self) -> str:
        """Return running, paused or dead."""
        raise NotImplementedError

    async def lost(self) -> None:
        """Raise ClusterError when the server is known to have ended by itself."""

    async def _listening(self) -> Target:
        """Wait until a server that was just started accepts a connection, and does not close it at once."""
        with suppress(TimeoutError):
            async with asyncio.timeout(START_S):
                while True:
                    await self._require_alive()
                    with suppress(OSError):
                        return await _connect(self.address, POLL_S)
                    await asyncio.sleep(POLL_S)
        raise ClusterError(
            f"the server is still not listening at {self.address.endpoint}, {START_S:g} s after it started"
        )

    async def _require_alive(self) -> None:
        raise NotImplementedError


class CommandNode(ServerNode):
    """A server that the harness starts."""

    def __init__(self, address: Address, daemon: Daemon, log: Path) -> None:
        super().__init__(address)
        self._daemon = daemon
        self._log = log
        self._life: asyncio.Task[None] | None = None
        self._is_hit = False
        self._end = ""
        self._crashed = asyncio.Event()

    async def start(self) -> Target:
        if self._life is not None:
            await self._life
        self._is_hit = False
        try:
            await self._daemon.start()
        except OSError as error:
            raise UsageError(f"the server cannot be started: {error}") from None
        self._life = asyncio.create_task(self._watch())
        return await self._listening()

    async def signal(self, number: int) -> None:
        self._is_hit |= number not in (SIGSTOP, SIGCONT)
        self._daemon.signal(number)

    async def state(self) -> str:
        return self._daemon.state()

    async def lost(self) -> None:
        """Wait until the server crashes, and then raise ClusterError."""
        await self._crashed.wait()
        await self._require_alive()

    async def close(self) -> None:
        """Kill the server, and remove its folder."""
        await self._daemon.close()
        if self._life is not None:
            await self._life

    async def _watch(self) -> None:
        """Wait until the server exits, and note a crash unless a fault has ended it."""
        code = await self._daemon.wait()
        if not self._is_hit:
            self._end = how_ended(code)
            self._crashed.set()

    async def _require_alive(self) -> None:
        if self._crashed.is_set():
            raise ClusterError(f"the server {self._end}: see {self._log}")


class ContainerNode(ServerNode):
    """A server in a container of the user's. Its faults are those of the fixture `containers`."""

    def __init__(self, address: Address, container: find.Container) -> None:
        super().__init__(address)
        self._container = container
        self._fault = AsyncExitStack()
        self._inner_port = next((inner for inner, port in container.published if port == address.port), None)

    async def start(self) -> Target:
        """Start the container if it was killed. The engine may then publish its port under another number."""
        await self._fault.aclose()
        ports = [port for inner, port in (await self._now()).published if inner == self._inner_port]
        if ports and self.address.port not in ports:
            self.address = self.address.at(self.address.host, ports[0])
        return await self._listening()

    async def signal(self, number: int) -> None:
        """Pause the container, let it go on, or kill it."""
        if number == SIGCONT:
            await self._fault.aclose()
        elif number not in (SIGSTOP, SIGKILL):
            raise UsageError(
                f"kingslayer cannot send {Signals(number).name} to a server in a container",
                "give the server's `command` instead of `container`, or leave out this fault",
            )
        else:
            fault = processes.kill if number == SIGKILL else processes.pause
            await self._fault.enter_async_context(fault([self._container]))

    async def state(self) -> str:
        """Return running, paused or dead."""
        state = (await self._now()).state
        return state if state in ("running", "paused") else "dead"

    async def close(self) -> None:
        """Heal a fault that is still active."""
        await self._fault.aclose()

    async def _now(self) -> find.Container:
        """Inspect the container again, and return its current state and ports."""
        return (await asyncio.to_thread(find.look_at, [self._container]))[0]

    async def _require_alive(self) -> None:
        if await self.state() == "dead":
            raise ClusterError(f"the server has exited: see `docker logs {self._container.name}`")


def container_of(server: Server) -> find.Container:
    """Return the container of a server.

    Raises:
        UsageError: none runs, or several do.
        ClusterError: the Docker engine cannot be used.
    """
    found = find.running_now([name_of(server.container)])
    if len(found) > 1:
        raise UsageError(
            "the server must be a single container, but its name matches several: choose one of "
            f"{', '.join(node.name for node in found)}"
        )
    return found[0]


@asynccontextmanager
async def node_of(server: Server, log_path: Callable[[], Path]) -> AsyncIterator[ServerNode]:
    """Yield the node of a server, which is not started yet. `log_path` is called only if it has a command.

    Raises:
        UsageError: there is no such container, or something else listens at the command's address.
    """
    # Let the kernel choose a free port.
    with socket.create_server((LOOPBACK, 0)) as listener:
        port = listener.getsockname()[1]
    address = server.address_with(port)

    node: CommandNode | ContainerNode
    daemon = None
    folder = ""
    if server.container:
        node = ContainerNode(address, container_of(server))
    elif server.command:
        with suppress(OSError):
            await _connect(address)
            raise UsageError(
                f"another server already listens at {address.endpoint}: stop it, or write {{port}} in place of the "
                "port number so that kingslayer picks a free port"
            )
        log = log_path()
        folder = tempfile.mkdtemp(prefix="kingslayer-server-")
        daemon = Daemon(server.command_with(port, folder), log, folder, cwd=server.cwd)
        node = CommandNode(address, daemon, log)
    else:
        yield ServerNode(address)
        return
    try:
        if daemon and server.init:
            await daemon.guard()
            await _init(server.init_with(port, folder), server)
        yield node
    finally:
        await node.close()


async def _init(argv: list[str], server: Server) -> None:
    try:
        await asyncio.wait_for(complete(argv, cwd=server.cwd), START_S)
    except TimeoutError:
        raise ClusterError(f"the server's `init` command did not finish within {START_S:g} s") from None
    except ChildProcessError as error:
        raise ClusterError(f"the server's `init` command {error}") from None
    except OSError as error:
        raise UsageError(f"the server's `init` command cannot be started: {error}") from None


async def set_up(server: Server, address: Address) -> None:
    """Do the step `setup` until it succeeds. A server that listens may still refuse its clients for a while.

    Raises:
        ContractError: it still fails after SETUP_S, or hangs.
        UsageError: its command cannot be executed.
    """
    if not server.setup:
        return
    end_s = time.monotonic() + SETUP_S
    caller = ThreadCaller()
    try:
        while failure := await asyncio.wait_for(_try_setup(server, address, caller), START_S):
            if time.monotonic() > end_s:
                raise ContractError(f"the server's `setup` kept failing for {SETUP_S:g} s; the last attempt {failure}")
            await asyncio.sleep(4 * POLL_S)
    except TimeoutError:
        raise ContractError(f"the server's `setup` did not finish within {START_S:g} s") from None
    finally:
        caller.end()


async def _try_setup(server: Server, address: Address, caller: ThreadCaller) -> str:
    """Return why one try failed; empty if it succeeded."""
    if callable(server.setup):
        try:
            await caller.call(partial(server.setup, address))
        except (TypeError, NameError, AttributeError) as error:
            raise ContractError(f"the server's `setup` function raised {describe(error)}") from error
        except Exception as error:
            return f"raised {describe(error)}"
        return ""
    try:
        await complete(addressed(words_of(server.setup, "the server's setup"), address), cwd=server.cwd)
    except ChildProcessError as error:
        return str(error)
    except OSError as error:
        raise UsageError(f"the server's `setup` command cannot be started: {error}") from None
    return ""


async def _connect(address: Address, keep_s: float = 0.0) -> Target:
    """Open a connection, and return the IP address and the port of its peer.

    Raises:
        OSError: the connection failed, or was closed within `keep_s`, as by Docker's proxy without a server.
    """
    async with asyncio.timeout(CONNECT_S):
        reader, writer = await asyncio.open_connection(address.host, address.port)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(keep_s):
                if not await reader.read(1):
                    raise ConnectionResetError
        return writer.get_extra_info("peername")[0], address.port
    finally:
        writer.transport.abort()
