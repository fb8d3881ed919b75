"""Where a team's data are: from an address to clients of the facets. Only this module knows systems."""

from __future__ import annotations

import os
import socket
import ssl
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from kingslayer.addons.team.service.addresses import ServiceAddress, parse, without_secret
from kingslayer.api.errors import UsageError

Facets = Mapping[str, Sequence[Callable[[], Any]]]
"""By the name of a facet, what makes a client of it at each node. Real services also have "health"."""

FACETS: Final = ("register", "leases", "keyspace", "tasks")
"""The facets that a team needs. Only tasks/conversion.py reads "tasks"."""
IN_MEMORY: Final = "memory:"
REPLY_BYTES_MAX: Final = 1 << 30


async def facets_at(address: str) -> Facets:
    """Return clients of the service at an address.

    Args:
        address: as in addresses.FORMS; or "memory:" for a service in this process, which nobody else can reach.

    Raises:
        UsageError: there is no such kind of service, no host is known, or a certificate cannot be read.
    """
    if address == IN_MEMORY:
        return await _in_memory()
    parts = parse(address)
    factories = _coordinator(parts) if parts.scheme == "coordinator" else _etcd(parts)
    nodes = _resolved(parts.nodes)
    return {name: [partial(make, node, host) for node, host in nodes.items()] for name, make in factories.items()}


def node_command(ip: str, port: int, folder: Path, member: str, *, is_alone: bool = False) -> Sequence[str]:
    """Return the command that runs a node of a coordinator.

    Args:
        ip: where it listens.
        port: for clients. The next port is used, too.
        folder: for its data.
        member: the address of a service that it joins; "" to begin a new one.
        is_alone: it removes all other members, without asking them.

    Raises:
        UsageError: this is not an address of a coordinator.
    """
    module = "kingslayer.coordinator.node"
    flags: dict[str, object] = {"client-port": port, "data": folder, "cluster": "team"}
    peer_address = f"{ip}:{port + 1}"
    if member:
        parts = parse(member)
        if parts.scheme != "coordinator":
            raise UsageError(
                f"{without_secret(member)!r} is not a coordinator's address",
                "use the coordinator:// address that `kingslayer team serve` printed",
            )
        flags |= {"join": next(iter(_resolved(parts.nodes))), "address": peer_address}
    else:
        flags |= {"node": 1, "members": peer_address}
    words = [f"--{name}={value}" for name, value in flags.items()]
    return [sys.executable, "-m", module, *words, *(["--force-new-cluster"] if is_alone else [])]


def client_address(member: str) -> str:
    """Return the "ip:port" for a node's clients. `member` is its address for peers, whose port is one higher."""
    ip, _, port = member.rpartition(":")
    return f"{ip}:{int(port) - 1}"


_Kinds = Mapping[str, Callable[[str, str], Any]]
"""By the name of a facet, what makes a client of it from "ip:port" and the name of that host."""


def _etcd(address: ServiceAddress) -> _Kinds:
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # or each failed handshake prints lines of its own
    from kingslayer.clusters.systems.etcd.access import ClusterCredentials
    from kingslayer.clusters.systems.etcd.system import Etcd

    user, _, password = address.secret.partition(":")
    ca, cert, key = _certificates(address.files)
    access = ClusterCredentials(address.scheme == "etcds", ca, cert, key, unquote(user), unquote(password))

    def client(kind: Any, node: str, host: str) -> Any:
        return kind(node).secured(access, host)

    load = Etcd().load  # it explains how to install the client's library
    return {name: partial(client, load(name, f"Etcd{name.title()}")) for name in (*FACETS, "health")}


def _certificates(files: Mapping[str, Path]) -> list[bytes | None]:
    """Return the PEM of the CA, the certificate and the key. Check them here: gRPC would not say what is wrong."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    message_on_error = ""
    try:
        pems = [files[name].read_bytes() if name in files else None for name in ("ca", "cert", "key")]
        if "ca" in files:
            message_on_error = f"{files['ca']} is not a PEM certificate"
            context.load_verify_locations(files["ca"])
        if "cert" in files:
            message_on_error = f"{files['cert']} and {files['key']} are not a PEM certificate and its key"
            context.load_cert_chain(files["cert"], files["key"], password="")
    except ssl.SSLError as error:
        raise UsageError(
            message_on_error, "give files in PEM format; the TLS key must not be protected by a password"
        ) from error
    except OSError as error:
        raise UsageError(
            f"cannot read {error.filename}: {error.strerror}",
            "check the paths after ca=, cert= and key= in the service's address",
        ) from error
    return pems


def _coordinator(address: ServiceAddress) -> _Kinds:
    from kingslayer.clusters.systems.coordinator.connection import Connection
    from kingslayer.clusters.systems.coordinator.health import CoordinatorHealth
    from kingslayer.clusters.systems.coordinator.keyspace import CoordinatorKeyspace
    from kingslayer.clusters.systems.coordinator.leases import CoordinatorLeases
    from kingslayer.clusters.systems.coordinator.register import CoordinatorRegister
    from kingslayer.clusters.systems.coordinator.tasks import CoordinatorTasks

    def client(kind: Any, node: str, _: str) -> Any:
        return kind(node, connect=partial(Connection, secret=address.secret, bytes_max=REPLY_BYTES_MAX))

    classes = (CoordinatorRegister, CoordinatorLeases, CoordinatorKeyspace, CoordinatorTasks, CoordinatorHealth)
    return {name: partial(client, kind) for name, kind in zip((*FACETS, "health"), classes, strict=True)}


async def _in_memory() -> Facets:
    from kingslayer.clusters.backends.in_process import MemoryBackend
    from kingslayer.clusters.systems.memory.system import Memory

    system = Memory()
    nodes = await MemoryBackend("").up(["n1"], ())
    await system.boot(nodes)
    return {name: [partial(system.facets[name], nodes[0], {})] for name in FACETS}


def _resolved(nodes: Sequence[str]) -> dict[str, str]:
    """Resolve the nodes, because clients take only IP addresses. Return the hosts that resolve, by "ip:port"."""
    hosts = {}
    problem = ""
    for node in nodes:
        host, _, port = node.rpartition(":")
        try:
            hosts[f"{socket.gethostbyname(host)}:{port}"] = host
        except (OSError, UnicodeError) as error:
            problem = f"the host {host!r} is unknown: {error}"
    if not hosts:
        raise UsageError(problem, "check the host name in the service's address")
    return hosts
