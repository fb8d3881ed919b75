"""Lets the installed Docker Compose read a project: it merges the files, and fills in variables and defaults."""

from __future__ import annotations

import functools
import json
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import yaml

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.clusters.packages.answers import answered_by_caller

LIMIT_S: Final = 60.0
_STEMS: Final = ("compose", "docker-compose")
_DEFAULT_NAMES: Final = [f"{stem}.{extension}" for stem in _STEMS for extension in ("yml", "yaml")]
_OVERRIDES: Final = [f"{stem}.override.{extension}" for stem in _STEMS for extension in ("yml", "yaml")]


class _Loader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML has no types
    """A YAML loader that reads a bare `=` as a string, as YAML 1.2 does. PyYAML follows YAML 1.1, which reserves it."""


_Loader.add_constructor("tag:yaml.org,2002:value", _Loader.construct_yaml_str)


def with_override(path: Path) -> list[Path]:
    """Return a Compose file, and the override file that `docker compose up` would add in its folder."""
    overrides = [path.with_name(name) for name in _OVERRIDES if path.name in _DEFAULT_NAMES]
    existing = [override for override in overrides if override.is_file()]
    return [path, *existing[:1]]


class ComposeProject(NamedTuple):
    """The files of a Compose project.

    Attributes:
        where: the description's key and the files, for messages.
    """

    files: Sequence[Path]
    where: str

    def __repr__(self) -> str:
        """Return only the files. `answered_by_caller` finds the stored result of `read` by this text."""
        return f"Project({self.files})"

    @answered_by_caller
    def read(self, *, has_all_profiles: bool, more: str = "") -> Any:
        """Return the project as `docker compose config` prints it.

        A run inside a container or VM has no Compose. `answered_by_caller` gives it the result from the host.

        Args:
            more: the text of one more file.

        Raises:
            UsageError: Compose refuses a file.
            ClusterError: Compose is not installed.
        """
        tool = _tool(os.environ.get("PATH", os.defpath))
        if tool is None:
            raise ClusterError(f"{self.where} cannot be read without Docker Compose", "install Docker Compose")

        argv = list(tool.command)
        for file in self.files:
            argv += ["--file", str(file)]
        if more:
            argv += ["--file", "-"]
        if has_all_profiles:
            argv += ["--profile", "*"]

        argv.append("config")
        # Compose 2 prints YAML 1.2, in which 0x10 or a date without quotes may be a string. Compose 1 has no JSON.
        if not tool.is_version_1:
            argv += ["--format", "json"]

        done = _run(argv, self.files[0].parent, more)
        if done.returncode:
            hint = f"fix the compose file so that `{' '.join(tool.command)} config` accepts it"
            if tool.is_version_1:
                hint += ", or install Compose 2: this is Compose 1, which lacks newer keys"
            raise UsageError(f"{self.where}: {' '.join(done.stderr.split())}", hint)
        is_json = done.stdout.startswith("{")
        return _unescaped(json.loads(done.stdout) if is_json else yaml.load(done.stdout, _Loader))  # noqa: S506 (safe)

    def variable(self, name: str, service: str) -> str:
        """Return the value that Compose has for a variable, from the environment or from .env.

        Raises:
            UsageError: it is not set.
        """
        # Let Compose expand the variable in a label of an extra file. ${NAME?message} fails if it is not set.
        label = {"kingslayer": f"${{{name}?the service {service} needs it for a secret or a config}}"}
        content = self.read(has_all_profiles=True, more=json.dumps({"services": {service: {"labels": label}}}))
        return str(content["services"][service]["labels"]["kingslayer"])


class _Tool(NamedTuple):
    """An installed Docker Compose."""

    command: list[str]
    is_version_1: bool


@functools.cache
def _tool(path: str) -> _Tool | None:
    """Find Compose on a PATH: Docker's plugin, or else the standalone program."""
    for command in (["docker", "compose"], ["docker-compose"]):
        if shutil.which(command[0], path=path):
            version = _run([*command, "version", "--short"], Path("/"), "")
            if version.returncode == 0:
                return _Tool(command, is_version_1=version.stdout.startswith("1."))
    return None


def _unescaped(value: Any) -> Any:
    """Replace each $$ in the output of `docker compose config` by $."""
    if isinstance(value, dict):
        return {key: _unescaped(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_unescaped(item) for item in value]
    return value.replace("$$", "$") if isinstance(value, str) else value


def _run(argv: Sequence[str], folder: Path, stdin: str) -> subprocess.CompletedProcess[str]:
    """Run a Compose command and capture its output. Raise ClusterError if it hangs."""
    try:
        return subprocess.run(  # noqa: S603
            argv, cwd=folder, input=stdin, capture_output=True, encoding="utf-8", errors="replace", timeout=LIMIT_S
        )
    except subprocess.TimeoutExpired:
        raise ClusterError(
            f"`{' '.join(argv)}` did not finish within {LIMIT_S:g} s", "run this command yourself to see why it hangs"
        ) from None
