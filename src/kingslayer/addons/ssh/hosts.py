"""The hosts that the user names: in a file, or in a list on the command line."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any, Final

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.options.settings_files import read_toml
from kingslayer.text.quoting import command_line
from kingslayer.text.text_files import read_text

_SUFFIXES: Final = (".toml", ".txt")
_NAME: Final = re.compile(r"[^\s,]+")
_TOML: Final = re.compile(r"^[^#\n]*[=\[]", re.MULTILINE)
HINT: Final = "start each host with a line [[host]]; its keys are name, user, port, key, jump and ip"


class Host(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A machine, and how to reach it. ~/.ssh/config says what is left out here.

    Attributes:
        name: its name, its address, or a Host of ~/.ssh/config.
        user: who logs in.
        port: the port of the SSH server.
        key: file with the private key.
        jump: the hosts through which the connection goes, as for `ssh -J`.
        ip: the address at which the other nodes and the clients reach it. By default the one that SSH uses.
    """

    name: str
    user: str = ""
    port: int = 0
    key: str = ""
    jump: str = ""
    ip: str = ""

    def arguments(self) -> list[str]:
        """Return the arguments with which `ssh` reaches it."""
        options = {"-p": str(self.port or ""), "-J": self.jump, "-i": os.path.expanduser(self.key), "-l": self.user}
        return [*(word for flag, value in options.items() if value for word in (flag, value)), "--", self.name]

    def command(self) -> str:
        """Return the `ssh` command line with which the user can reach this host, for messages."""
        return command_line(["ssh", *(word for word in self.arguments() if word != "--")])


def read_hosts(text: str) -> list[Host]:
    """Return the hosts that `--hosts` names.

    Args:
        text: "a,b,c", or the name of a file: TOML, or one host on each line.

    Raises:
        UsageError: the file cannot be read, it does not follow the format, or a host comes twice.
    """
    is_file = text.lower().endswith(_SUFFIXES) or "/" in text or os.path.isfile(text)
    hosts = _read_file(Path(text)) if is_file else _listed(text)
    if not hosts:
        raise UsageError(f"--hosts {text} names no host", HINT)
    for at, host in enumerate(hosts):
        if host in hosts[:at]:
            raise UsageError(f"--hosts {text}: {host.name} is listed twice", "each node needs a host of its own")
    return hosts


def parse_host(word: str) -> Host:
    """Return the host in "user@name:port"; user and port may be missing.

    Raises:
        UsageError: the name or the port is invalid.
    """
    user, _, rest = word.strip().rpartition("@")
    name, _, port = rest.partition(":")
    if not _is_name(name) or (port and not port.isdecimal()):
        raise UsageError(f"{word!r} is not a valid host", "write it like user@name:port; user and port may be left out")
    return Host(name=name, user=user, port=int(port or 0))


def _is_name(name: str) -> bool:
    return name.isprintable() and _NAME.fullmatch(name) is not None


def _listed(text: str) -> list[Host]:
    return [parse_host(word) for word in text.split(",") if word.strip()]


def _read_file(path: Path) -> list[Host]:
    """Return the hosts of a file, which is either TOML or a plain list with # comments."""
    if not path.exists():
        raise UsageError(f"{path}: No such file or directory", "give a file with hosts, or their names: --hosts a,b,c")
    text = read_text(path, HINT)
    if path.suffix.lower() != ".toml" and not _TOML.search(text):
        return [host for line in text.split("\n") for host in _listed(line.partition("#")[0])]
    shared = read_toml(path, dict[str, Any], HINT)  # what stands above the first [[host]] holds for all of them
    try:
        tables = msgspec.convert(shared.pop("host", []), list[dict[str, Any]])
        hosts = [msgspec.convert(_stripped(shared | table), Host) for table in tables]
    except msgspec.ValidationError as error:
        raise UsageError(f"{path}: {error}", HINT) from error
    for number, host in enumerate(hosts, 1):
        if not _is_name(host.name):
            raise UsageError(
                f"{path}: host {number} has the invalid name {host.name!r}",
                "set `name` to a single host name or IP address",
            )
    return hosts


def _stripped(table: dict[str, Any]) -> dict[str, Any]:
    return {key: value.strip() if isinstance(value, str) else value for key, value in table.items()}
