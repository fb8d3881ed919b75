"""Implements TOML keys such as `ready` and `setup`: steps that connect to a port, send HTTP or run a command."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Any, Final

import msgspec

from kingslayer.api.errors import OpError, UsageError
from kingslayer.clusters.processes.supervised import Supervised
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.exchanges import both_ends
from kingslayer.clusters.systems.described.keys import Words
from kingslayer.clusters.systems.described.ports import Port, port_in
from kingslayer.clusters.systems.described.requests import RequestTable, RequestTemplate, ResponsePath, reply_summary
from kingslayer.clusters.systems.described.tables import require_keys, table
from kingslayer.clusters.systems.described.templates import Values
from kingslayer.clusters.systems.shared.http import HttpConnection, Reply
from kingslayer.text.quoting import command_line

MACHINE_PID: Final = "pid of the machine"
"""A key in a node's placeholder values: a process of this host that has the node's mounts, if there is one."""
_LINK_FOLDER: Final = 'mount -t tmpfs none "${1%/*}" && ln -s "$2" "$1" && shift 2 && exec "$@"'
"""Runs a command with a link in the place of a node's folder. Only that command sees the link."""

SendStep = Callable[[Values], Awaitable[Reply]]
"""Runs a step with a node's placeholder values, and returns the response. For a command, the body is its stdout.

It raises OSError, with the reason, if the step did not succeed.
"""


class CommandTable(msgspec.Struct, kw_only=True):
    """A step that is a command, written as a table."""

    command: Words
    """A command that runs on your machine, in the folder of the description.

    Its standard output is its answer. It does not get the `env` of `[server]`, so begin it with `env` to set variables.
    Only on the backend netns can it use files and Unix sockets in `{folder}`.
    """


def step_of(raw: Any, description: Description, where: str, more: Collection[str] = ()) -> SendStep:
    """Parse a TOML value into a SendStep: a port to connect to, an HTTP request, or a command.

    Args:
        raw: the value of the key.
        where: the file and the key, for messages.
        more: the placeholders that the step may have besides those of the description.

    Raises:
        UsageError: the description is wrong.
    """
    known = (*description.placeholders, *more)
    if isinstance(raw, dict) and "command" in raw:
        require_keys(raw, CommandTable.__struct_fields__, (), where)
        return _command(raw["command"], description, known, where)
    port = port_in(raw)
    if port is not None:
        return partial(_connect, Port(port, where))

    # "/health" would otherwise be taken for the path of a program.
    if isinstance(raw, str) and re.fullmatch(r"(:\d+)?/[\w-]+", raw) and not Path(raw).exists():
        raise UsageError(f"{where}: {raw} is neither a program nor a request", f'add a method, as in "GET {raw}"')
    if isinstance(raw, str) and re.match(r"(GET|HEAD|POST|PUT|PATCH|DELETE) |https?://", raw):
        raw = {"request": raw}
    if isinstance(raw, dict):
        settings = table(raw, RequestTable, where)
        return partial(succeed, RequestTemplate(settings, description.client, known, where))
    return _command(raw, description, known, where)


class Question:
    """A request or command that queries a node, with the paths that extract values from its response.

    Args:
        raw: the table, or just the step if all paths have defaults.
        locations: the struct whose fields are the keys of these paths, with their defaults.

    Raises:
        UsageError: the description is wrong.
    """

    def __init__(self, raw: Any, description: Description, where: str, locations: type[msgspec.Struct]) -> None:
        paths = {key.name: None if key.required else key.default for key in msgspec.structs.fields(locations)}
        settings = dict(raw) if isinstance(raw, dict) else {}
        required = [key for key, default in paths.items() if default is None]
        if isinstance(raw, dict) or required:
            require_keys(raw, [*paths, "command", *RequestTable.__struct_fields__], required, where)

        # Take the paths out of the table. What remains describes the request or the command.
        self.paths: dict[str, ResponsePath] = {}
        for key, default in paths.items():
            text = settings.pop(key, default)
            if not isinstance(text, str):
                raise UsageError(f"{where} {key}: expected a string", 'write a JSON Pointer such as "/value"')
            self.paths[key] = ResponsePath(text, description.placeholders, f"{where} {key}")
        self.step = step_of(settings if isinstance(raw, dict) else raw, description, where)


