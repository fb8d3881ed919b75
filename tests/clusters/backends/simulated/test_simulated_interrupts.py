"""Ctrl-C, or the alarm of a test's timeout, can strike inside the code of the simulated event loop."""

import asyncio

import pytest

from kingslayer.clusters.backends.simulated.loop import SimulatedLoop
from kingslayer.harness.run.signals.interrupt import run


class Struck(SimulatedLoop):
    """A loop that is interrupted in its nth `wake`. Where it would wait for ever, it fails."""

    def __init__(self, nth, is_after_wake):
        super().__init__()
        self.left, self.is_after_wake = nth, is_after_wake
        select = self._selector.select

        def never_for_ever(timeout):
            assert timeout is not None, "the loop waits, and nothing can wake it"
            return select(timeout)

        self._selector.select = never_for_ever

    def wake(self):
        self.left -= 1
        if self.left or self.is_after_wake:
            super().wake()
        if not self.left:
            raise KeyboardInterrupt


@pytest.mark.parametrize("is_after_wake", [False, True])
@pytest.mark.parametrize("nth", [1, 2, 3, 4])
def test_an_interrupted_loop_still_ends_its_tasks(nth, is_after_wake):
    """The interrupt reaches the caller, no task is left, and the loop is closed."""

    async def endless():
        while True:
            await asyncio.sleep(1)

    loop = Struck(nth, is_after_wake)
    with pytest.raises(KeyboardInterrupt):
        run(endless(), loop)
    assert (loop.is_closed(), asyncio.all_tasks(loop)) == (True, set())
