"""The table [server]: the files and the command line of each node's server, from a program or from an image.

The command `first` starts the first node of a new cluster, `join` a node that returns after its removal, and `start`
any node that has no such command.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Node, Root
from kingslayer.clusters.packages.binaries import copy_binary, sha256
from kingslayer.clusters.packages.environments import installation_of, modules_in, virtual_environment_of
from kingslayer.clusters.packages.foreign_image import unpack_image
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.steps import require_program
from kingslayer.clusters.systems.described.templates import Values

JOINS: Final = "is joining"
"""A key in a node's placeholder values, set if the node is rejoining after its removal."""
_FILE_NAME_MAX: Final = 255
"""Linux's limit. Looking for a file with a longer name raises an error."""


class ContainerSettings(NamedTuple):
    """What a server in an image has under Docker, but not as an unprivileged user; see starter.py.

    Attributes:
        user, groups: the values of USER and `group_add`.
        data_folders: the places of the host's folders that are mounted for writing.
        unset: the variables of the image that the service removes.
    """

    image: Path
    user: str
    groups: Sequence[str] = ()
    data_folders: Sequence[str] = ()
    unset: Sequence[str] = ()


class Launch(NamedTuple):
    """The command, environment and root file system of one server process; see Node.start.

    Attributes:
        restarts: whether the server expects to be started again if it ends while the cluster forms.
    """

    argv: Sequence[str]
    env: Mapping[str, str]
    root: Root | None = None
    restarts: bool = False
    container: ContainerSettings | None = None


class Servers(Protocol):
    """Provides the servers' launch commands, from a program, an image or a Compose file. Construction fetches files.

    Attributes:
        paths: what every node must be able to read.
        builds: for run.json, the hash of each program and image.
    """

    paths: list[Path]
    builds: dict[str, str]

    def launch(self, values: Values, nodes: Sequence[Node]) -> Launch:
        """Return how to start the server of the node with these placeholder values.

        `nodes` includes shared services.
        """


def _check_launch_settings(description: Description) -> None:
    """Raise UsageError if keys of [server] are missing, exclude each other, or use unknown placeholders."""
    server = description.server
    where = description.where("server")
    if server.start is None and server.image is None and server.compose is None:
        raise UsageError(
            f"{where} needs one of the keys `start`, `image` or `compose`", 'add start = "./server --listen {ip}:7000"'
        )

    # An image sees none of `files_key`. Hidden files are allowed, because Compose and client programs may need them
    # on another machine.
    has_visible_files = not all(Path(name).name.startswith(".") for name in server.files)
    files_key = ("files",) if has_visible_files else ()
    excluded_keys = {"compose": ("start", "first", "join", "image", *files_key), "image": files_key}
    for key, others in excluded_keys.items():
        conflicts = [other for other in others if getattr(server, other)]
        if getattr(server, key) is not None and conflicts:
            raise UsageError(
                f"{where} has both `{key}` and `{conflicts[0]}`, which cannot be combined", f"remove `{conflicts[0]}`"
            )

    for key in ("services", "ignore"):
        if getattr(server, key) and server.compose is None:
            raise UsageError(f"{where} has `{key}`, but names no compose file", 'add compose = "compose.yaml"')

    for name in server.config:
        if not name or Path(name).is_absolute() or ".." in Path(name).parts:
            raise UsageError(
                f"{where} config: the path {name!r} is not inside the node's folder",
                "give a relative path without `..`",
            )

    for key in ("env", "config"):
        templates.check(list(getattr(server, key).values()), description.placeholders, f"{where} {key}")
    # These are fetched once for all nodes, so they cannot use a node's placeholders.
    for key in ("image", "files"):
        templates.check(getattr(server, key), ("version", *description.options), f"{where} {key}")


