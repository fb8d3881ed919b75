"""How a new node gets its number: it asks a member of the cluster to add it."""

from __future__ import annotations

import asyncio
import json
from typing import Any, Final

from kingslayer.coordinator.machine.outcome import DONE, NEVER_HAPPENED

JOIN_TIMEOUT_S: Final = 30.0
ANSWER_S: Final = 10.0
RETRY_S: Final = 0.1


class NotAddedError(Exception):
    """The cluster did not add this node."""


async def join(member: tuple[str, int], address: str, secret: str) -> int:
    """Return the number that the cluster gives to this node.

    Args:
        member: the IP address of any member, and its port for clients.
        address: where other nodes will reach this node, as "ip:port".

    Raises:
        NotAddedError: the cluster refused, or it is unknown whether the node was added.
    """
    loop = asyncio.get_running_loop()
    end = loop.time() + JOIN_TIMEOUT_S
    while True:
        try:
            status, answer = await _ask(member, json.dumps({"address": address}), secret)
        except ConnectionRefusedError as error:
            status = NEVER_HAPPENED
            answer = {"error": str(error)}
        except (OSError, ValueError, IndexError) as error:
            raise NotAddedError(
                f"the join request got no answer: {error}; check with GET /members whether this node was added anyway"
            ) from None
        if status == DONE:
            return int(answer["id"])
        if status != NEVER_HAPPENED or loop.time() > end:
            raise NotAddedError(answer["error"])
        await asyncio.sleep(RETRY_S)


async def _ask(member: tuple[str, int], body: str, secret: str) -> tuple[int, Any]:
    """Send the join request once; return the status and the body of the answer."""
    head = f"POST /members HTTP/1.0\r\nAuthorization: Bearer {secret}\r\nContent-Length: {len(body)}\r\n\r\n"
    async with asyncio.timeout(ANSWER_S):
        reader, writer = await asyncio.open_connection(*member)
        try:
            writer.write((head + body).encode())
            answer = await reader.read()
        finally:
            writer.close()
    status_code = int(answer.split(b" ")[1])
    return status_code, json.loads(answer.partition(b"\r\n\r\n")[2])
