"""The harness's connection to the agent on a node.

The backends differ only in how they start the agent: by a local command such as `docker run -i …` or `unshare …`, or
over SSH. The agent's files are sent first, over stdin, to a loader of a few lines. So nothing is installed there. After
that, requests and replies are lines of JSON.
"""

from __future__ import annotations

import asyncio
import errno
import functools
import itertools
import json
import os
import weakref
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, Self

import msgspec

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends.programs import LocalProgram, Program
from kingslayer.platforms import after_fork

HELLO_TIMEOUT_S = 60.0  # a busy engine needs some time for many containers
CALL_TIMEOUT_S = 10.0
CLOSE_TIMEOUT_S = 3.0
AGENT = Path(__file__).parents[1] / "agent"
LOADER = """
import json, sys
from importlib.machinery import ModuleSpec
PACKAGES = ("kingslayer", "kingslayer.clusters", "kingslayer.clusters.agent")
class Travelled:
    sources = json.loads(sys.stdin.buffer.read(SIZE))
    def find_spec(self, name, path, target=None):
        if name in self.sources:
            return ModuleSpec(name, self, origin=name, is_package=name in PACKAGES)
    def create_module(self, spec):
        return None
    def exec_module(self, module):
        exec(compile(self.sources[module.__name__], module.__name__, "exec"), module.__dict__)
sys.meta_path.insert(0, Travelled())
from kingslayer.clusters.agent.main import main
main()
"""
"""The program of the node's Python. It reads the agent's files from stdin, so that `import` finds them."""

HINTS = {
    errno.ENOSPC: "free space where the node's folder is (Docker: the engine's data root; netns: the user's cache)",
    errno.EDQUOT: "the disk quota is used up: free space where the node's folder is",
    errno.EACCES: "servers run as a user of their own: other users must be able to read the files that they need",
    errno.ENOENT: "check that the file exists: nodes can read only the host paths passed to the backend's up()",
}


class AgentGone(ClusterError):
    """A node's agent has ended, or the connection to it was cut. The node cannot be used any more."""


class AgentConnection:
    """The connection to one agent. It belongs to the event loop that opened it."""

    def __init__(self, who: str, program: Program) -> None:
        self.who = who
        self.program = program
        self._numbers = itertools.count(1)
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._gone: AgentGone | None = None
        self._hello: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._reader = asyncio.create_task(self._read())
        open_programs.add(program)

    @classmethod
    async def open(
        cls,
        prefix: Sequence[str],
        who: str,
        *,
        python: str = "python3",
        start: Callable[[Sequence[str]], Awaitable[Program]] = LocalProgram.start,
    ) -> Self:
        """Start an agent and wait for its greeting.

        Args:
            prefix: a command line that runs the words after it on the node.
            who: the node's name, for messages.
            python: the node's Python interpreter.
            start: starts a program by its command line.

        Raises:
            ClusterError: the program cannot be started, or the agent does not answer.
        """
        sources = json.dumps(_sources()).encode()
        loader = LOADER.replace("SIZE", str(len(sources)))
        try:
            program = await start([*prefix, python, "-ISuc", loader])
        except OSError as error:
            message = f"{who}: {prefix[0]} cannot be started: {error.strerror}"
            raise ClusterError(message, HINTS.get(error.errno or 0, "")) from error
        connection = cls(who, program)
        try:
            program.write(sources)
            async with asyncio.timeout(HELLO_TIMEOUT_S):
                await connection._hello
        except TimeoutError:
            await connection.close()
            raise ClusterError(
                f"{who}: kingslayer's agent on the node did not answer within {HELLO_TIMEOUT_S:g} s", OVERLOADED
            ) from None
        except BaseException:
            await connection.close()
            raise
        return connection

    async def call(self, cmd: str, *, timeout_s: float = CALL_TIMEOUT_S, **args: Any) -> Any:
        """Send a request and return its result.

        Args:
            cmd: the agent's command, such as "start" or "clock.skew".
            timeout_s: how long to wait for the reply.
            args: the command's arguments.

        Raises:
            AgentGone: the agent has ended.
            ClusterError: the agent refused, or did not answer in time.
        """
        if self._gone is not None:
            raise self._gone
        number = next(self._numbers)
        answer = asyncio.get_running_loop().create_future()
        self._waiting[number] = answer
        try:
            self.program.write(msgspec.json.encode({"id": number, "cmd": cmd, "args": args}) + b"\n")
            async with asyncio.timeout(timeout_s):
                reply = await answer
        except TimeoutError:
            raise ClusterError(
                f"{self.who}: kingslayer's agent on the node did not answer the request {cmd!r} within {timeout_s:g} s",
                OVERLOADED,
            ) from None
        finally:
            del self._waiting[number]
        if "error" in reply:
            raise ClusterError(f"{self.who}: {cmd}: {reply['error']}", HINTS.get(reply.get("errno"), ""))
        return reply["ok"]

    async def lost(self) -> None:
        """Wait until the agent ends.

        Raises:
            AgentGone: it has ended.
        """
        await asyncio.shield(self._reader)
        assert self._gone is not None
        raise self._gone

    async def close(self, *, timeout_s: float = CLOSE_TIMEOUT_S) -> None:
        """Close the agent's stdin, so that it heals every fault and ends. Kill it after `timeout_s`."""
        await self.program.close(timeout_s)
        await self._reader
        open_programs.discard(self.program)

    async def _read(self) -> None:
        """Give every reply to the call that waits for it. At the end of the stream, all calls fail."""
        reason = "kingslayer's agent on the node has ended"
        try:
            while line := await self.program.readline():
                message = json.loads(line)
                if "hello" in message and not self._hello.done():
                    self._hello.set_result(message["hello"])
                elif (answer := self._waiting.get(message.get("id"))) is not None and not answer.done():
                    answer.set_result(message)
        except ValueError as error:
            reason = f"kingslayer's agent on the node sent output that is not a valid reply: {error}"
        last_output = self.program.last_words()
        description = f"{self.who}: {reason}: {last_output}" if last_output else f"{self.who}: {reason}"
        self._gone = AgentGone(description, LOST)
        for answer in [self._hello, *self._waiting.values()]:
            if not answer.done():
                answer.set_exception(self._gone)
        if not self._hello.cancelled():
            self._hello.exception()  # read, so that asyncio does not warn about it


LOST = "find out what stopped the agent, for example the kernel's OOM killer, then run again"
OVERLOADED = "the machine may be overloaded: use fewer nodes, or end other programs"
open_programs: weakref.WeakSet[Program] = weakref.WeakSet()
"""The programs that heal when their input closes. Forks of this process release their pipes."""


@functools.cache
def _sources() -> dict[str, str]:
    """Return the content of the agent's files, by module name."""
    package = "kingslayer.clusters.agent"
    files = {f"{package}.{path.stem}": path.read_text() for path in AGENT.glob("*.py")}
    return {"kingslayer": "", "kingslayer.clusters": "", package: files.pop(f"{package}.__init__"), **files}


def _release_pipes() -> None:
    """In a forked child: release the pipes. While the child kept them, agents would not notice the harness's end.

    The descriptors are replaced and not closed, since the child's copies of their objects will close them again.
    """
    null = os.open(os.devnull, os.O_RDWR)
    for program in list(open_programs):
        for descriptor in program.descriptors():
            os.dup2(null, descriptor)
    os.close(null)


after_fork(_release_pipes)
