"""A signal during the start of the machines leaves nothing behind."""

import asyncio

import pytest

from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.signals import interrupt
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.options.config import RunConfig


@pytest.mark.parametrize("is_up", [False, True])
def test_a_stopped_start_removes_the_machines_once(is_up: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """The signal comes during the start or at its very end, and the removal outlasts the wait for a cancelled task."""
    config = RunConfig(system="memory", seed=1)
    session = Testbed.find(config)
    stop = Stop()
    removals = []

    async def up(*_: object) -> list[object]:
        stop.set()
        if not is_up:
            await asyncio.Event().wait()
        return []

    async def down() -> None:
        await asyncio.sleep(0.05)
        removals.append("done")

    async def start() -> None:
        async with session.cluster(config, stop):
            pytest.fail("the stop was ignored")

    monkeypatch.setattr(interrupt, "END_S", 0)
    monkeypatch.setattr(session.backend, "up", up)
    monkeypatch.setattr(session.backend, "down", down)
    with pytest.raises(interrupt.Interrupted):
        asyncio.run(start())
    assert removals == ["done"]
