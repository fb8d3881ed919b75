"""The channel of a facet that a client program implements; docs/reference-client-program.md has the protocol."""

from __future__ import annotations

import asyncio
import os
import re
import types
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple, cast

import msgspec

from kingslayer.api.errors import ContractError, Definite, Indefinite, NotLeader
from kingslayer.clusters.processes.supervised import Supervised
from kingslayer.clusters.systems.described.exchanges import shown, tell
from kingslayer.clusters.systems.described.facet import AnsweredNo, Arguments, Unsupported
from kingslayer.clusters.systems.described.methods import Method

LINE_BYTES_MAX: Final = 1 << 24
STDERR_BYTES: Final = 2000
OPEN_S: Final = 10.0
"""How long a program may take to start and to answer `open`."""
NEXT_S: Final = 0.02
"""How long a program may wait for the next items of a stream."""
LAST_WORDS_S: Final = 0.5
"""How long to wait for the exit code and the error output of a program that has ended."""
_NO_FILE: Final = re.compile(r"no such file or directory", re.IGNORECASE)

PROTOCOL: Final = (
    "print one JSON line for each request, and everything else to stderr: "
    "see `kingslayer docs reference-client-program`"
)


class Command(NamedTuple):
    """How to start a client program for one node.

    Attributes:
        argv: its command line.
        env: its variables, besides those of the harness.
        folder: its working directory.
        source: the file and the key that describe it, for messages.
    """

    argv: Sequence[str]
    env: Mapping[str, str]
    folder: Path
    source: str


class Answer(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    """The line with which a program answers a request."""

    type: Literal["ok", "no", "fail", "not_leader", "info", "unsupported"]
    value: Any = msgspec.UNSET
    error: str | None = None
    observed: Any = msgspec.UNSET
    leader: str | None = None


_decode: Final = msgspec.json.Decoder(Answer).decode


class _Process(asyncio.SubprocessProtocol):
    """A running client program. It has at most one request that it has not answered.

    The task `life` starts it, and kills it when the task ends. So it also ends with the event loop.
    """

    def __init__(self, command: Command, first: bytes) -> None:
        self._loop = asyncio.get_running_loop()
        self._command = command
        self._transport: asyncio.SubprocessTransport | None = None
        self._stdout, self._stderr = bytearray(), b""
        self._unsent = first
        self._over, self._exited, self._silent = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self._answer: Answer | None = None
        self._answered = asyncio.Event()
        self._broken: Exception | None = None
        self.life = asyncio.create_task(self._live())

    @property
    def is_over(self) -> bool:
        """Whether the program has ended, or is being killed."""
        return self._over.is_set()

    async def answer(self) -> Answer:
        """Wait for the answer to the last request.

        Raises:
            ContractError: the program has ended, or broke the protocol.
            Indefinite: it was closed.
        """
        await self._answered.wait()
        if self._broken is not None:
            raise self._broken
        assert self._answer is not None
        return self._answer

    async def ask(self, request: bytes) -> Answer:
        """Send a request, and return its answer. The answer to a request that was cancelled is dropped first."""
        await self.answer()
        assert self._transport is not None
        self._answered.clear()
        cast(asyncio.WriteTransport, self._transport.get_pipe_transport(0)).write(request)
        return await self.answer()

    def end(self, why: Exception | None = None) -> None:
        """Let `life` kill the program. From now on, each request raises the first reason that was given."""
        self._broken = self._broken or why or Indefinite("the client was closed")
        self._answered.set()
        self._over.set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.SubprocessTransport, transport)
        cast(asyncio.WriteTransport, self._transport.get_pipe_transport(0)).write(self._unsent)

    def pipe_data_received(self, fd: int, data: bytes | str) -> None:
        assert isinstance(data, bytes)
        if fd == 2:
            self._stderr = (self._stderr + data)[-STDERR_BYTES:]
            return
        self._stdout += data
        while b"\n" in data and (end := self._stdout.find(b"\n")) >= 0:
            line = bytes(self._stdout[:end])
            del self._stdout[: end + 1]
            if line.strip():
                self._take(line)
        if len(self._stdout) > LINE_BYTES_MAX:
            self._break(f"printed a line of more than {LINE_BYTES_MAX >> 20} MiB", PROTOCOL)

    def pipe_connection_lost(self, fd: int, error: Exception | None) -> None:
        if fd == 1:
            self._over.set()

    def process_exited(self) -> None:
        self._exited.set()
        self._over.set()

    def connection_lost(self, error: Exception | None) -> None:
        self._silent.set()

    def _take(self, line: bytes) -> None:
        try:
            answer = answer_in(line)
        except ValueError as error:
            self._break(str(error), PROTOCOL)
            return
        if self._answered.is_set():
            self._break(f"printed {shown(line)!r} without a request", PROTOCOL)
        self._answer = answer
        self._answered.set()

    def _break(self, what: str, hint: str) -> None:
        self.end(ContractError(f"{self._command.source} {what}", hint))

    async def _live(self) -> None:
        argv, env, folder, _ = self._command
        command = Supervised(argv)
        try:
            await command.spawn(
                partial(self._loop.subprocess_exec, lambda: self), cwd=folder, env={**os.environ, **env}
            )
            await command.started()
            await self._over.wait()
            if self._broken is None:
                await self._report_end()
        except OSError as error:
            self._break(
                f"cannot be started: {error.strerror}",
                "check that the file is an executable that can run on this machine",
            )
        finally:
            self.end()
            command.end()
            if self._transport is not None:
                with closing(self._transport):
                    await self._exited.wait()

    async def _report_end(self) -> None:
        assert self._transport is not None
        with suppress(TimeoutError):
            async with asyncio.timeout(LAST_WORDS_S):
                await self._silent.wait()
        code = self._transport.get_returncode()
        how = f"ended with exit code {code}" if code is None or code >= 0 else f"was killed by signal {-code}"
        said = self._stderr.decode(errors="replace").strip()
        hint = 'after an error, the program should answer {"type": "info"} and keep running'
        if _NO_FILE.search(said):
            hint = f"with --exact, list the files that the program reads under `files` in [server]; {hint}"
        self._break("closed its stdout" if code is None else how, f"{hint}. Its stderr:\n{said}" if said else hint)