def commands_of(description: Description) -> dict[str, list[str]]:
    """Validate the launch settings in [server], and return `start`, `first` and `join` as argument lists.

    Raises:
        UsageError: the description is wrong.
    """
    _check_launch_settings(description)

    commands = {}
    for key in ("start", "first", "join"):
        command = getattr(description.server, key)
        if command is not None:
            key_where = description.where("server", key)
            words = templates.words_of(command, key_where)
            commands[key] = words
            templates.check_words(words, description.placeholders, key_where)
            templates.check(words[0], ("version", *description.options), f"{key_where}: the program")
    return commands


def _library_folders(description: Description, chosen: Values) -> list[str]:
    """Return the folders of the server's LD_LIBRARY_PATH, except for those that differ between the nodes."""
    values = {**chosen, "here": str(description.folder)}
    entries = str(description.server.env.get("LD_LIBRARY_PATH", "")).split(":")
    shared = [entry for entry in entries if entry and templates.names_in(entry) <= values.keys()]
    return [str(description.folder / templates.fill(entry, values)) for entry in shared]


class ProgramServers:
    """Servers that run a program from this host. Files that its command names are made visible to the nodes.

    Args:
        chosen: the version and the options of the run.
        is_installed: the program may need the other files of its installation, as a database does.
    """

    def __init__(self, description: Description, chosen: Values, *, is_installed: bool = False) -> None:
        self._description = description
        self._is_installed = is_installed
        self._library_folders = _library_folders(description, chosen)
        self._env: dict[str, str] = {}
        self._commands = commands_of(description)
        # What replaces a word of the command on the nodes. A program may become several words, with its loader.
        # An argument stays one word, even if it is the program of another command.
        self._programs_on_node: dict[str, Sequence[str]] = {}
        self._arguments_on_node: dict[str, str] = {}
        self.paths: list[Path] = []
        self.builds: dict[str, str] = {}
        for name in (templates.fill(file, chosen) for file in description.server.files):
            path = description.folder / name
            if not path.exists():
                where = description.where("server", "files")
                raise UsageError(f"{where}: {name} does not exist", f"paths are relative to {description.folder}")
            self.paths.append(path.resolve())
            if path.is_symlink() and path.is_file():  # the loader looks up a library by the link's name
                self.paths.append(path.parent.resolve() / path.name)

        for key, (program, *arguments) in self._commands.items():
            self._install(templates.fill(program, chosen), description.where("server", key))
            for word in arguments:
                # An argument that differs between the nodes cannot be looked up yet.
                if templates.names_in(word) <= chosen.keys():
                    self._expose_argument(templates.fill(word, chosen))

    def launch(self, values: Values, nodes: Sequence[Node]) -> Launch:
        """Return the command and environment of a node's server, with paths rewritten to those the node can see."""
        program, *arguments = _command_for(self._commands, values)
        argv = [*self._programs_on_node.get(program, (program,))]
        argv += [self._arguments_on_node.get(word, word) for word in arguments]
        # `_env` puts the project's folder on PYTHONPATH, in place of the working folder. `python server.py` does not
        # import from the working folder, so it does not get that variable.
        return Launch(argv, {} if _runs_script(argv) else self._env)

    def _install(self, program: str, where: str) -> None:
        """Make an executable available to the nodes, by copying it with its shared libraries if necessary.

        A program under `files` or in a virtualenv runs in place, because it may need the files next to it.
        """
        path = require_program(program, self._description.folder, where)
        if self._expose_environment(program, path.parent.resolve() / path.name):
            self.builds["binary"] = sha256(path)
            return
        if "/" not in program:  # the nodes look for it on their own PATH
            return

        self.builds["binary"] = sha256(path)
        is_already_exposed = any(path.resolve().is_relative_to(exposed) for exposed in self.paths)
        if is_already_exposed:
            self._programs_on_node.setdefault(program, (str(path.parent.resolve() / path.name),))
            return

        try:
            installed = copy_binary(path, self._library_folders)
        except UsageError as error:
            raise UsageError(f"{where}: {error.message}", error.hint) from None
        self._programs_on_node[program] = installed.command
        self.paths += installed.paths

    def _expose_environment(self, program: str, path: Path) -> bool:
        """Expose a program's virtualenv or installation to the nodes. Return False if it has neither."""
        if re.fullmatch(r"python[\d.]*", program):  # the nodes look for it on their own PATH
            return False
        if needed_paths := virtual_environment_of(path):
            folder = self._description.folder
            self._env = {"PYTHONPATH": str(folder)}  # `uvicorn app:app` expects to run in the project's folder
            needed_paths = [*needed_paths, *modules_in(folder)]
        elif self._is_installed:
            needed_paths = installation_of(path.resolve())
            if not needed_paths:
                return False
            # The nodes cannot see a link that lies outside the installation.
            path = path if path.is_relative_to(needed_paths[0]) else path.resolve()
        else:
            return False

        self.paths += needed_paths
        self._programs_on_node[program] = (str(path),)
        return True

    def _expose_argument(self, word: str) -> None:
        """If an argument names a local file, as --config=./conf does, expose the file and make its path absolute."""
        # An optional flag such as "--config=", followed by a relative path.
        match = re.fullmatch(r"(-[^=]*=|)([^/].*)", word)
        if match is None or len(word) > _FILE_NAME_MAX:
            return

        flag, relative_path = match.groups()
        path = self._description.folder / relative_path
        if relative_path.startswith(("./", "../")):
            is_local = path.exists()
        else:
            # A plain word such as `serve` stays as it is, even if a file has that name.
            is_local = ("." in relative_path or "/" in relative_path) and path.is_file()

        if is_local:
            # .venv/bin/python is a link, and its target knows nothing of the environment's packages.
            unresolved = path.parent.resolve() / path.name
            environment = virtual_environment_of(unresolved) if path.parent.name == "bin" else []
            path = unresolved if environment else path.resolve()
            self._arguments_on_node[word] = f"{flag}{path}"
            self.paths += environment or [path]


