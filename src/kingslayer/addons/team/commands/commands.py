"""Commands that agents run. None outlives its agent: see supervisor.py."""

from __future__ import annotations

import asyncio
import os
import re
import secrets
import shutil
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from math import inf
from pathlib import PurePath
from typing import IO, Any, Final, NamedTuple

from kingslayer.addons.team.leases import belief
from kingslayer.addons.team.storage.calls import LOG
from kingslayer.api.errors import UsageError
from kingslayer.platforms.processes import kill_family

STOP_S: Final = 5.0
"""How long a command may take to end after SIGTERM."""
TAIL_BYTES: Final = 4000
RESULT_BYTES: Final = 100_000
TICK_S: Final = 0.2
TASK: Final = "{task}"
_SCRIPT_OPTIONS: Final = {
    r"(r?ba|da|z|k|mk|a|t?c|fi|ya)?sh(-?[\d.]+)?|python[\d.]*|pypy[\d.]*": r"-[a-zA-Z]*c[a-zA-Z]*|--command",
    r"su|runuser|flock|script|sg|nix-shell|npx|nu|pwsh": r"-[a-z]*c|--?[cC]ommand|--run|--call",
    r"node|nodejs|bun|perl|ruby|lua|php|Rscript": r"-[a-z]*[eE]|-[pr]|--eval|--print",
}
"""By the names of programs, the options that take a script."""


class CommandEnd(NamedTuple):
    """How a command ended.

    Attributes:
        code: its exit code; 128 and the number of the signal if a signal ended it.
        output: the end of what it printed, if that was kept.
        stdout: what it printed on its standard output, if that was kept: the last RESULT_BYTES.
    """

    code: int
    output: str
    stdout: str = ""


def require(command: Sequence[str]) -> None:
    """Check that a program exists, before anybody waits for it.

    Raises:
        UsageError: it does not.
    """
    if shutil.which(command[0]) is None:
        raise UsageError(f"there is no command {command[0]!r}", "check that it is installed and on your PATH")


def require_task_outside_scripts(command: Sequence[str]) -> None:
    """Check that the text of a task would not become part of a script. `sh -c {task}` asks for that, and passes.

    Raises:
        UsageError: it would.
    """
    for index, word in enumerate(command):
        name = PurePath(word).name
        rest = command[index + 1 :]
        if any(TASK in script for script in _scripts(name, rest)):
            hint = 'in a shell script, write "$KINGSLAYER_TASK" instead; other languages can read that variable, too'
            if name == "ssh":
                hint = """send the text on stdin: sh -c 'printf %s "$KINGSLAYER_TASK" | ssh HOST COMMAND'"""
            raise UsageError(
                f"the placeholder {TASK} cannot be used inside a script for {name}, "
                f"because {name} would run parts of a task's text as code",
                hint,
            )


def _scripts(program: str, words: Sequence[str]) -> Sequence[str]:
    """Return the arguments that a program reads as code."""
    if program == "ssh":  # it joins them into a script for the remote shell
        return words
    option = next((option for names, option in _SCRIPT_OPTIONS.items() if re.fullmatch(names, program)), "")
    # These programs allow one operand before the option, as in `su USER -c SCRIPT`.
    operands_left = int(program in ("su", "runuser", "flock", "script", "sg", "nix-shell"))
    takes_script = False
    for previous, word in pairwise(["", *words] if option else []):
        is_option = word.startswith(("-", "+"))
        if is_option and TASK in word and re.match(option, word):  # the script is joined to its option
            return [word]
        if is_option:
            takes_script |= bool(re.fullmatch(option, word))
        elif not re.fullmatch(r"[-+][a-z]*[oOWX]|--rcfile", previous):  # else the word is that option's value
            if takes_script:
                return [] if word == TASK else [word]
            if (operands_left := operands_left - 1) < 0:
                break  # a program or a script file, whose own arguments follow
    return []


