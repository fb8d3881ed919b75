"""The names of the machines for clients and tests. The host's /etc/hosts is never changed.

- In this process, the functions of the module `socket` know the names while a run lasts. A process with threads cannot
  get another /etc/hosts, and one without root could not get its own back.
- Client programs and client processes get an /etc/hosts of their own; see processes/own_hosts.py.
"""

from __future__ import annotations

import functools
import socket
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from kingslayer.clusters.agent import identity
from kingslayer.clusters.agent.machine import answers
from kingslayer.clusters.processes.supervised import Supervised

_LOOK_UPS: Final = ("getaddrinfo", "gethostbyname", "gethostbyname_ex")
_CONNECTS: Final = ("connect", "connect_ex")
_IN_USE: Final[list[ClientNames]] = []
"""The names of each cluster that has a run. If there are several, the last one counts."""


class ClientNames:
    """Implements kingslayer.api.parts.Resolver for the clients.

    Args:
        addresses: those of all machines, by name.
        folder: the folder for the files that stand in for those of /etc. Its owner removes it.
    """

    def __init__(self, addresses: Mapping[str, str], folder: Path) -> None:
        self.folder = folder
        self._addresses = dict(addresses)
        self._misled: dict[str, str] = {}

        folder.mkdir(exist_ok=True)
        (folder / "hosts").touch(0o644)
        self._write()
        if settings := identity.read("/etc/nsswitch.conf"):
            (folder / "nsswitch.conf").write_text(identity.with_files_first(settings), errors="surrogateescape")

    def begin(self) -> None:
        """Let this process resolve the names, and the clients that it starts from now on."""
        self.end()
        self._misled.clear()
        self._write()
        if not _IN_USE:
            _replace_functions()
        _IN_USE.append(self)

    def end(self) -> None:
        """Let this process resolve names as it did before. A second call does nothing."""
        if self in _IN_USE:
            _IN_USE.remove(self)
            if not _IN_USE:
                _restore_functions()

    def renumber(self, addresses: Mapping[str, str]) -> None:
        """Note the new addresses of some machines."""
        self._addresses.update(addresses)
        self._write()

    def answers(self) -> dict[str, str]:
        """Return the address to which each name leads; "" if it has vanished."""
        return answers(self._addresses, self._misled)

    async def mislead(self, names: Sequence[str], to: str) -> None:
        self._misled.update(dict.fromkeys(names, to))
        self._write()

    async def restore(self, names: Sequence[str]) -> None:
        for name in names:
            self._misled.pop(name, None)
        self._write()

    async def misled(self) -> Mapping[str, str]:
        return dict(self._misled)

    async def look_up(self, names: Sequence[str]) -> Mapping[str, str]:
        return {name: identity.address_of(name) for name in names}

    def _write(self) -> None:
        text = identity.with_hosts(identity.read("/etc/hosts"), self.answers())
        identity.overwrite(str(self.folder / "hosts"), text)


def files_for_clients() -> str:
    """Return the argument `etc` of a client's Supervised; "" without a run, or if this kernel does not allow it."""
    if not _IN_USE:
        return ""
    folder = str(_IN_USE[-1].folder)
    return folder if _can_use(folder) else ""


@functools.cache
def _can_use(folder: str) -> bool:
    """Try it with a command that does nothing. Ubuntu, for one, forbids mounts to users other than root."""
    command = Supervised(["true"], etc=folder)
    try:
        return command.popen(stdin=subprocess.DEVNULL).wait() == 0
    finally:
        command.end()


def _resolved(host: Any) -> Any:
    """Return the address of a machine's name, and any other host as it is.

    Raises:
        socket.gaierror: the name has vanished.
    """
    name = host.decode(errors="replace") if isinstance(host, bytes) else host
    for names in _IN_USE[-1:]:  # a copy, because another thread may end the run
        ip = names.answers().get(name) if isinstance(name, str) else None
        if ip == "":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return ip or host
    return host


class _LookUp:
    """A function of the module `socket` that also knows the names of the machines."""

    def __init__(self, real: Callable[..., Any]) -> None:
        self.real = real

    def __call__(self, host: Any, *args: Any, **options: Any) -> Any:
        return self.real(_resolved(host), *args, **options)


def _connecting(real: Callable[[socket.socket, Any], Any]) -> Callable[[socket.socket, Any], Any]:
    """Return a method of sockets that knows the names. The real one asks the C library, and not `getaddrinfo`."""

    @functools.wraps(real)
    def connect(self: socket.socket, address: Any) -> Any:
        if self.family == socket.AF_INET and isinstance(address, tuple) and address:
            address = (_resolved(address[0]), *address[1:])
        return real(self, address)

    return connect


def _replace_functions() -> None:
    for name in _LOOK_UPS:
        setattr(socket, name, _LookUp(getattr(socket, name)))
    for name in _CONNECTS:
        setattr(socket.socket, name, _connecting(getattr(socket.socket, name)))


def _restore_functions() -> None:
    """Put the real functions back, unless somebody else has replaced ours. Those know no names any more."""
    for name in _LOOK_UPS:
        if isinstance(function := getattr(socket, name), _LookUp):
            setattr(socket, name, function.real)
    for name in _CONNECTS:
        method = getattr(socket.socket, name)
        if hasattr(method, "__wrapped__") and method.__code__.co_filename == __file__:
            setattr(socket.socket, name, method.__wrapped__)
