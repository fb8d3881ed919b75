"""What a node needs on a machine that has other users, too: the agent is a guest there."""

from __future__ import annotations

import os
import signal
import socket
import time

from kingslayer.clusters.agent.firewall import address
from kingslayer.clusters.agent.machine import Machine, Part


class Guest(Part):
    """Ends the agent when the harness is silent, and spares the SSH connection."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.deadline = float("inf")

    def do_stay(self, seconds: float) -> int:
        """Keep the agent alive for another `seconds`, and return the wall-clock time in ns."""
        self.deadline = time.monotonic() + seconds
        return time.time_ns()

    def do_spare(self, client: str, client_port: int, port: int) -> None:
        """Never drop or delay the packets of the connection to the harness."""
        self.machine.firewall.spare(address(client), int(client_port), int(port))

    def do_source(self, target: str) -> str:
        """Return the address from which this machine sends to `target`."""
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as route:
            route.connect((address(target), 1))  # this sends nothing
            return str(route.getsockname()[0])

    def tick(self) -> float | None:
        if time.monotonic() > self.deadline:
            os.kill(os.getpid(), signal.SIGTERM)
        return None
