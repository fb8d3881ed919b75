"""A user's commands that run to their end, such as the one that prepares a server's tables."""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Sequence
from subprocess import DEVNULL
from tempfile import TemporaryFile
from typing import Any, Final

from kingslayer.api.errors import UsageError
from kingslayer.checkers.words import how_ended
from kingslayer.clusters.processes.supervised import Supervised
from kingslayer.reports.words import cut
from kingslayer.text.printable import one_line

Command = str | Sequence[str | int | os.PathLike[str]]
"""A list of words, or a line that is split as a shell would."""

ADDRESS: Final = "{address}"
SERVER: Final = "KINGSLAYER_SERVER"
"""A program finds the server's address in place of ADDRESS in its command, and in this variable of its environment."""


def words_of(command: Command, what: str) -> list[str]:
    """Return the words of a command. `what` names it in a message.

    Raises:
        UsageError: the command is empty or malformed.
    """
    try:
        words = shlex.split(command) if isinstance(command, str) else [*map(str, command)]
    except (ValueError, TypeError) as error:
        raise UsageError(f"{what} is not a valid command line: {error}") from None
    if not words:
        raise UsageError(f"{what} is empty")
    return words


def last_words(output: bytes) -> str:
    """Return the end of a message about a program that failed: a colon and the last line that it printed, if any.

    Indented lines are passed over, because they are mostly a stack trace below the error.
    """
    lines = output.decode(errors="replace").strip().splitlines()
    last_line = next((line for line in reversed(lines) if line[:1].strip()), "")
    return f": {one_line(cut(last_line.strip(), 200))}" if last_line else ""


async def complete(argv: Sequence[str], **options: Any) -> None:
    """Run a command to its end. None of its processes is left afterwards, also if this is cancelled.

    Args:
        argv: the command.
        options: keyword arguments for its process, such as `cwd`.

    Raises:
        ChildProcessError: its exit code is not 0. The text begins with a verb: "ended with …".
        OSError: it cannot be executed.
    """
    command = Supervised(argv)
    process = None
    with TemporaryFile() as output:
        try:
            streams = {"stdin": DEVNULL, "stdout": output, "stderr": output}
            process = await command.spawn(asyncio.create_subprocess_exec, **streams, **options)
            await command.started()
            code = await process.wait()
        finally:
            command.end()
            if process is not None:
                await process.wait()
        if code:
            output.seek(0)
            raise ChildProcessError(f"{how_ended(code)}{last_words(output.read())}")