async def run(
    command: Sequence[str],
    variables: Mapping[str, str],
    *,
    output: IO[bytes] | int | None = None,
    stop_s: float = STOP_S,
    until_s: Callable[[], float] = lambda: inf,
    pauses: bool = False,
    is_talking: bool = False,
) -> CommandEnd:
    """Run a command until it ends. If this is cancelled, or this process dies, the command is ended.

    Args:
        command: the program and its arguments. No shell reads them.
        variables: more environment variables.
        output: where it writes to: a file, or the same as this process. With PIPE, its output is shown as it comes, and
            its end is returned.
        stop_s: how long it may take to end when it is told to, in seconds.
        until_s: returns when the command must have ended, on the clock belief.now_s.
        pauses: at that time it is only paused, until `until_s` returns a later one.
        is_talking: it may use the terminal, if there is one: to read what somebody types, or to draw on it.
    """
    terminal = os.dup(0) if is_talking and os.isatty(0) else None
    supervisor_args = (
        str(stop_s),
        str(until_s()),
        "pause" if pauses else "end",
        "-" if terminal is None else str(terminal),
    )
    mark = f"KINGSLAYER_COMMAND_{secrets.token_hex(8)}"
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "kingslayer.addons.team.commands.supervisor", *supervisor_args, mark), *command,
        stdin=PIPE, stdout=output, stderr=output, env={**os.environ, **variables},
        start_new_session=terminal is None, pass_fds=() if terminal is None else (terminal,),
    )  # fmt: skip
    if terminal is not None:
        os.close(terminal)

    tail = _Tail(TAIL_BYTES)
    stdout = _Tail(RESULT_BYTES)
    copying = [
        asyncio.create_task(_copy(source, target, tails))
        for source, target, tails in (
            (process.stdout, sys.stdout.buffer, (tail, stdout)),
            (process.stderr, sys.stderr.buffer, (tail,)),
        )
        if source is not None
    ]
    try:
        await _watch(process, until_s, pauses=pauses)
        if copying:
            await asyncio.wait(copying, timeout=STOP_S)
    finally:
        assert process.stdin is not None
        process.stdin.close()  # this tells the supervisor to end the command
        await ended(asyncio.create_task(process.wait()))
        if (process.returncode or 0) < 0:  # the supervisor was killed
            kill_family(mark, process.pid)
        for task in copying:
            task.cancel()

    code = process.returncode or 0
    truncation_note = f"[the first {stdout.dropped:,} bytes are left out]\n" if stdout.dropped else ""
    return CommandEnd(code if code >= 0 else 128 - code, tail.text, truncation_note + stdout.text)


async def ended(ending: asyncio.Task[Any]) -> None:
    """Wait until a task has ended, and only then pass on a cancellation of this wait.

    Afterwards the agent tells other agents that they can begin, so it must not go on early.
    """
    cancelled = None
    while not ending.done():
        try:
            await asyncio.wait([ending])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled:
        raise cancelled


class _Tail:
    """The last bytes of some output."""

    def __init__(self, bytes_max: int) -> None:
        self.dropped = 0
        self._bytes_max = bytes_max
        self._data = bytearray()

    @property
    def text(self) -> str:
        return self._data.decode(errors="replace")

    def add(self, data: bytes) -> None:
        self._data += data
        self.dropped += max(0, len(self._data) - self._bytes_max)
        del self._data[: -self._bytes_max]


async def _watch(process: Process, until_s: Callable[[], float], *, pauses: bool) -> None:
    """Wait for the supervisor to exit. Send it each new deadline, and log when the command pauses or goes on."""
    assert process.stdin is not None
    sent_deadline_s = until_s()
    was_paused = False
    ending = asyncio.create_task(process.wait())
    while not (await asyncio.wait([ending], timeout=TICK_S))[0]:  # the set of finished tasks
        if (deadline_s := until_s()) != sent_deadline_s:
            sent_deadline_s = deadline_s
            with suppress(OSError):
                process.stdin.write(f"{deadline_s}\n".encode())
        if pauses and (is_paused := belief.now_s() >= deadline_s) != was_paused:
            was_paused = is_paused
            LOG.warning("the command %s", "is paused until the service renews its lease" if is_paused else "goes on")


async def _copy(source: asyncio.StreamReader, target: IO[bytes], tails: Sequence[_Tail]) -> None:
    """Show the output as it comes, and keep its end."""
    while data := await source.read(1 << 16):
        for tail in tails:
            tail.add(data)
        with suppress(OSError):  # nobody reads it any more
            target.write(data)
            target.flush()
