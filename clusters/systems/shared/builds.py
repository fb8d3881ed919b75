"""The user's own build of a shipped system: a binary or an image, in place of a release."""

from __future__ import annotations

import contextlib
import functools
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Root
from kingslayer.clusters.packages import images
from kingslayer.clusters.packages.answers import answered_by_caller
from kingslayer.clusters.packages.archives import copy_into
from kingslayer.clusters.packages.binaries import copy_binary, sha256
from kingslayer.clusters.packages.foreign_image import Image, container, unpack_image
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.packages.sources import SourceError
from kingslayer.clusters.systems.shared.choices import VERSION
from kingslayer.platforms import IS_LINUX

ASK_LIMIT_S: Final = 20.0
ANSWER_BYTES_MAX: Final = 1 << 16
QUOTE_CHARS_MAX: Final = 120


class Build(NamedTuple):
    """A build that has told its version.

    Attributes:
        kind: "binary" or "image".
        name: as the user typed it.
        digest: the SHA-256 of the file, or the id of the image.
        version: such as "3.7.0-alpha.0".
        installed: its files.
    """

    kind: str
    name: str
    digest: str
    version: str
    installed: Installed


@dataclass(frozen=True)
class ServerProgram:
    """How to recognize a system's server in a build.

    Attributes:
        names: the possible names of its executable file, to find it in an image.
        question: the arguments with which it prints its version and ends.
        answer: a regular expression for what it prints before the version.
        version: a regular expression for the version.
    """

    names: Sequence[str]
    question: Sequence[str]
    answer: str
    version: str = VERSION

    @answered_by_caller
    def binary(self, name: str) -> Build:
        """Return the build in a file, which may also be a command on the PATH.

        Raises:
            UsageError: it is missing, does not start, or is another program.
        """
        path = Path(os.path.expanduser(name))
        installed, file = self.from_file(path if path.exists() else Path(shutil.which(name) or path))
        digest = sha256(file)
        argv = (*installed.command, *self.question)
        variables = tuple(installed.environment.items())
        if IS_LINUX:
            output = _ask_here(name, digest, argv, variables)
        else:
            # This host cannot run a Linux binary, so run it in the image of the nodes.
            images.ensure()
            settings = (f"{key}={value}" for key, value in variables)
            output = _ask_in(name, images.node_tag(), ("env", *settings, *argv), installed.paths, digest)
        return Build("binary", name, digest, self._version(name, output), installed)

    @answered_by_caller
    def image(self, name: str) -> Build:
        """Return the build in an image of the Docker engine.

        Raises:
            UsageError: it is missing, or has no such server, or that does not start.
            ClusterError: no engine answers.
        """
        image = unpack_image(name)
        what = f"the image {name}"
        if not (command := self.from_image(image)):
            raise UsageError(
                f"{what} has no {self.names[0]} on its PATH",
                "put the server on the image's PATH, or make it the image's ENTRYPOINT",
            )
        output = _ask_in(what, image.id, (*command, *self.question))
        version = self._version(f"{command[0]} of {what}", output)
        root = Root(str(image.folder), image.workdir, volumes=image.volumes)
        installed = Installed((image.folder,), command, image.environment, root)
        return Build("image", name, image.id, version, installed)

    def from_file(self, path: Path) -> tuple[Installed, Path]:
        """Return the server at a path of the user's, and the file whose hash stands for it."""
        return copy_binary(path), path

    def from_image(self, image: Image) -> tuple[str, ...]:
        """Return the command of the server in an image; empty if there is none.

        The server is preferred to the ENTRYPOINT, which is often a script that adds a configuration of its own.
        """
        default_programs = (
            word for word in (*image.entrypoint[:1], *image.command[:1]) if PurePosixPath(word).name in self.names
        )
        # Take the first match: an ENTRYPOINT or CMD that is the server itself, or else a file with its name.
        for path in filter(None, (*default_programs, *map(image.which, self.names))):
            return (path,)
        return image.entrypoint or image.command[:1]

    def _version(self, what: str, output: str) -> str:
        """Return the version in a program's output. Raise UsageError if there is none."""
        if match := re.search(f"{self.answer}({self.version})", output):
            return match[1]
        first_line = repr(output.strip().partition("\n")[0][:QUOTE_CHARS_MAX]) if output.strip() else "nothing"
        message = (
            f"{what} is not {self.names[0]}, or does not start: when run with {' '.join(self.question)}, "
            f"it printed {first_line}"
        )
        raise UsageError(
            message, f"give a build of {self.names[0]}; to test a different server, write a description file for it"
        )


@functools.cache
def _ask_here(what: str, digest: str, argv: Sequence[str], variables: Sequence[tuple[str, str]]) -> str:
    """Return what a program prints on this host. `digest` only serves as part of the cache key."""
    try:
        return _output(what, argv, {"PATH": os.environ.get("PATH", os.defpath), **dict(variables)})
    except OSError as error:
        hint = f"give a build that can run on this machine, whose architecture is {os.uname().machine}"
        raise UsageError(f"{what} does not start: {error.strerror}", hint) from error


@functools.cache
def _ask_in(what: str, image: str, argv: Sequence[str], paths: Sequence[Path] = (), digest: str = "") -> str:
    """Return what a program prints in an image, with the host's `paths` copied in. `digest` is only a cache key."""
    try:
        with container(image, *argv) as container_id:
            copy_into(container_id, "/", [*map(str, paths)])
            return _output(what, ["docker", "start", "--attach", container_id], os.environ)
    except SourceError as error:
        raise UsageError(f"{what} does not start: {error}", "start it yourself with docker run to see why") from error


def _output(what: str, argv: Sequence[str], env: Mapping[str, str]) -> str:
    """Run a program in an empty folder, and return the beginning of its output. Its process group is then killed."""
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(  # noqa: S603 (the user asked for this program)
            argv, cwd=folder, env=env, start_new_session=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        ) as process,
    ):  # fmt: skip
        try:
            code = process.wait(ASK_LIMIT_S)
        except subprocess.TimeoutExpired:
            hint = "check that this is the system's server: when asked for its version, it must print it and exit"
            raise UsageError(f"{what} did not print its version within {ASK_LIMIT_S:g} s", hint) from None
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        assert process.stdout is not None
        os.set_blocking(process.stdout.fileno(), False)  # a daemon that it has started may hold the pipe
        output = (process.stdout.read(ANSWER_BYTES_MAX) or b"").decode(errors="replace")

    # If a signal killed the program before it printed anything, describe that signal.
    return output or (signal.strsignal(-code) or "" if code < 0 else "")