class ImageServers:
    """Builds launch commands for servers that run from a container image. The arguments are those of ProgramServers."""

    def __init__(self, description: Description, chosen: Values) -> None:
        self._commands = commands_of(description)
        try:
            self._image = unpack_image(templates.fill(description.server.image or "", chosen))
        except UsageError as error:
            raise UsageError(f"{description.where('server', 'image')}: {error.message}", error.hint) from None
        self.paths = [self._image.folder]
        self.builds = {"image": self._image.id}
        if not (self._commands or self._image.entrypoint or self._image.command):
            raise UsageError(
                f"{description.where('server')} needs `start`, because the image has no ENTRYPOINT or CMD",
                "set `start` to the command that starts the server",
            )

    def launch(self, values: Values, nodes: Sequence[Node]) -> Launch:
        """Return how to start a node's server. A command that begins with a flag is appended to the entrypoint."""
        image = self._image
        argv = _command_for(self._commands, values)
        if not argv:
            argv = [*image.entrypoint, *image.command]
        elif argv[0].startswith("-"):
            argv = [*(image.entrypoint or image.command[:1]), *argv]
        hosts = {node.name: node.ip for node in nodes}
        root = Root(str(image.folder), image.workdir, values["name"], hosts, volumes=image.volumes)
        return Launch(argv, image.environment, root, container=ContainerSettings(image.folder, image.user))


def _runs_script(argv: Sequence[str]) -> bool:
    """Return whether a command is like `python server.py`, which imports nothing from the working folder."""
    if not Path(argv[0]).name.startswith("python"):
        return False
    interpreter_options = takewhile(lambda word: not word.endswith(".py"), argv[1:])
    # -m and -c may follow other flags in one word, as in -um.
    return not any(re.match(r"-[bBdOqsSuv]*[mc]", word) for word in interpreter_options)


def _command_for(commands: Mapping[str, Sequence[str]], values: Values) -> list[str]:
    """Choose a node's command: `start`, `first` or `join`.

    A rejoining node never uses `first`, which would bootstrap a second cluster.
    """
    if values.get(JOINS):
        key = "join"
    elif values["index"] == 1:
        key = "first"
    else:
        key = "start"
    return templates.fill_words(commands.get(key) or commands.get("start", ()), values)
