"""Compare our HTTP parser with h11: python -m benchmarks.http_parser.

The harness's own workers send requests to a server on localhost, and record a history. The rates are operations per
second of the harness's CPU time, so neither the server nor the load of the machine counts.
"""

from __future__ import annotations

import asyncio
import json
import statistics
import tempfile
import threading
import time
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from socketserver import BaseRequestHandler, ThreadingTCPServer
from typing import Any

import h11

from kingslayer import Call
from kingslayer.clusters.systems.shared.http import HttpConnection
from kingslayer.generator import sequence
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.worker import Drive

TINY = {"operations": 50, "rounds": 1}
HOST = "127.0.0.1"
CLIENTS = 10
REPLY = b'HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nETag: "%d"\r\nContent-Length: 12\r\n\r\n{"value": 1}'
"""Each reply has another ETag, so our cache of parsed headers never helps."""


class _Handler(BaseRequestHandler):
    def handle(self) -> None:
        with suppress(ConnectionError):
            while self.request.recv(4096):
                self.request.sendall(REPLY % time.monotonic_ns())


class _Server(ThreadingTCPServer):
    request_queue_size = CLIENTS


class _Ours(HttpConnection):
    def __init__(self, port: int) -> None:
        super().__init__(f"{HOST}:{port}")

    async def invoke(self, call: Call) -> Any:
        return json.loads((await self.request("GET", "/key")).body)["value"]


class _H11(asyncio.Protocol):
    """The smallest possible client on h11. It handles no errors and has no limits."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._http = h11.Connection(h11.CLIENT)

    async def open(self) -> None:
        self._transport, _ = await asyncio.get_running_loop().create_connection(lambda: self, HOST, self._port)

    async def close(self) -> None:
        self._transport.abort()

    async def invoke(self, call: Call) -> Any:
        self._body = b""
        self._done = asyncio.get_running_loop().create_future()
        request = h11.Request(method="GET", target="/key", headers=[("Host", HOST), ("Content-Length", "0")])
        self._transport.write(self._http.send(request) + self._http.send(h11.EndOfMessage()))
        await self._done
        return json.loads(self._body)["value"]

    def data_received(self, data: bytes) -> None:
        self._http.receive_data(data)
        while (event := self._http.next_event()) is not h11.NEED_DATA:
            if isinstance(event, h11.Data):
                self._body += event.data
            elif isinstance(event, h11.EndOfMessage):
                self._http.start_next_cycle()
                self._done.set_result(None)
                return


async def _rate(client: type[_Ours | _H11], port: int, operations: int) -> float:
    with tempfile.TemporaryDirectory() as folder, closing(Recorder(Path(folder, "history.jsonl"))) as recorder:
        drive = Drive(recorder, ["n1"], lambda _: client(port), None, CLIENTS, 60)
        await drive.connect()
        start_s = time.thread_time()
        reads = sequence([Call("read", "key", None)] * operations)
        await drive.run(reads, Random(1), asyncio.Event())  # noqa: S311 - not secret
        cpu_s = time.thread_time() - start_s
        await drive.close()
        return recorder.clients["ok"] / cpu_s


def main(operations: int = 3000, rounds: int = 5) -> None:
    """Print the median rate of each parser. They take turns, because the speed of a machine changes."""
    with _Server((HOST, 0), _Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        port = server.server_address[1]
        pairs = [[asyncio.run(_rate(client, port, operations)) for client in (_Ours, _H11)] for _ in range(rounds)]
        server.shutdown()
    ours, theirs = map(statistics.median, zip(*pairs, strict=True))
    print(f"our parser: {ours:,.0f} ops per CPU second")
    print(f"h11 {h11.__version__}: {theirs:,.0f} ops per CPU second, {1 - theirs / ours:.0%} fewer")


if __name__ == "__main__":
    main()
