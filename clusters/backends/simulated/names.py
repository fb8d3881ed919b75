"""What a simulated program learns about its machine's host name and machine id, and about the other machines' names."""

from __future__ import annotations

import builtins
import io
import os
import platform
import socket
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Any, Final

from kingslayer.clusters.agent.machine_ids import own_files


class SimulatedResolver:
    """Implements kingslayer.api.parts.Resolver, for the machine `own` or for the clients."""

    def __init__(self, addresses: Mapping[str, str], own: str = "") -> None:
        self.addresses = addresses
        self.misled_names: dict[str, str] = {}
        self._own = own

    def resolved(self, host: Any) -> Any:
        """Return the address of a machine's name, and any other host as it is.

        Raises:
            socket.gaierror: the name has vanished.
        """
        to = host if host == self._own else self.misled_names.get(host, host)
        if host and not to:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return self.addresses.get(to, host)

    async def mislead(self, names: Sequence[str], to: str) -> None:
        self.misled_names.update(dict.fromkeys(names, to))

    async def restore(self, names: Sequence[str]) -> None:
        for name in names:
            self.misled_names.pop(name, None)

    async def misled(self) -> Mapping[str, str]:
        return dict(self.misled_names)

    async def look_up(self, names: Sequence[str]) -> Mapping[str, str]:
        found = dict.fromkeys(names, "")
        for name in names:
            with suppress(socket.gaierror):
                found[name] = self.resolved(name)
        return found


class Host:
    """The identity of a simulated machine.

    Args:
        addresses: those of all machines, by name. It gains the machines that are made later.
        folder: a new folder for the files that stand in for /etc/hostname and /etc/machine-id.
    """

    def __init__(self, name: str, addresses: Mapping[str, str], folder: Path) -> None:
        self.name = name
        self.resolver = SimulatedResolver(addresses, name)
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
    return real(machine.resolver.resolved(host), *args, **options)


def _host_entry(host: Host, real: Any, name_or_ip: Any) -> Any:
    """Replace `socket.gethostbyname_ex` and `socket.gethostbyaddr`, which `socket.getfqdn` calls."""
    for name, ip in host.resolver.addresses.items():
        if ip == host.resolver.resolved(name_or_ip):
            return name, [], [ip]
    return real(name_or_ip)


def _open(host: Host, real: Any, file: Any, *args: Any, **options: Any) -> Any:
    return real(host.stand_in(file), *args, **options)


_REAL_UNAME: Final = platform.uname()
REPLACEMENTS: Final[list[tuple[Any, str, Callable[..., Any]]]] = [
    (socket, "gethostname", lambda host, _: host.name),
    (socket, "gethostbyname", lambda host, real, name: real(host.resolver.resolved(name))),
    (socket, "gethostbyname_ex", _host_entry),
    (socket, "gethostbyaddr", _host_entry),
    (socket, "getaddrinfo", _address_info),
    (os, "uname", _os_uname),
    (platform, "uname", _platform_uname),
    (builtins, "open", _open),
    (io, "open", _open),
]
"""Each replacement takes the Host, the real function, and its arguments."""
