"""The questions about large items, and bursts of small ones."""

import asyncio

import pytest

from kingslayer.generator.base import Context
from kingslayer.history.failures import Failure
from kingslayer.history.op import Call
from kingslayer.workloads.growth import Capacity, Growth
from kingslayer.workloads.padding import Bulk

BULK = Bulk(("key",), lambda key: Call("write", key), calls_max=1, ask=lambda key: Call("read", key))


def next_call(growth, worker, outcome="ok", failure=None):
    """Return a worker's next call, which has ended in this way."""
    context = Context(worker, worker, workers=3, clients=3)
    call = growth.call_for(context)
    context.failure = failure
    for listener in context.on_end:
        listener(outcome)
    return call


@pytest.mark.parametrize(
    ("outcome", "failure", "is_repeated"),
    [
        ("ok", None, False),
        ("fail", Failure.REFUSED, False),
        ("fail", Failure.NOT_LEADER, True),
        ("info", Failure.TIMEOUT, True),
    ],
)
def test_another_worker_repeats_a_question_that_got_no_answer(outcome, failure, is_repeated):
    async def story():
        growth = Growth(BULK, Capacity("key", 100), seed=1)
        growing = asyncio.create_task(growth.grow(1))
        await asyncio.sleep(0)
        item = next_call(growth, 0).key
        await growing

        asking = asyncio.create_task(growth.ask_again())
        await asyncio.sleep(0)
        question = next_call(growth, 1, outcome, failure)
        assert question == Call("read", item)
        assert next_call(growth, 1) is None
        assert next_call(growth, 2) == (question if is_repeated else None)
        await asking

    asyncio.run(story())


def test_a_burst_is_left_to_the_clients_that_are_not_refused_and_ends_with_the_room():
    async def story():
        growth = Growth(BULK._replace(calls_max=100), Capacity("key", 100, items=3), seed=1)
        bursting = asyncio.create_task(growth.burst(10))
        await asyncio.sleep(0)
        assert next_call(growth, 0, "fail").is_hasty
        assert next_call(growth, 0) is None
        assert next_call(growth, 1, "info").key != next_call(growth, 1, "info").key
        assert next_call(growth, 1) is None
        assert await bursting == 3

    asyncio.run(story())
