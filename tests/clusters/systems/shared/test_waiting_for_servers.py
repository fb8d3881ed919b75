"""Systems wait for their servers until the time is really over."""

from __future__ import annotations

from kingslayer.api.nodes import Node
from kingslayer.clusters.backends.in_process import MemoryBackend
from kingslayer.clusters.systems.coordinator.system import Coordinator
from tests import virtual_time


def test_one_slow_answer_does_not_end_the_wait() -> None:
    """The timeout of a single question is not that of the whole wait."""
    errors = [TimeoutError(), ConnectionResetError()]

    async def reached(_: Node) -> bool:
        if errors:
            raise errors.pop(0)
        return True

    async def wait() -> None:
        (node,) = await MemoryBackend("test").up(["n1"], [])
        await node.start(["server"])
        await Coordinator("", {}).wait([node], reached, "join", 30)

    virtual_time.run(wait())
    assert errors == []
