"""The program that forks the workers' processes, and the program of such a process.

The fork server has imported kingslayer and pytest, so that a new worker starts quickly. It has not imported the user's
code: each worker does that itself, and so shares no state of a module with the others.

The harness sends the fork server a socket for each new worker, and the process id of each worker that is to be removed.
In the end, the supervisor of the fork server kills what is left.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import select
import signal
import socket
import sys
import traceback
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location
from typing import Any, Final, NamedTuple

from kingslayer.addons.libraries.library.instance import Instance
from kingslayer.addons.libraries.shared.traps import CallBreakpoint
from kingslayer.clusters.processes.channel import Callee
from kingslayer.clusters.processes.frames import encode
from kingslayer.harness.run.signals.hooks import contained
from kingslayer.nemesis.sites import CallAim

PRELOADED: Final = ("pytest", "cloudpickle", "kingslayer.addons.libraries.library.run")
"""What the module of a test imports."""

Modules = Mapping[str, tuple[str | None, list[str] | None]]
"""The file of each module, and its folders if it is a package."""


class WorkerRequest(NamedTuple):
    """Call `load`, or a method of the Instance. With an `aim`, a call has a trap."""

    number: int
    method: str
    args: tuple[Any, ...]
    aim: CallAim | None = None


class GoOn(NamedTuple):
    """Let the call that waits at its trap go on."""

    number: int
    is_cancelled: bool


class _Finder(NamedTuple):
    """Finds the modules that the harness has loaded from outside sys.path, as pytest may do with tests."""

    modules: Modules

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in self.modules:
            return None
        file, folders = self.modules[name]
        if file is None:
            return ModuleSpec(name, None, is_package=True)
        return spec_from_file_location(name, file, submodule_search_locations=folders)


class _Worker:
    """Does the requests of the harness."""

    def __init__(self, channel: Callee) -> None:
        self._channel = channel
        self._paused_calls: dict[int, asyncio.Future[bool]] = {}

    def handle(self, message: WorkerRequest | GoOn) -> None:
        """Start a request, or resume a call that waits at its breakpoint."""
        if isinstance(message, WorkerRequest):
            self._channel.start(message.number, partial(contained, self._call, message))
        elif (decision := self._paused_calls.pop(message.number, None)) and not decision.done():
            decision.set_result(message.is_cancelled)

    async def _call(self, request: WorkerRequest) -> Any:
        """Execute a request. Partial answers report a breakpoint (a str), and the sites that were passed (a set)."""

        async def reached(location: str) -> bool:
            decision = asyncio.get_running_loop().create_future()
            self._paused_calls[request.number] = decision
            self._channel.send_partial(request.number, location)
            return bool(await decision)

        def block(location: str) -> None:
            self._channel.send_partial(request.number, location)
            select.select([self._channel.writer.get_extra_info("socket")], [], [])  # until GoOn comes

        match request.method:
            case "load":
                modules, recipe = request.args
                sys.meta_path.append(_Finder(modules))
                self._instance = Instance(pickle.loads(recipe))  # noqa: S301 - the harness wrote it
                return None
            case "open":
                return await self._instance.open(*request.args)
            case "close":
                return await self._instance.close()
        trap = None if request.aim is None else CallBreakpoint(request.aim, reached, set(), block)
        try:
            return await self._instance.call(request.method, request.args, trap)
        finally:
            if trap is not None and trap.passed:
                self._channel.send_partial(request.number, {*trap.passed})


async def _work(channel: socket.socket) -> None:
    """Run a worker process: send its PID to the harness, and then serve the harness's requests."""
    reader, writer = await asyncio.open_connection(sock=channel)
    writer.write(encode(os.getpid()))
    callee = Callee(reader, writer)
    await callee.serve(_Worker(callee).handle)
    os._exit(0)  # the end of the event loop would wait for the user's tasks


def _fork(channel: int) -> None:
    """Fork a worker that talks over the socket `channel`, in a POSIX session of its own."""
    if os.fork():
        os.close(channel)
        return
    try:
        os.setsid()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.set_inheritable(channel, False)
        asyncio.run(_work(socket.socket(fileno=channel)))
    except BaseException:
        traceback.print_exc()
    os._exit(1)


def _remove(pid: int) -> None:
    os.kill(pid, signal.SIGKILL)
    with suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)
    os.waitpid(pid, 0)


def main() -> None:
    """Serve the harness, whose socket is the standard input, until it ends."""
    for name in PRELOADED:
        import_module(name)
    harness = socket.socket(fileno=0)
    # `received` begins with the data and the file descriptors. A descriptor is the socket of a new worker. Without one,
    # the data is the PID of a worker to remove.
    while (received := socket.recv_fds(harness, 32, 1))[0]:
        if received[1]:
            _fork(received[1][0])
        else:
            _remove(int(received[0]))
    os._exit(0)