class Starting(dict[bytes, list[tuple[_Process, asyncio.TimerHandle]]]):
    """Programs that have not connected yet when their client gave up, by their request `open`.

    The next client takes one over. Otherwise a program that starts slowly, as on a JVM, would never get to work, and
    the clients of a dead node would start processes all the time.
    """

    def leave(self, request: bytes, process: _Process) -> None:
        """Keep a program for OPEN_S."""
        self.setdefault(request, []).append((process, asyncio.get_running_loop().call_later(OPEN_S, process.end)))

    def take(self, request: bytes) -> _Process | None:
        """Return a program that has got this request, if there is one."""
        waiting = self.get(request, [])
        while waiting:
            process, expiry = waiting.pop(0)
            expiry.cancel()
            if not process.is_over:
                return process
        return None


class ProgramChannel:
    """One process of a client program, as one client of one node; see Channel.

    Args:
        command: starts the program.
        facet: the name of the facet.
        node: what the request `open` tells about the node and the cluster.
        starting: shared by all clients of the system.
    """

    def __init__(self, command: Command, facet: str, node: Mapping[str, Any], starting: Starting) -> None:
        self.source = command.source
        self._command = command
        self._facet = facet
        self._node = node
        self._starting = starting
        self._process: _Process | None = None

    async def open(self) -> None:
        """Start the program, and let it connect."""
        request = self._line("open", self._node)
        taken = self._starting.take(request)
        process = taken or _Process(self._command, request)
        try:
            answer = await process.answer()
            if taken and answer.type != "ok":
                answer = await process.ask(request)
            result_of(answer)
            self._process = process
        except Unsupported:
            what = f"{self.source} does not support the facet {self._facet}"
            raise ContractError(
                what, f"implement it in the program, or remove {self._facet} from `facets` in [client]"
            ) from None
        finally:
            if self._process is None:
                self._starting.leave(request, process)

    async def close(self) -> None:
        """Kill the program. It must not say goodbye: that could release a lock behind the history's back."""
        process, self._process = self._process, None
        if process is not None:
            process.end()
            await asyncio.wait([process.life])

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """See Channel."""
        value = await self.call(method.name, arguments)
        is_missing = value is msgspec.UNSET
        if (is_missing and method.may_be_none) or (value is False and method.returns is types.NoneType):
            what = f"{self.source} answered {method.name} with ok and {'no value' if is_missing else 'the value false'}"
            raise ContractError(what, 'answer {"type": "no"} for a missing key, or for a comparison that failed')
        return None if is_missing else value

    async def stream(self, method: Method, arguments: Arguments) -> AsyncIterator[Any]:
        """See Channel. The program is asked for the items, so it needs no thread, and answers each line with one."""
        await self.call(method.name, arguments)
        while True:
            items = await self.call("next", {"wait_s": NEXT_S}) or []
            if not isinstance(items, list):
                raise ContractError(
                    f"{self.source} answered the request `next` with {shown(items)}, which is not a list",
                    "make the program answer `next` with a list of items",
                )
            for item in items:
                yield item
            if not items:
                await asyncio.sleep(NEXT_S / 4)  # the program need not wait

    async def call(self, name: str, arguments: Arguments) -> Any:
        """Send one request, and return the value of its answer, or msgspec.UNSET. It raises what `ask` does."""
        if self._process is None:
            raise Definite("the request was not sent, because the client program is not running")
        tell("request", line := self._line(name, arguments))
        tell("answer", answer := await self._process.ask(line))
        return result_of(answer)

    def _line(self, name: str, arguments: Mapping[str, Any]) -> bytes:
        return msgspec.json.encode({"facet": self._facet, "f": name, **arguments}) + b"\n"


def answer_in(line: bytes) -> Answer:
    """Return the answer in a line.

    Raises:
        ValueError: there is none. The text says what the program did: "printed …".
    """
    try:
        return _decode(line)
    except (ValueError, RecursionError) as error:
        why = str(error).replace("`", "")
        raise ValueError(f"printed {shown(line)!r}, which is not a valid answer ({why})") from None


def result_of(answer: Answer) -> Any:
    """Return the value of an answer, or msgspec.UNSET.

    Raises:
        OpError, Unsupported: its type is not ok.
    """
    if answer.type == "ok":
        return answer.value
    if answer.type == "unsupported":
        raise Unsupported
    error = answer.error or f"the client program answered {answer.type}"
    if answer.type == "not_leader":
        raise NotLeader(error, leader=answer.leader)
    if answer.type == "no":
        raise AnsweredNo(error, answer.observed)
    raise Definite(error, answer.observed) if answer.type == "fail" else Indefinite(error)
