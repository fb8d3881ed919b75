"""The nodes: processes that read messages on stdin, write messages on stdout, and log on stderr."""

from __future__ import annotations

import asyncio
import errno
import os
import re
import shutil
import signal
from collections.abc import Callable, Container
from functools import partial
from subprocess import PIPE
from typing import BinaryIO, Final, Self, cast

import msgspec

from kingslayer.addons.maelstrom.network import Body, MaelstromNetwork, Packet
from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.tracebacks import log_of
from kingslayer.api.errors import ContractError, UsageError
from kingslayer.checkers.words import how_ended
from kingslayer.clusters.processes.supervised import Supervised
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.store import RunFolder
from kingslayer.options.limits import size_in_words
from kingslayer.reports.words import cut
from kingslayer.text.quoting import command_line

LINE_BYTES_MAX: Final = 64 << 20
SHOWN_CHARS: Final = 200
LAST_OUTPUT_S: Final = 0.2
"""The end of a node is reported this much later: its last output may show the cause."""


class _Line(msgspec.Struct, gc=False):
    src: str
    dest: str
    body: Body


_decode = msgspec.json.Decoder(_Line).decode


def malformed(node: str, number: int, text: bytes, expected: str) -> str:
    """Return the sentence about a wrong line in the output of a node."""
    shown = cut(text[: 4 * SHOWN_CHARS].decode(errors="replace"), SHOWN_CHARS)
    return f"node {node}, line {number} of stdout: expected {expected}, but got: {shown}"


def _parse(line: bytes, addresses: Container[str]) -> _Line | str:
    """Return the message in a line, or else what was expected."""
    if len(line) > LINE_BYTES_MAX:
        return f"a line of at most {size_in_words(LINE_BYTES_MAX)}"
    try:
        message = _decode(line)
    except msgspec.ValidationError as error:
        return f'a JSON object with "src", "dest" and "body" ({error})'
    except (msgspec.DecodeError, ValueError, RecursionError):
        return "one JSON object"
    if message.src not in addresses:
        return 'the node\'s own id as "src"'
    return message if message.dest in addresses else 'a node, a client or a service as "dest"'


def _cause(log: str) -> str:
    """Return the last line of a log that names an error, or else its last line. A backtrace may follow the error."""
    lines = log.strip().splitlines() or [""]
    errors = [line for line in lines if re.search(r"Error\b|Exception\b|panic(:|ked)|^fatal error", line)]
    return (errors or lines)[-1].strip()


def find_program(name: str) -> str:
    """Return the path of a program: a file, or else a command on the PATH.

    Raises:
        UsageError: there is none, or it is not executable.
    """
    path = os.path.expanduser(name)
    if os.path.isfile(path):
        if not os.access(path, os.X_OK):
            raise UsageError(f"--bin {name} is not executable", f"run chmod +x {command_line([name])}")
        return os.path.abspath(path)
    if found := shutil.which(name):
        return found
    program, _, arguments = name.partition(" ")
    hint = f"arguments come last: --bin {program} -- {arguments}" if arguments else "build it first, and give its path"
    raise UsageError(f"--bin {name}: no such program", hint)


