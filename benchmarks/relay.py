"""Measure what the relay adds to a request, and how many requests it carries: python -m benchmarks.relay

Clients send 100 bytes to a server in another process, and wait until they come back. They are threads of the relay's
process, as a library's workers are.
"""

from __future__ import annotations

import asyncio
import socket
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from kingslayer.clusters.relay.links import Way, linked

TINY = {"rounds": 1, "limit_s": 0.05}
CLIENTS = 8
REQUEST = b"x" * 100
SERVER = """
import asyncio, sys
class Echo(asyncio.Protocol):
    def connection_made(self, transport):
        self.data_received = transport.write
async def main():
    server = await asyncio.get_running_loop().create_server(Echo, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await asyncio.to_thread(sys.stdin.read)
asyncio.run(main())
"""


def client(port: int, limit_s: float) -> list[float]:
    """Return how long each request took, in milliseconds."""
    taken_ms = []
    with socket.create_connection(("127.0.0.1", port)) as connection:
        end_s = time.perf_counter() + limit_s
        while (began_s := time.perf_counter()) < end_s or len(taken_ms) < 2:
            connection.sendall(REQUEST)
            assert connection.recv(len(REQUEST), socket.MSG_WAITALL) == REQUEST
            taken_ms.append(1000 * (time.perf_counter() - began_s))
    return taken_ms


def figures(ports: list[int], limit_s: float) -> tuple[float, float, float]:
    """Return the median of one client, the requests a second of all, and the CPU time of each in this process."""
    median_ms = statistics.median(client(ports[0], limit_s))
    began_s = time.perf_counter()
    used_s = time.process_time()
    with ThreadPoolExecutor(len(ports)) as threads:
        count = sum(map(len, threads.map(client, ports, [limit_s] * len(ports))))
    return median_ms, count / (time.perf_counter() - began_s), 1e6 * (time.process_time() - used_s) / count


async def measure(port: int, rounds: int, limit_s: float) -> None:
    """Print the medians of all rounds."""
    async with linked({f"w{number}": Way([("127.0.0.1", port)]) for number in range(CLIENTS)}) as links:
        for name, ports in (("direct", [port] * CLIENTS), ("relay", [link.port for link in links.values()])):
            found = [figures(ports, limit_s) for _ in range(rounds)]
            median_ms, rate, used_us = map(statistics.median, zip(*found, strict=True))
            print(f"{name:6}  {median_ms:.3f} ms; {CLIENTS} clients: {rate:,.0f} a second, {used_us:.0f} µs of CPU")


def main(rounds: int = 5, limit_s: float = 1.0) -> None:
    """Print the figures."""
    argv = [sys.executable, "-c", SERVER]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:  # noqa: S603
        assert server.stdout is not None
        asyncio.run(measure(int(server.stdout.readline()), rounds, limit_s))


if __name__ == "__main__":
    main()
