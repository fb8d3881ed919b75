"""An instance of a user's class is closed, however its calls end."""

import asyncio
import threading
from contextlib import suppress

from kingslayer.harness.subjects.library.instance import WorkerRecipe
from kingslayer.harness.subjects.recipes.client import InstanceFacet
from tests.real.recipes import counter


def test_an_instance_whose_constructor_returns_too_late_is_closed():
    may_return = threading.Event()
    closed = threading.Event()

    class Slow:
        def __init__(self):
            may_return.wait()

        def close(self):
            closed.set()

    async def give_up():
        facet = InstanceFacet(WorkerRecipe(Slow), counter, "", None)
        for step in (facet.open, facet.close):
            with suppress(TimeoutError):
                await asyncio.wait_for(step(), 0.05)

    asyncio.run(give_up())
    may_return.set()
    assert closed.wait(10)
