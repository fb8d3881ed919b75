"""The harness's end of the links between clients and nodes. Clients in processes of their own have the same address."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Mapping, Sequence

import msgspec

from kingslayer.api.errors import ClusterError
from kingslayer.api.parts import Arrivals, Probes
from kingslayer.clusters.agent.probes import PORT, SO_TIMESTAMPNS, ProbeSocket


class HarnessEndpoint:
    """Implements kingslayer.api.parts.Endpoint.

    Args:
        ip: the harness's own address on the nodes' network.
    """

    def __init__(self, ip: str) -> None:
        self.ip = ip
        self._probes = HarnessProbes(ip)
        self.probes: Probes = self._probes

    def listen_on_free_port(self) -> int:
        """Open the socket for test packets now, and return its port, which the nodes must be told.

        This is for an address that several runs share. Only one of them can have the usual port.
        """
        port: int = self._probes.open(ProbeSocket.bind_free).socket.getsockname()[1]
        return port

    def close(self) -> None:
        """Close the socket for test packets."""
        self._probes.close()


class HarnessProbes:
    """Implements kingslayer.api.parts.Probes with a socket of this process, which is opened at the first use."""

    def __init__(self, ip: str) -> None:
        self._ip = ip
        self._socket: ProbeSocket | None = None

    async def send(self, targets: Sequence[str], *, count: int = 1, size: int = 100) -> None:
        self.open().send(list(targets), count, size)

    async def received(self) -> Mapping[str, Arrivals]:
        return msgspec.convert(self.open().received(), dict[str, Arrivals])

    def close(self) -> None:
        """Close the socket, if it is open."""
        if self._socket is not None:
            asyncio.get_running_loop().remove_reader(self._socket.socket)
            self._socket.socket.close()
            self._socket = None

    def open(self, bind: Callable[[ProbeSocket, str], None] = ProbeSocket.bind) -> ProbeSocket:
        """Return the socket. The first call opens it, and gives it its port with `bind`."""
        if self._socket is None:
            probes = ProbeSocket()
            try:
                bind(probes, self._ip)
                # A busy event loop reads late. With the kernel's time stamps, that does not look like a slow link.
                probes.socket.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
            except OSError as error:
                probes.socket.close()
                raise ClusterError(
                    f"UDP port {PORT} of {self._ip} cannot be used: {error.strerror}",
                    "kingslayer needs this port to verify network faults between clients and nodes: "
                    "stop the program that uses it (see `ss -ulp`)",
                ) from error
            asyncio.get_running_loop().add_reader(probes.socket, probes.take)
            self._socket = probes
        return self._socket
