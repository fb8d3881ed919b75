"""Calls between nodes: one line of JSON in each direction."""

import asyncio
import json
import socket
from collections import defaultdict
from contextlib import closing, suppress
from functools import cache

PORT = 7001
LINE_BYTES_MAX = 1 << 28


def send(writer, message):
    writer.write(json.dumps(message).encode() + b"\n")


class Links:
    """Sends each call at most once, and reuses idle connections."""

    def __init__(self, *, resolves_once=False):
        self.idle = defaultdict(list)
        self.host_of = cache(socket.gethostbyname) if resolves_once else str

    async def call(self, peer, message, timeout_s):
        """Return the peer's answer, or None if there is none."""
        idle = self.idle[peer]
        reader, writer = idle.pop() if idle else (None, None)
        try:
            async with asyncio.timeout(timeout_s):
                if writer is None:
                    reader, writer = await asyncio.open_connection(self.host_of(peer), PORT, limit=LINE_BYTES_MAX)
                send(writer, message)
                answer = json.loads(await reader.readuntil())
        except (OSError, EOFError):
            if writer:
                writer.transport.abort()
            while idle:
                _, writer = idle.pop()
                writer.transport.abort()
            return None

        idle.append((reader, writer))
        return answer


async def listen(ip, handlers):
    """Answer each message `[name, *arguments]` with the handler of that name."""

    async def serve(reader, writer):
        with closing(writer), suppress(OSError, EOFError):
            while True:
                name, *arguments = json.loads(await reader.readuntil())
                send(writer, await handlers[name](*arguments))

    return await asyncio.start_server(serve, ip, PORT, limit=LINE_BYTES_MAX)
