"""Chooses the subnet of a cluster: a /24 to which this machine has no route yet."""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from kingslayer.api.errors import ClusterError

HARNESS = 1  # the last number of the harness's address
FIRST_NODE = 11
NODES_MAX = 200
RANGES = (("10.128.0.0/10", "10.192.0.0/11"), ("172.16.0.0/12",), ("192.168.128.0/17",), ("198.18.0.0/15",))
"""Private addresses, and last those for benchmarks. A later range is used if a VPN's routes cover the others."""
DEFAULT_BITS_MAX = 2
"""A full tunnel replaces the default route by 0.0.0.0/1 and 128.0.0.0/1. Routes that wide name no network."""
NONE_FREE = "this machine has routes to all private addresses, so no subnet is free for the nodes"
NONE_FREE_HINT = "disconnect the VPN, or use --backend netns, whose network is isolated from this machine's routes"


def free(taken: Iterable[IPv4Network]) -> list[IPv4Network]:
    """Return the free networks with room for a /24, from the first group of RANGES that has any."""
    taken = [used for used in taken if used.prefixlen > DEFAULT_BITS_MAX]
    for group in RANGES:
        remaining = [IPv4Network(subnet) for subnet in group]
        for used in taken:
            remaining = [piece for part in remaining for piece in _without(part, used) if piece.prefixlen <= 24]
        if remaining:
            return remaining
    return []


def _without(network: IPv4Network, excluded: IPv4Network) -> Iterable[IPv4Network]:
    """Return the networks that remain of `network` after removing the addresses of `excluded`."""
    if not network.overlaps(excluded):
        return [network]
    return network.address_exclude(excluded) if excluded.subnet_of(network) else []


def pick(taken: Iterable[IPv4Network]) -> IPv4Network:
    """Return a random /24 that overlaps none of `taken`.

    Raises:
        ClusterError: there is none.
    """
    free_networks = free(taken)
    if not free_networks:
        raise ClusterError(NONE_FREE, NONE_FREE_HINT)
    random = secrets.SystemRandom()  # a seeded generator would give parallel runs the same subnet
    (network,) = random.choices(free_networks, [network.num_addresses for network in free_networks])
    return IPv4Network((int(network.network_address) + random.randrange(0, network.num_addresses, 256), 24))


def split(subnet: IPv4Network, nodes: int) -> tuple[str, list[str]]:
    """Return the addresses of the harness and of each node."""
    return str(subnet[HARNESS]), [str(subnet[FIRST_NODE + index]) for index in range(nodes)]


def routed() -> list[IPv4Network]:
    """Return the networks that this process has routes to, without the default route."""
    return parse_routes(Path("/proc/self/net/route").read_text())


def parse_routes(table: str) -> list[IPv4Network]:
    """Return the networks in the table /proc/net/route. Its numbers are hexadecimal and little-endian."""
    rows = [line.split() for line in table.splitlines()[1:]]
    # The columns Destination and Mask.
    pairs = [(_number(row[1]), _number(row[7])) for row in rows]
    return [IPv4Network(f"{IPv4Address(destination)}/{IPv4Address(mask)}") for destination, mask in pairs if mask]


def _number(text: str) -> int:
    return int.from_bytes(bytes.fromhex(text), "little")
