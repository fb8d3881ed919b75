"""The backend `ssh`: each node is a machine of the user's. See machine.py for what happens there.

The agent ends when its input closes, or when the harness has been silent for SILENCE_S. So a connection that breaks
leaves nothing on a host.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from collections.abc import Collection, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import Final

from kingslayer.addons.ssh.hosts import read_hosts
from kingslayer.addons.ssh.machine import ProbedHost, clean, look_at
from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.protocols import Node, Unavailable
from kingslayer.clusters.backends.agent_connection import AgentConnection
from kingslayer.clusters.backends.choice import HasHosts
from kingslayer.clusters.backends.endpoint import HarnessEndpoint
from kingslayer.clusters.backends.remote_backend import RemoteBackend
from kingslayer.clusters.backends.remote_node import RemoteNode, check_cluster
from kingslayer.clusters.packages.project import Project
from kingslayer.clusters.packages.shipment import Shipment

SILENCE_S: Final = 4.0
RENEW_S: Final = 1.0
CLOCK_LOOKS: Final = 5


class SshBackend(RemoteBackend, HasHosts):
    """Implements kingslayer.api.protocols.Backend with the user's own machines.

    Args:
        run_id: not needed here.
        hosts: see `read_hosts`.
    """

    name = "ssh"

    def __init__(self, run_id: str, hosts: str = "") -> None:
        super().__init__()
        self._hosts = read_hosts(hosts) if hosts else []
        self._machines: list[ProbedHost] = []
        self._renewals: list[asyncio.Task[None]] = []
        self._clocks_ms: list[float] = []

    def host_count(self) -> int:
        """Return the number of hosts that the user has named."""
        return len(self._hosts)

    def clean(self) -> tuple[list[str], list[str]]:
        """Remove everything of this project from the hosts; see `machine.clean`."""
        return clean(self._hosts)

    def probe(self) -> Unavailable | None:
        """Connect to every host, and find out what all of them can do."""
        if not self._hosts:
            return Unavailable("no SSH hosts were given", "name your machines with --hosts")
        machines, errors = look_at(self._hosts)
        if unavailable := _why_unusable(machines, errors):
            for machine in machines:
                machine.connection.close()
            return unavailable
        self._machines = machines

        reasons: dict[str, dict[str, list[str]]] = {}
        for machine in machines:
            for part, reason in machine.can.lacks.items():
                reasons.setdefault(part, {}).setdefault(reason, []).append(machine.name)
        self.lacks = {
            part: "; ".join(f"{reason} on {', '.join(names)}" for reason, names in hosts_by_reason.items())
            for part, hosts_by_reason in reasons.items()
        }
        self.lacks |= dict.fromkeys(("resolver", "address"), "hosts over SSH keep their own names and addresses")
        return None

    def enter(self) -> None:
        """Do nothing: the hosts are ready."""

    def describe(self) -> str:
        """Return the hosts, and how far their clocks are ahead of this machine's, once that is known."""
        clocks = (f" {ahead_ms:+.1f} ms" for ahead_ms in self._clocks_ms)
        hosts = zip_longest((host.name for host in self._hosts), clocks, fillvalue="")
        return f"ssh ({', '.join(map(''.join, hosts))})"

    async def up(self, names: Sequence[str], paths: Sequence[Path], parts: Collection[str] = ()) -> list[Node]:
        check_cluster(names, paths)
        if len(names) > len(self._machines):
            message = f"{len(names)} nodes need as many hosts, but --hosts names only {len(self._machines)}"
            raise UsageError(message, "use fewer --nodes, or name more hosts")
        machines = self._machines[: len(names)]
        addresses = [machine.ip for machine in machines]
        if self.project:
            paths = _build_of(self.project, paths)

        async def start(name: str, machine: ProbedHost) -> RemoteNode:
            try:
                sources = await asyncio.to_thread(machine.install, paths)
            except asyncio.CancelledError:
                machine.connection.close()  # or this process would wait for the end of the copying
                raise
            agent = await self.open_agent(machine.open(name, paths))
            await agent.call("show", sources={machine.base: machine.base, **sources})
            await agent.call("name_on_host", name="", hosts=_addresses_by_name(machines))
            node = RemoteNode(name, machine.ip, f"{machine.base}/node", agent)
            await node.setup(addresses, {"guest", *parts})
            # If the host can have firewall faults, exempt the harness's own SSH connection from them.
            if "links" not in machine.can.lacks:
                client, client_port, port = machine.can.spared
                await agent.call("guest.spare", client=client, client_port=client_port, port=port)
            return node

        nodes = await self.start_nodes(map(start, names, machines))
        self._clocks_ms = await asyncio.gather(*(clock_ahead_ms(node.agent) for node in nodes))
        self._renewals = [asyncio.create_task(renew(node.agent)) for node in nodes]
        # The harness is an endpoint only if the first host sees the SSH connection come from this address.
        if (harness_ip := own_address(addresses)) == machines[0].can.spared[0]:
            self.harness = HarnessEndpoint(harness_ip)
            if "probes" in parts:
                port = self.harness.listen_on_free_port()
                await asyncio.gather(*(node.agent.call("use_probe_port", ip=harness_ip, port=port) for node in nodes))
        return list[Node](nodes)

    async def down(self) -> None:
        for renewal in self._renewals:
            renewal.cancel()
        await asyncio.gather(*self._renewals, return_exceptions=True)
        self._renewals = []
        await super().down()


