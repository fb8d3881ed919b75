"""`Server`: what a user says about the server behind a library, and the addresses that lead to it."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Final, Self
from urllib.parse import urlsplit

from kingslayer.addons.libraries.shared.commands import ADDRESS, Command, words_of
from kingslayer.api.errors import UsageError
from kingslayer.options.limits import NODES_MAX

PORT: Final = "{port}"
FOLDER: Final = "{folder}"
NODES: Final = 3
LOCAL_BACKENDS: Final = ("docker", "netns")
_EXAMPLE: Final = 'such as "127.0.0.1:6379" or "redis://localhost:6379/0"'


class Address(str):
    """The text "host:port", or a URL with host and port.

    Attributes:
        host, port: for clients that take them apart.
        nodes: the address of each node. Only a cluster has several.

    Raises:
        UsageError: the text is neither.
    """

    host: str
    port: int

    def __new__(cls, text: str) -> Self:
        """Parse the text. A message does not repeat it, because a URL may have a password."""
        try:
            parts = urlsplit(text if "://" in text else f"//{text}")
            host = parts.hostname
            port = parts.port
        except ValueError:
            host = None
            port = None
        if not host or not port:
            raise UsageError(f"the server's address needs one host and one TCP port, {_EXAMPLE}")
        self = super().__new__(cls, text)
        self.host = host
        self.port = port
        return self

    @property
    def nodes(self) -> list[Address]:
        """The address of each node."""
        return [self]

    @property
    def endpoint(self) -> str:
        """Only the host and the port."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def at(self, ip: str, port: int) -> Address:
        """Return a copy with another host and port. The name localhost stays, because a certificate may name it."""
        netloc = urlsplit(self if "://" in self else f"//{self}").netloc
        user, at, _ = netloc.rpartition("@")
        return Address(self.replace(netloc, f"{user}{at}{self.host if self.host == 'localhost' else ip}:{port}", 1))


class Addresses(Address):
    """The text "host:port,host:port,…" for the nodes of a cluster. Its host and port are those of the first one."""

    def __new__(cls, text: str) -> Self:
        """Parse the text."""
        self = str.__new__(cls, text)
        first = Address(text.partition(",")[0])
        self.host = first.host
        self.port = first.port
        return self

    @property
    def nodes(self) -> list[Address]:
        """The address of each node."""
        return [*map(Address, self.split(","))]


@dataclass(frozen=True)
class Server:
    """The server behind a library. With a command, a container or a system, it can be paused, killed and restarted.

    Args:
        address: "host:port", or a URL with both. By default "127.0.0.1:{port}", if the command has `{port}`.
        command: starts the server: a list of words, or a line that is split as a shell would. `{port}` stands for a
            free port, here and in the address. `{folder}` stands for an empty folder that outlives restarts. After the
            run, all processes of the command are killed, and the folder is removed.
        container: the name of a running container, or what the fixture `containers` takes. It runs again after the run.
        system: a shipped system, such as "zookeeper" or "etcd:3.5.30". A cluster of it runs for as long as the run.
        nodes, options, backend: the size, options and backend of that cluster, as for `kingslayer run`. The backend is
            docker or netns.
        init: a command that fills `{folder}` before the first start of `command`, such as `initdb {folder}`.
        setup: prepares the server, for example its tables, before any worker starts. It is a function that gets the
            address, or a command with `{address}`, or with `{address.host}` and `{address.port}`. It is repeated until
            it succeeds.
        cwd: the folder in which the commands run; by default the current one.

    Raises:
        UsageError: an argument is wrong.
    """

    address: str = ""
    _: KW_ONLY
    command: Command = ()
    container: object = None
    system: str = ""
    nodes: int = NODES
    options: Mapping[str, Any] = field(default_factory=dict, hash=False)
    backend: str = ""
    init: Command = ()
    setup: Command | Callable[[Address], object] = ()
    cwd: str | os.PathLike[str] | None = None

    def __post_init__(self) -> None:
        if self.command and self.container:
            raise UsageError("a server takes either `command` or `container`, but not both")
        if not isinstance(self.address, str):
            raise UsageError(f"the server's address is a {type(self.address).__name__}: give a str, {_EXAMPLE}")
        if self.setup and not callable(self.setup):
            words_of(self.setup, "the server's setup")
        if self.init and not (self.command and words_of(self.init, "the server's init")):
            raise UsageError("`init` works only for a server that kingslayer starts: give `command`, too")
        if self.system:
            self._check_cluster()
        elif self.nodes != NODES or self.options or self.backend:
            raise UsageError(
                "the server's `nodes`, `options` and `backend` apply only to a cluster: also give "
                '`system`, such as "etcd"'
            )
        else:
            self._check_address()

    def _check_cluster(self) -> None:
        if self.address or self.command or self.container:
            raise UsageError(
                "the server's `system` cannot be combined with `address`, `command` or `container`, because "
                "kingslayer starts that system itself: remove those settings"
            )
        if not (isinstance(self.system, str) and isinstance(self.options, Mapping)):
            raise UsageError('the server\'s `system` must be a name such as "etcd", and its `options` must be a dict')
        if not (isinstance(self.nodes, int) and 1 <= self.nodes <= NODES_MAX):
            raise UsageError(f"the server cannot have {self.nodes!r} nodes: give a number from 1 to {NODES_MAX}")
        if self.backend not in ("", *LOCAL_BACKENDS):
            raise UsageError(
                f"the server cannot run on the backend {self.backend!r}: choose {' or '.join(LOCAL_BACKENDS)}"
            )

    def _check_address(self) -> None:
        """Check that the address is valid, and that both or neither of address and command have `{port}`."""
        command_has_port = any(PORT in word for word in self.command_with(PORT, FOLDER))
        address_has_port = PORT in self.address or not self.address
        if command_has_port != address_has_port:
            what = (
                f"use the placeholder {PORT} in both the address and the command, or in neither"
                if self.address
                else f"give an address, {_EXAMPLE}"
            )
            raise UsageError(f"the server's address is not known: {what}")
        self.address_with(1)  # raises if the address is malformed

    @classmethod
    def of(cls, given: str | Server) -> Server:
        """Return the server that the argument `server` stands for."""
        return given if isinstance(given, Server) else cls(given)

    @property
    def node_names(self) -> list[str]:
        """The nodes of its cluster; none if it is not a cluster."""
        return [f"n{number + 1}" for number in range(self.nodes)] if self.system else []

    def address_with(self, port: int) -> Address:
        """Return the address, with this port for `{port}`."""
        return Address((self.address or f"127.0.0.1:{PORT}").replace(PORT, str(port)))

    def command_with(self, port: int | str, folder: str) -> list[str]:
        """Return the words of the command, with this port and this folder."""
        return _filled(self.command, port, folder)

    def init_with(self, port: int, folder: str) -> list[str]:
        """Return the words of `init`, with this port and this folder."""
        return _filled(self.init, port, folder)


def _filled(command: Command, port: int | str, folder: str) -> list[str]:
    words = words_of(command, "the server's command") if command else []
    return [word.replace(PORT, str(port)).replace(FOLDER, folder) for word in words]


def addressed(words: Sequence[str], address: Address) -> list[str]:
    """Return a command with the values of `{address}`, `{address.host}` and `{address.port}`."""
    values = {ADDRESS: address, "{address.host}": address.host, "{address.port}": str(address.port)}
    return [re.sub("|".join(map(re.escape, values)), lambda match: values[match[0]], word) for word in words]
