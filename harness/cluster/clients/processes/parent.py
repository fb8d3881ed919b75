"""Starts the subprocesses that host clients, and provides local proxies for those clients.

SIGSTOP stops such a process in the middle of any operation, with the background threads of its client libraries. A
pause inside the harness could not do that. Calls to a stopped process wait, and time out as `info`.
"""

from __future__ import annotations

import asyncio
import itertools
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterator, Mapping, Sequence
from subprocess import PIPE
from typing import Any, Final

from kingslayer.api.errors import ClusterError, Indefinite
from kingslayer.api.protocols import Node
from kingslayer.checkers.words import how_ended
from kingslayer.clusters.backends.client_names import files_for_clients
from kingslayer.clusters.processes.channel import Caller
from kingslayer.clusters.processes.frames import (
    ALIVE,
    Ask,
    CallAnswer,
    Forget,
)
from kingslayer.clusters.processes.supervised import Supervised
from kingslayer.harness.cluster.clients.processes.child import NodeAddress, Setting
from kingslayer.options.config import RunConfig

START_S: Final = 20.0
"""How long a process may take to start Python and import the system's client library, even on a busy machine."""
COMMAND: Final = (
    sys.executable,
    "-c",
    "import gc; gc.disable(); from kingslayer.harness.cluster.clients.processes.child import main; main()",
)

LOST: Final = (
    "see the error output of that process above; if there is none, check whether it was killed, for example for "
    "lack of memory, then run again"
)

_GONE: Final = "the client process has ended"


class ClientHost:
    """A handle to a subprocess that hosts clients, so that faults can freeze them.

    Attributes:
        name: c1, c2, …
    """

    def __init__(self, name: str, command: Supervised, process: asyncio.subprocess.Process) -> None:
        self.name = name
        self._command = command
        self._process = process
        assert process.stdin is not None
        assert process.stdout is not None
        self.channel = Caller(process.stdout, process.stdin, self._fail_calls)

    @classmethod
    async def start(cls, name: str, setting: Setting) -> ClientHost:
        """Start a subprocess, and wait until it is ready to create clients.

        Raises:
            ClusterError: the process does not answer.
        """
        command = Supervised(COMMAND, etc=files_for_clients())
        try:
            process = await command.spawn(asyncio.create_subprocess_exec, stdin=PIPE, stdout=PIPE)
        except BaseException:
            command.end()
            raise

        host = cls(name, command, process)
        try:
            # Call 0 carries the setting. The process answers it when it is ready.
            with host.channel.call(0, setting) as answers:
                async with asyncio.timeout(START_S):
                    await command.started()
                    answer = await answers.get()
        except TimeoutError:
            answer = CallAnswer(0, error=Indefinite(f"no answer within {START_S:g} s"))
        except BaseException:
            await host.end()
            raise

        if answer.error is not None:
            await host.end()
            raise ClusterError(
                f"client process {name} did not start: {answer.error}", "see the error output of that process above"
            )
        return host

    @property
    def pid(self) -> int:
        """The PID of the client process."""
        return self._command.pid

    def signal(self, number: int) -> None:
        """Send a signal to the process, if it still runs."""
        self._command.signal(number)

    def state(self) -> str:
        """Return the state of the process: running, paused or dead."""
        return self._command.state()

    async def lost(self) -> None:
        """Wait until the client process exits unexpectedly, and then raise.

        Raises:
            ClusterError: the process has exited.
        """
        # The task that reads the answers ends with the process. Cancelling this wait must not cancel that task.
        await asyncio.shield(self.channel.reading)
        raise ClusterError(f"the client process {self.name} {how_ended(await self._process.wait())}", LOST)

    async def end(self) -> None:
        """Kill the process, even if it is stopped."""
        self._command.end()
        await self._process.wait()
        self._fail_calls()
        self.channel.reading.cancel()
        await asyncio.gather(self.channel.reading, return_exceptions=True)

    def _fail_calls(self) -> None:
        """End all open calls with an unknown outcome, because the process may have sent their requests."""
        self.channel.fail(Indefinite(_GONE))