class _Node(asyncio.SubprocessProtocol):
    """Connects one process to the network. A malformed line, or the end of the process, ends the run."""

    def __init__(
        self, name: str, network: MaelstromNetwork, log: BinaryIO, show: Callable[[str], None], stop: Stop
    ) -> None:
        self._name = name
        self._network = network
        self._log = log
        self._show = show
        self._stop = stop
        self._loop = asyncio.get_running_loop()
        self._input = bytearray()
        self._partial_lines = {1: bytearray(), 2: bytearray()}
        self._lines = 0
        self._held: list[Packet] | None = None
        self._encode_into = msgspec.json.Encoder().encode_into
        self._exited = asyncio.Event()
        self.is_needed = True
        self.may_end = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._process = cast(asyncio.SubprocessTransport, transport)
        self._stdin = cast(asyncio.WriteTransport, self._process.get_pipe_transport(0))
        self._network.receivers[self._name] = self._receive_init

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        """Split output into lines: stdout goes to the network, and stderr to the log."""
        with self._stop.on_error():
            buffer = self._partial_lines[fd]
            buffer += data
            if self.is_needed and (b"\n" in data or len(buffer) > LINE_BYTES_MAX):
                lines = bytes(buffer).split(b"\n")
                # Keep the unfinished last line. An overlong line without a newline is handled as it is.
                buffer[:] = lines.pop() if len(lines) > 1 else b""
                is_stdout = fd == 1
                handle_line = self._send if is_stdout else self._echo
                for line in lines:
                    handle_line(line)

    def process_exited(self) -> None:
        self._exited.set()
        self._loop.call_later(LAST_OUTPUT_S, self._report_exit)

    def release(self) -> None:
        """Report an exit that has already happened, and accept any later exit."""
        self._report_exit()
        self.is_needed = False

    async def close(self) -> None:
        """Wait for the end of the killed process, and close its pipes."""
        await self._exited.wait()
        if not self._stdin.is_closing():
            self._stdin.abort()
        self._process.close()
        self._network.set_unread(self._name, 0)

    def _send(self, line: bytes) -> None:
        """Send a line of stdout as a message. Raise ContractError if the line is malformed and not blank."""
        self._lines += 1
        if self._held is not None:
            self._deliver_held_messages()
        parsed = _parse(line, self._network.receivers)
        if not isinstance(parsed, str):
            self._network.send(parsed.src, parsed.dest, parsed.body, self._name, self._lines)
        elif line.strip():
            hint = "print one message on each line of stdout, and everything else on stderr"
            raise ContractError(malformed(self._name, self._lines, line, parsed), hint if "JSON" in parsed else "")

    def _echo(self, line: bytes) -> None:
        self._log.write(line + b"\n")
        self._show(f"{self._name}: {line.decode(errors='replace')}")

    def _receive_init(self, packet: Packet) -> None:
        """Pass on `init`, and hold all further messages until the node has written its first line.

        Many nodes handle each message in a thread. They would answer a faster node before they know their own id.
        """
        self._receive(packet)
        self._held = []
        self._network.receivers[self._name] = self._held.append

    def _deliver_held_messages(self) -> None:
        for packet in self._held or ():
            self._receive(packet)
        self._held = None
        self._network.receivers[self._name] = self._receive

    def _receive(self, packet: Packet) -> None:
        """Append a message to the buffer for the node's stdin."""
        if not self._input:
            self._loop.call_soon(self._flush)  # one system call for all messages of this turn of the loop
        self._encode_into(packet.message, self._input, -1)
        self._input += b"\n"

    def _flush(self) -> None:
        if not self._stdin.is_closing():
            self._stdin.write(bytes(self._input))
        self._input.clear()
        self._network.set_unread(self._name, self._stdin.get_write_buffer_size())

    def _report_exit(self) -> None:
        """Fail the run if the process has exited unexpectedly, and quote the cause from the end of its log."""
        if self.is_needed and not self.may_end and (code := self._process.get_returncode()) is not None:
            log_bytes = self._log.seek(0, os.SEEK_END)
            self._log.seek(max(0, log_bytes - 4096))
            cause = _cause(self._log.read().decode(errors="replace"))
            message = f"node {self._name} {how_ended(code)} before the test was over"
            message += f"; it wrote to stderr: {cut(cause, SHOWN_CHARS)}" if cause else ""
            hint = "" if code else "a node must keep reading stdin; "
            self._stop.fail(ContractError(message, f"{hint}its log is {self._log.name}"))


class Processes:
    """The processes of all nodes. The end of the `async with` block kills them, and all processes that they started.

    Args:
        options: name the program and the nodes.
        folder: gets their logs.
        show: gets the lines of --log-stderr.
        stop: gets the failure of a node.
    """

    def __init__(
        self, options: Options, network: MaelstromNetwork, folder: RunFolder, show: Callable[[str], None], stop: Stop
    ) -> None:
        self.names = options.names
        self._options = options
        self._network = network
        self._folder = folder
        self._show = show
        self._stop = stop
        self._logs: dict[str, BinaryIO] = {}
        self._commands: dict[str, Supervised] = {}
        self._nodes: dict[str, _Node] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        try:
            await asyncio.gather(*map(self._end, [*self._commands]))
        finally:
            for log in self._logs.values():
                log.close()

    async def start_all(self) -> None:
        """Start the processes of all nodes at once. It raises as `start` does."""
        for failure in await asyncio.gather(*map(self.start, self.names), return_exceptions=True):
            if failure is not None:
                raise failure

    async def start(self, name: str) -> None:
        """Start the process of a node that is not running.

        Raises:
            UsageError: the program does not start.
        """
        options = self._options
        if name not in self._logs:
            self._logs[name] = self._folder.write(log_of(name), b"").open("a+b", buffering=0)
        await self._end(name)
        command = Supervised([find_program(options.bin), *options.args])
        self._commands[name] = command
        protocol_factory = partial(_Node, name, self._network, self._logs[name], self._show, self._stop)
        stderr = PIPE if options.log_stderr else self._logs[name]
        try:
            start = partial(asyncio.get_running_loop().subprocess_exec, protocol_factory)
            _, self._nodes[name] = await command.spawn(start, stderr=stderr)
            await command.started()
        except OSError as error:
            if node := self._nodes.get(name):
                node.is_needed = False
            hint = (
                "a script must begin with #! and an installed interpreter; a binary must be built for "
                "this machine's OS and CPU"
            )
            hint = hint if error.errno in (errno.ENOENT, errno.ENOEXEC) else ""
            raise UsageError(f"--bin {options.bin} cannot be started: {error.strerror}", hint) from None

    async def signal(self, name: str, number: int) -> None:
        """Send a signal to a node and its children. If the node ends of it, that is not a failure."""
        if number == signal.SIGKILL:
            self._nodes[name].release()
        self._nodes[name].may_end |= number not in (signal.SIGSTOP, signal.SIGCONT)
        await asyncio.to_thread(self._commands[name].signal, number)

    async def state(self, name: str) -> str:
        """Return running, paused or dead. Like `signal`, it runs `ps` on macOS, which must not stall the network."""
        return await asyncio.to_thread(self._commands[name].state)

    async def _end(self, name: str) -> None:
        """Kill what is left of a node, and close its pipes."""
        if node := self._nodes.pop(name, None):
            node.release()
        if command := self._commands.pop(name, None):
            command.end()
        if node:
            await node.close()
