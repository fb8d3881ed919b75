"""Changes the addresses of nodes, and what their names resolve to. The faults `move` and `dns` are built on this.

A move is verified in three ways. The node's kernel lists only the new address. Every other machine, and the clients,
find the node's Ethernet address under it. The name resolves to it everywhere. None of these needs a packet that a
firewall could drop, so they also work during a partition.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Any, Final

from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Node
from kingslayer.api.parts import Resolver
from kingslayer.api.protocols import Cluster
from kingslayer.nemesis.family import why_no_names
from kingslayer.nemesis.measure import STATE_POLLS_MAX, every, restart_dead, signal_servers, states, until, wait_states
from kingslayer.platforms.signals import SIGKILL

HINT: Final = "try --backend netns, and report it if it happens again"
CLIENTS: Final = "the clients"


async def move(cluster: Cluster, name: str, *, to: str = "") -> dict[str, Any]:
    """Give a node a fresh address until the next boot, or the address `to`, which a node had earlier.

    A server that runs is killed first, and restarted afterwards. The name follows, unless a fault `dns` holds it.

    Returns:
        Evidence, with the `old` and the new `addresses` by node, and the nodes that were `restarted`.

    Raises:
        UsageError: the node cannot move, or not to that address. Nothing has changed.
        FaultError: the move did not take effect.
    """
    require_movable(cluster, name)
    if to:
        await _require_free(cluster, to)
    addresses = {name: to} if to else await fresh_addresses(cluster, [name])

    killed = await stop_servers(cluster, [name])
    evidence = await renumber(cluster, addresses)
    return evidence | await restart_dead(cluster, killed)


def require_movable(cluster: Cluster, name: str) -> None:
    """Raise UsageError if a machine cannot get another address."""
    if name not in cluster.nodes:
        raise UsageError(f"{name!r} is not a node, so it cannot move", f"choose from {', '.join(cluster.nodes)}")
    if why := why_no_names(cluster.system):
        raise UsageError(f"{name} cannot move: {why}", "see `kingslayer docs addresses`")
    if not hasattr(cluster.nodes[name], "address"):
        raise UsageError(f"{name} cannot move on this backend", "use the backend docker or netns")


async def fresh_addresses(cluster: Cluster, names: Sequence[str]) -> dict[str, str]:
    """Return a free address for each node. One that a node had earlier is used only if no other is left."""
    machines = _machines(cluster)
    earlier = await _earlier_addresses(cluster)
    subnet = IPv4Network(f"{machines[names[0]].ip}/24", strict=False)
    assert cluster.harness is not None
    taken = {cluster.harness.ip, *(machine.ip for machine in machines.values())}

    # From the top of the subnet, so that a moved node stands out in a log.
    free = [ip for ip in map(str, reversed([*subnet.hosts()])) if ip not in taken]
    free.sort(key=earlier.count)
    if len(free) < len(names):
        raise UsageError(f"the subnet has no free addresses for {len(names)} nodes", "move fewer nodes at once")
    return dict(zip(names, free, strict=False))


async def stop_servers(cluster: Cluster, names: Collection[str]) -> list[str]:
    """Kill the servers that run on these nodes, and return those nodes.

    Raises:
        UsageError: a server is paused.
    """
    state_by_name = await states(cluster.nodes, names)
    if paused := [name for name, state in state_by_name.items() if state == "paused"]:
        raise UsageError(f"{paused[0]} is paused, and a move would kill it", "heal the pause first")

    running = [name for name, state in state_by_name.items() if state == "running"]
    await signal_servers(cluster.nodes, running, SIGKILL)
    await wait_states(cluster.nodes, running, {"dead"}, "the servers did not all die after SIGKILL")
    return running


async def renumber(cluster: Cluster, addresses: Mapping[str, str]) -> dict[str, Any]:
    """Give nodes these addresses at once, and verify that. Their servers must be dead. Return the evidence."""
    machines = _machines(cluster)
    old = {name: machines[name].ip for name in addresses}
    await _change(cluster, addresses)

    hardware: dict[str, str] = {}

    async def find_mismatches() -> list[str]:
        mismatches = []
        for name, ip in addresses.items():
            held = await machines[name].address.held()
            hardware[name] = held.hardware
            if [*held.addresses] != [ip]:
                mismatches.append(f"{name} has {' and '.join(held.addresses) or 'no address'}, and not {ip}")

            found = {other: await machine.address.find(ip) for other, machine in machines.items() if other != name}
            found[CLIENTS] = cluster.find_from_clients(ip)
            if misled := [other for other, answer in found.items() if answer != held.hardware]:
                mismatches.append(f"{' and '.join(misled)} did not find {name} at {ip}")
                await machines[name].address.announce()
        return mismatches

    polls = await until(find_mismatches, "the addresses did not change", HINT, polls_max=STATE_POLLS_MAX)
    names = await verify_names(cluster, [*addresses])
    return {"old": old, "addresses": dict(addresses), "found_by": len(machines), "looks": polls} | names


async def move_back(cluster: Cluster) -> None:
    """Give each node the address that it had at the last boot. The next boot needs that, before it wipes the nodes."""
    movable = {name: node for name, node in cluster.nodes.items() if hasattr(node, "address")}
    first = {name: (await node.address.held()).history[0] for name, node in movable.items()}
    if moved := {name: ip for name, ip in first.items() if movable[name].ip != ip}:
        await signal_servers(cluster.nodes, moved, SIGKILL)
        await _change(cluster, moved)


async def mislead(cluster: Cluster, names: Sequence[str], to: str) -> None:
    """Let some names lead to the node `to` on all machines and for the clients; with "", to none."""
    await every((resolver.mislead(names, to) for resolver in _resolvers(cluster).values()), "dns")


async def restore(cluster: Cluster, names: Sequence[str]) -> None:
    """Let some names lead to the present addresses of their own nodes again."""
    await every((resolver.restore(names) for resolver in _resolvers(cluster).values()), "heal of dns")


async def verify_names(cluster: Cluster, names: Sequence[str]) -> dict[str, Any]:
    """Look some names up on every machine and for the clients, and return what they resolve to.

    Raises:
        FaultError: an answer is neither the node's address, nor what an active fault `dns` has set.
    """
    machines = _machines(cluster)
    resolvers = _resolvers(cluster)
    wanted: dict[str, str] = {}

    async def find_mismatches() -> list[str]:
        # Another fault may move a node meanwhile, so each poll asks for the present state.
        misled = await resolvers[CLIENTS].misled()
        for name in names:
            to = misled.get(name, name)
            wanted[name] = machines[to].ip if to else ""

        mismatches = []
        for asker, resolver in resolvers.items():
            for name, ip in (await resolver.look_up(names)).items():
                expected = machines[name].ip if name == asker else wanted[name]  # a pod always knows its own name
                if ip != expected:
                    mismatches.append(f"for {asker}, {name} is {ip or 'unknown'}, and not {expected or 'unknown'}")
        return mismatches

    await until(find_mismatches, "the names do not resolve as they should", HINT)
    return {"resolves_to": {name: ip or "nothing" for name, ip in wanted.items()}}


async def _change(cluster: Cluster, addresses: Mapping[str, str]) -> None:
    """Change the addresses on all machines and for the clients. Rules of active faults follow them."""
    machines = _machines(cluster)
    try:
        await every((machine.address.renumber(addresses) for machine in machines.values()), "move")
    finally:  # also after an error, so that the next boot can move the nodes back
        cluster.note_addresses(addresses)
    # The others may still know another node under these addresses.
    await every((machines[name].address.announce() for name in addresses), "move")


async def _require_free(cluster: Cluster, ip: str) -> None:
    """Raise UsageError unless a node had this address earlier, and none has it now."""
    holder_by_ip = {machine.ip: name for name, machine in _machines(cluster).items()}
    if ip in holder_by_ip:
        raise UsageError(f"{holder_by_ip[ip]} has the address {ip}", f"move {holder_by_ip[ip]} away first")

    free = [earlier for earlier in dict.fromkeys(await _earlier_addresses(cluster)) if earlier not in holder_by_ip]
    if ip not in free:
        hint = f"choose from {', '.join(free)}" if free else "move another node first, and use its old address"
        raise UsageError(f"{ip!r} is not an address that a node had earlier", f"{hint}; or leave out `to`")


async def _earlier_addresses(cluster: Cluster) -> list[str]:
    """Return the addresses that the nodes have had since the boot, each as often as a node took it."""
    held = await asyncio.gather(*(node.address.held() for node in cluster.nodes.values()))
    return [ip for of_node in held for ip in of_node.history]


def _machines(cluster: Cluster) -> dict[str, Node]:
    return {**cluster.nodes, **cluster.services}


def _resolvers(cluster: Cluster) -> dict[str, Resolver]:
    assert cluster.client_resolver is not None
    return {name: machine.resolver for name, machine in _machines(cluster).items()} | {CLIENTS: cluster.client_resolver}
