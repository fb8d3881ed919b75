"""The stand-ins that `new system` writes pass the suite, so a lack of memory must not leave them hanging."""

import asyncio
import sys

import pytest

from tests.source import ROOT
from tests.support.real.waiting import until

pytestmark = [pytest.mark.real, pytest.mark.netns]


async def is_answered(ip):
    """Return whether the server answers on a new connection. It then ends that connection and its thread."""
    try:
        async with asyncio.timeout(1):
            reader, writer = await asyncio.open_connection(ip, 7000)
            try:
                writer.write(b"GET / HTTP/1.0\r\n\r\n")
                return bool(await reader.read())
            finally:
                writer.close()
    except OSError:
        return False


async def starve(backend, nodes, template):
    (node,) = nodes
    source = (ROOT / "harness/templates" / template / "NAME_server.py.in").read_text()
    await node.start([sys.executable, "-c", source, node.ip, node.ip, ".", "none"])
    await until(lambda: is_answered(node.ip), "the server answers")
    await asyncio.gather(*(is_answered(node.ip) for _ in range(8)))

    # A new thread gets the stack of one that has ended. So it starts, but has no memory for its first call.
    await node.memory.limit()
    await asyncio.gather(*(is_answered(node.ip) for _ in range(8)))
    await node.memory.unlimit()

    async def serves_or_has_ended():
        return await is_answered(node.ip) or await node.state() == "dead"

    await until(serves_or_has_ended, "the server answers again, or has ended")


@pytest.mark.parametrize("template", ["lock_service", "task_queue"])
def test_a_stand_in_does_not_hang_after_a_thread_could_not_start(on_netns, template):
    on_netns(starve, template, nodes=1)