def _command(raw: Any, description: Description, known: Collection[str], where: str) -> SendStep:
    """Validate a command, given as a string or a list of words, and return the SendStep that runs it."""
    if not (isinstance(raw, str) or (isinstance(raw, list) and all(isinstance(word, str) for word in raw))):
        raise UsageError(f"{where} is not a port, a request or a command", 'write it like "GET :7000/health"')
    words = templates.words_of(raw, where)
    templates.check_words(words, known, where)
    return partial(_run, words, description.folder, where)


async def succeed(request: RequestTemplate, values: Values) -> Reply:
    """Send a request on a new connection, and return the response if it indicates success.

    Raises:
        OSError: the request failed, or the response is not `ok`.
    """
    connection = HttpConnection(f"{values['ip']}:{request.port.of(values)}")
    try:
        outcome, reply = await request.send(connection, values)
    except OpError as error:
        raise OSError(error.error) from None
    finally:
        await connection.close()
    if outcome != "ok":
        raise OSError(f"the server answered {reply_summary(reply)}")
    return reply


def require_program(word: str, folder: Path, where: str) -> Path:
    """Resolve a command's first word to an executable on this host.

    Raises:
        UsageError: no such executable exists.
    """
    if executable := shutil.which(folder / word if "/" in word else word):
        return Path(executable).absolute()
    if "/" not in word:
        hint = f"write ./{word}" if (folder / word).exists() else "install it, or give its path"
        raise UsageError(f"{where}: there is no program {word} on the PATH", hint)
    if (folder / word).is_file():
        raise UsageError(f"{where}: {word} is not executable", f"run chmod +x {command_line([word])}")
    raise UsageError(f"{where}: there is no program {word}", f"build it; paths are relative to {folder}")


async def _connect(port: Port, values: Values) -> Reply:
    """Check that a node accepts a TCP connection on a port."""
    connection = HttpConnection(f"{values['ip']}:{port.of(values)}")  # it sends nothing
    await connection.open()
    await connection.close()
    return _as_reply(b"")


def _as_reply(body: bytes) -> Reply:
    """Wrap output in a successful HTTP response, so that all kinds of steps have the same type of result."""
    return Reply(200, "", body, last=True, headers={"content-length": str(len(body))})


def _folder_from_here(values: Values) -> str:
    """Return a path through /proc to a node's folder if only the node has mounted its disk; otherwise ""."""
    # Without MACHINE_PID, the path has PID 0 and does not exist.
    host_path = f"/proc/{values.get(MACHINE_PID, 0)}/root{values['folder']}"
    with suppress(OSError):
        return "" if os.path.samefile(host_path, values["folder"]) else host_path
    return ""


async def _run(words: Sequence[str], folder: Path, where: str, values: Values) -> Reply:
    """Run a command on this host, where the user's tools are."""
    argv = [argument for word in words for argument in templates.fill_word(word, values)]
    require_program(argv[0], folder, where)
    if "folder" in templates.names_in([*words]):
        host_path = _folder_from_here(values)
        if host_path:
            # This host does not see the disk that the node has mounted on {folder}, so give the command a link to it.
            argv = ["unshare", "--mount", "sh", "-c", _LINK_FOLDER, "sh", values["folder"], host_path, *argv]

    command = Supervised(argv)
    process = None
    try:
        process = await command.spawn(
            asyncio.create_subprocess_exec, cwd=folder, stdin=DEVNULL, stdout=PIPE, stderr=PIPE
        )
        await command.started()
        output, errors = await process.communicate()
    finally:
        command.end()
        if process is not None:
            await process.wait()

    if process.returncode:
        said = " ".join(both_ends(stream) for stream in (errors, output) if stream.strip())
        raise OSError(f"the command failed with exit code {process.returncode}: {said}")
    return _as_reply(output)
