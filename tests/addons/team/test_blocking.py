"""The loop over tasks in a script without asyncio."""

from itertools import islice

import pytest

from kingslayer.team import connect_sync


@pytest.mark.parametrize("through", [lambda work: work, enumerate, lambda work: islice(work, 5)])
def test_a_wrapped_loop_ends_its_task(through):
    """An exception fails the task and `break` gives it back, also through `enumerate` and `islice`."""
    with connect_sync("memory:") as team:
        team.add("work", pause_s=0)
        with pytest.raises(ZeroDivisionError):  # noqa: PT012 (the loop is the subject)
            for _ in through(team.work()):
                raise ZeroDivisionError
        for _ in through(team.work()):
            break
        assert team.claim()
        events = [event.what for event in team.task("T-1").events]
        assert events == ["claimed", "failed", "claimed", "given back", "claimed"]


def test_a_task_of_next_is_kept():
    """Without a `for` statement, dropping the iterator ends nothing."""
    with connect_sync("memory:") as team:
        team.add("work")
        task = next(iter(team.work()))
        assert team.claim() is None
        assert task.complete()