class HostedFacet:
    """A proxy that forwards method calls to a client in a subprocess."""

    def __init__(self, host: ClientHost, name: str, node: str, addresses: Mapping[str, str]) -> None:
        self._host = host
        self._facet = host.channel.next_number()
        self._name = name
        self._node = node
        self._addresses = addresses

    async def open(self) -> None:
        """Create the real client in its subprocess, and open it."""
        await _Pending(self._host, self._facet, "open", (self._name, self._node, dict(self._addresses)))

    async def close(self) -> None:
        """Ask the subprocess to close the real client. Do not wait, because the subprocess may be frozen."""
        self._host.channel.send(Forget(self._facet))

    async def alive(self) -> None:
        """Wait until the client process answers a ping, which it cannot do while it is frozen."""
        await _Pending(self._host, ALIVE, "alive", ())

    def __getattr__(self, method: str) -> Any:
        """Treat any public name as a method of the real client, so that one proxy serves each kind of client."""
        if method.startswith("_"):
            raise AttributeError(method)
        return lambda *args: _Pending(self._host, self._facet, method, args)


class _Pending:
    """A lazy remote method call, which is sent when it is awaited or, for a streaming method, iterated."""

    def __init__(self, host: ClientHost, facet: int, method: str, args: tuple[Any, ...]) -> None:
        self._host = host
        self._ask = Ask(host.channel.next_number(), facet, method, args)
        self._stream: AsyncGenerator[Any, None] | None = None

    def __await__(self) -> Generator[Any, None, Any]:
        return self._once().__await__()

    async def _once(self) -> Any:
        """Send the call, and return its only answer, or raise the client's error."""
        with self._host.channel.call(self._ask.number, self._ask) as answers:
            answer = await answers.get()
        return answer.result()

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        if self._stream is None:
            self._stream = self._items()
        return await anext(self._stream)

    async def aclose(self) -> None:
        """End the iteration early."""
        if self._stream is not None:
            await self._stream.aclose()

    async def _items(self) -> AsyncGenerator[Any, None]:
        """Send the call of a streaming method, and yield its items."""
        with self._host.channel.call(self._ask.number, self._ask) as answers:
            answer = await answers.get()
            while not answer.last:
                yield answer.result()
                answer = await answers.get()
        answer.result()  # the last answer has no item, but raises the error that ended the stream


class Hosts:
    """The pool of a run's client processes. New clients are assigned to them round-robin.

    Attributes:
        hosts: the processes by name.
    """

    def __init__(self) -> None:
        self.hosts: dict[str, ClientHost] = {}
        self._round_robin: Iterator[ClientHost] = iter(())

    async def start(self, count: int, config: RunConfig, nodes: Sequence[Node]) -> None:
        """Start `count` subprocesses to host the clients of these nodes.

        Raises:
            ClusterError: a process does not start.
        """
        addresses = {node.name: NodeAddress(node.name, node.ip, node.folder) for node in nodes}
        setting = Setting(config.system, config.version, dict(config.options), addresses)
        names = [f"c{number}" for number in range(1, count + 1)]
        started = await asyncio.gather(*(ClientHost.start(name, setting) for name in names), return_exceptions=True)
        # Keep the processes that have started even if others have failed, so that `end` kills them.
        self.hosts = {host.name: host for host in started if isinstance(host, ClientHost)}
        self._round_robin = itertools.cycle(self.hosts.values())
        for result in started:
            if isinstance(result, BaseException):
                raise result

    def facet(self, name: str, node: str, addresses: Mapping[str, str] = {}) -> HostedFacet:
        """Return a proxy for a new, unopened client of `node`, hosted in the next process in round-robin order.

        `addresses` are the present ones of the nodes, which may have moved since the start.
        """
        return HostedFacet(next(self._round_robin), name, node, addresses)

    async def end(self) -> None:
        """Kill all processes."""
        hosts = self.hosts
        self.hosts = {}
        await asyncio.gather(*(host.end() for host in hosts.values()))