def _addresses_by_name(machines: Sequence[ProbedHost]) -> dict[str, str]:
    """Return the address of each machine by its host name, except for names that stand for no single machine."""
    names = [machine.can.host_name for machine in machines]
    return {
        name: machine.ip
        for name, machine in zip(names, machines, strict=True)
        if name not in ("", "localhost") and names.count(name) == 1
    }


def _build_of(project: Project, named: Sequence[Path]) -> list[Path]:
    """Return the project's files that are sent to the hosts, and log what is left out."""
    shipment = Shipment(project)
    # A System in Python has no setting that allows hidden files. So the paths from its `install` are sent whole.
    paths = shipment.of_named(named) if project.description else [*named]
    paths += [path for path in shipment.of_named(shipment.of_folder()) if not any(map(path.is_relative_to, paths))]
    shipment.require_decisions(paths, "the SSH hosts")
    shipment.log_omissions(paths, "the SSH hosts")

    if programs := sorted({name for name in project.programs if "/" not in name}):
        logging.getLogger(Shipment.__module__).info("the SSH hosts use their own %s", ", ".join(programs))
    return paths


async def renew(agent: AgentConnection) -> None:
    """Tell an agent again and again that the harness is there. Give the node up if the agent does not answer.

    By then the agent has ended, too, because it has not heard from the harness.
    """
    try:
        while True:
            await agent.call("guest.stay", seconds=SILENCE_S, timeout_s=SILENCE_S)
            await asyncio.sleep(RENEW_S)
    except ClusterError:
        await agent.close(timeout_s=0)


async def clock_ahead_ms(agent: AgentConnection) -> float:
    """Return how far a node's time of day is ahead of this machine's. The fastest of some answers tells it best."""
    answers = []
    for _ in range(CLOCK_LOOKS):
        before_ns = time.time_ns()
        node_ns: int = await agent.call("guest.stay", seconds=SILENCE_S)
        after_ns = time.time_ns()
        round_trip_ns = after_ns - before_ns
        ahead_ns = node_ns - (before_ns + after_ns) // 2
        answers.append((round_trip_ns, ahead_ns))
    fastest_ahead_ns = min(answers)[1]
    return fastest_ahead_ns / 1e6


def own_address(addresses: Sequence[str]) -> str:
    """Return this machine's own address on the way to the nodes."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((addresses[0], 9))  # for UDP, this only chooses a route, and sends nothing
        address: str = probe.getsockname()[0]
    return address


def _why_unusable(machines: Sequence[ProbedHost], errors: Sequence[ClusterError]) -> Unavailable | None:
    """Return why the probed hosts cannot form a cluster, or None if they can."""
    if errors:
        hints = dict.fromkeys(error.hint for error in errors)
        return Unavailable("; ".join(error.message for error in errors), "; ".join(hints))

    by_ip = {machine.ip: machine for machine in machines}
    for machine in machines:
        if (other := by_ip[machine.ip]) is not machine:
            message = f"{machine.name} and {other.name} have the same address, {machine.ip}"
            return Unavailable(message, "each node needs a host of its own")
    return None
