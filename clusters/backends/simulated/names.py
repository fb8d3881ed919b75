"""What a simulated program learns about its machine's host name and machine id, and about the other machines' names."""

from __future__ import annotations

import builtins
import io
import os
import platform
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any, Final

from kingslayer.clusters.agent.machine_ids import own_files


class Host:
    """The identity of a simulated machine.

    Args:
        addresses: those of all machines, by name.
        folder: a new folder for the files that stand in for /etc/hostname and /etc/machine-id.
    """

    def __init__(self, name: str, addresses: Mapping[str, str], folder: Path) -> None:
        self.name = name
        self.addresses = addresses
        self._folder = folder
        self._texts = own_files(name)

    def stand_in(self, path: Any) -> Any:
        """Return the path of this machine's own copy of a file; `path` itself if it has none."""
        name = os.fsdecode(path) if isinstance(path, (str, bytes, os.PathLike)) else ""
        if name not in self._texts:
            return path
        return self._folder / Path(name).name

    def write_files(self) -> None:
        """Write the files that `stand_in` names."""
        self._folder.mkdir(parents=True, exist_ok=True)
        for path, text in self._texts.items():
            self.stand_in(path).write_bytes(text.encode())


IMPORTING: Final[ContextVar[Host | None]] = ContextVar("importing", default=None)
"""The machine whose program is being imported. Its process has not begun, but programs often read their name then."""


@contextmanager
def importing_on(host: Host) -> Iterator[None]:
    """Inside the block, this task has the identity of a machine."""
    token = IMPORTING.set(host)
    try:
        yield
    finally:
        IMPORTING.reset(token)


def _os_uname(host: Host, real: Any) -> Any:
    system, _, *others = real()
    return os.uname_result((system, host.name, *others))


def _platform_uname(host: Host, _: Any) -> Any:
    """Replace `platform.uname`. The real one keeps its first answer, so it must never see a simulated name."""
    real = _REAL_UNAME  # its `_replace` would start a process, to find the name of the CPU
    return platform.uname_result(real.system, host.name, real.release, real.version, real.machine)


def _address_info(machine: Host, real: Any, host: Any, *args: Any, **options: Any) -> Any:
    return real(machine.addresses.get(host, host), *args, **options)


def _host_entry(host: Host, real: Any, name_or_ip: Any) -> Any:
    """Replace `socket.gethostbyname_ex` and `socket.gethostbyaddr`, which `socket.getfqdn` calls."""
    for name, ip in host.addresses.items():
        if name_or_ip in (name, ip):
            return name, [], [ip]
    return real(name_or_ip)


def _open(host: Host, real: Any, file: Any, *args: Any, **options: Any) -> Any:
    return real(host.stand_in(file), *args, **options)


_REAL_UNAME: Final = platform.uname()
REPLACEMENTS: Final[list[tuple[Any, str, Callable[..., Any]]]] = [
    (socket, "gethostname", lambda host, _: host.name),
    (socket, "gethostbyname", lambda host, real, name: host.addresses.get(name) or real(name)),
    (socket, "gethostbyname_ex", _host_entry),
    (socket, "gethostbyaddr", _host_entry),
    (socket, "getaddrinfo", _address_info),
    (os, "uname", _os_uname),
    (platform, "uname", _platform_uname),
    (builtins, "open", _open),
    (io, "open", _open),
]
"""Each replacement takes the Host, the real function, and its arguments."""
