"""Where a team's data are: from an address to clients of the facets. Only this module knows systems."""

from __future__ import annotations

import re
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from kingslayer.errors import Definite, UsageError

Facets = Mapping[str, Sequence[Callable[[], Any]]]
"""By the name of a facet, what makes a client of it at each node."""

FACETS: Final = ("register", "leases", "tasks")
"""The facets that a team needs."""
FORMS: Final = (
    "coordinator://SECRET@HOST:PORT, as `kingslayer team serve` prints it, or etcd://HOST:PORT. "
    "Further nodes can follow, each after a comma"
)


async def facets_at(address: str) -> Facets:
    """Return clients of the service at an address.

    Args:
        address: as in FORMS; or "memory:" for a service in this process, which nobody else can reach, for tests.

    Raises:
        UsageError: there is no such kind of service, or no host is known.
    """
    if address == "memory:":
        return await _in_memory()
    parts = _parts(address)
    kinds = _SERVICES[parts.scheme](parts.secret)
    addresses = _found(parts.nodes)
    return {name: [partial(kind, node) for node in addresses] for name, kind in kinds.items()}


def secret_of(address: str) -> str:
    """Return the secret in the address of a coordinator; "" if it has none."""
    return _parts(address).secret


def without_secret(address: str) -> str:
    """Return an address as it may be shown."""
    scheme, slashes, rest = address.partition("://")
    return scheme + slashes + rest.rpartition("@")[2]


def node_command(ip: str, port: int, folder: Path, member: str) -> Sequence[str]:
    """Return the command that runs a node of a coordinator.

    Args:
        ip: where it listens.
        port: for clients. It uses the next one, too.
        folder: for its data.
        member: the address of a service that it joins; "" to begin a new one.

    Raises:
        UsageError: this is no address of a coordinator.
    """
    node = "kingslayer.coordinator.node"
    flags: dict[str, object] = {"client-port": port, "data": folder, "cluster": "team"}
    own = f"{ip}:{port + 1}"
    if member:
        parts = _parts(member)
        if parts.scheme != "coordinator":
            raise UsageError(f"{without_secret(member)!r} is no coordinator", "write what its `serve` printed")
        flags |= {"join": _found(parts.nodes)[0], "address": own}
    else:
        flags |= {"node": 1, "members": own}
    return [sys.executable, "-m", node, *(f"--{name}={value}" for name, value in flags.items())]


class _Parts(NamedTuple):
    """The parts of an address. Each node is "host:port"."""

    scheme: str
    secret: str
    nodes: Sequence[str]


async def with_all_nodes(address: str) -> str:
    """Return the address of a coordinator with all of its present nodes, the given one first.

    Raises:
        OpError: the given node does not answer.
    """
    from kingslayer.clusters.systems.coordinator.connection import Connection

    parts = _parts(address)
    connection = Connection(parts.nodes[0], parts.secret)
    try:
        await connection.open()
        members = (await connection.read("/members"))["members"]
    except OSError as error:
        raise Definite(str(error)) from None
    finally:
        await connection.close()
    peers = [member["address"].rpartition(":") for member in members]
    others = [f"{ip}:{int(port) - 1}" for ip, _, port in peers]  # see node_command
    return f"coordinator://{parts.secret}@{','.join(dict.fromkeys([parts.nodes[0], *others]))}"


def _parts(address: str) -> _Parts:
    found = re.fullmatch(r"(\w+)://(?:([^@/]+)@)?([^@/]+:\d+)/?", address)
    if found and found[1] in _SERVICES and all(re.fullmatch(r"[^:\s]+:\d+", node) for node in found[3].split(",")):
        return _Parts(found[1], found[2] or "", found[3].split(","))
    raise UsageError(f"{without_secret(address)!r} is no address of a team's service", f"write {FORMS}")


def _etcd(_: str) -> _Kinds:
    from kingslayer.clusters.systems.etcd.system import Etcd

    load = Etcd().load  # it explains how to install the client's library
    classes = {"register": "EtcdRegister", "leases": "EtcdLeases", "tasks": "EtcdTasks"}
    return {name: load(name, kind) for name, kind in classes.items()}


def _coordinator(secret: str) -> _Kinds:
    from kingslayer.clusters.systems.coordinator.connection import Connection
    from kingslayer.clusters.systems.coordinator.leases import CoordinatorLeases
    from kingslayer.clusters.systems.coordinator.register import CoordinatorRegister
    from kingslayer.clusters.systems.coordinator.tasks import CoordinatorTasks

    connect = partial(Connection, secret=secret)
    classes = (CoordinatorRegister, CoordinatorLeases, CoordinatorTasks)
    return {name: partial(kind, connect=connect) for name, kind in zip(FACETS, classes, strict=True)}


async def _in_memory() -> Facets:
    from kingslayer.clusters.backends.in_process import MemoryBackend
    from kingslayer.clusters.systems.memory.system import Memory

    system = Memory()
    nodes = await MemoryBackend("").up(["n1"], ())
    await system.boot(nodes)
    return {name: [partial(system.facets[name], nodes[0], {})] for name in FACETS}


def _found(nodes: Sequence[str]) -> list[str]:
    """Look the hosts up: the clients take only IP addresses. One that is unknown now is left out."""
    found, problem = [], ""
    for node in nodes:
        host, _, port = node.rpartition(":")
        try:
            found.append(f"{socket.gethostbyname(host)}:{port}")
        except OSError as error:
            problem = f"the host {host!r} is unknown: {error}"
    if not found:
        raise UsageError(problem, "is its name right?")
    return found


_Kinds = Mapping[str, Callable[[str], Any]]
"""By the name of a facet, what makes a client of it at "ip:port"."""
_SERVICES: Final[Mapping[str, Callable[[str], _Kinds]]] = {"etcd": _etcd, "coordinator": _coordinator}
