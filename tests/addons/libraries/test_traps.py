"""The place at which a fault hits a call of the user's."""

import asyncio
from functools import partial

import pytest

from kingslayer.addons.libraries.shared.traps import CallBreakpoint, call_async, call_plain
from kingslayer.api.errors import Indefinite
from kingslayer.nemesis.sites import AWAIT, CallAim

LIBRARY = """import asyncio
def release():
    execute()
    execute()
def execute(): pass
async def release_async():
    await wait()
async def wait():
    await asyncio.sleep(0)
"""
USER = """def give():
    helper()
def helper():
    release()
async def give_async():
    await release_async()
"""


@pytest.fixture
def code():
    """The functions of an installed library, and those of its user."""
    names = {"__name__": "locks"}
    exec(compile(LIBRARY, "/venv/site-packages/locks.py", "exec"), names)
    exec(compile(USER, "/project/mine.py", "exec"), names)
    return names


@pytest.mark.parametrize(("method", "location"), [("give", "mine.py:4"), ("release", "locks.py:4")])
def test_the_place_of_a_request(code, method, location):
    """A request's place is the user's innermost line, or the line of the library's method if the user has none."""
    locations = []
    call_plain(partial(code[method]), CallBreakpoint(CallAim(2), None, set()), locations.append)
    assert locations == [location]


@pytest.mark.parametrize(("method", "location"), [("give_async", "mine.py:6"), ("release_async", "locks.py:7")])
def test_the_place_of_a_wait(code, method, location):
    """An async call names the same lines as a plain one."""

    async def cancels(_):
        return True

    with pytest.raises(Indefinite, match=f"{location}$"):
        asyncio.run(call_async(code[method](), CallBreakpoint(CallAim(2), cancels, set())))


def test_a_call_tells_the_places_between_its_requests(code):
    """They are in the function that sends both requests, also in a library, and a trap can stop the call at each."""
    stops = []
    call_plain(code["give"], trap := CallBreakpoint(CallAim(), None, set()), stops.append)
    assert (trap.passed, stops) == ({"locks.py:4"}, [])
    for aim in (
        CallAim(location="locks.py:4"),
        CallAim(but=()),
        CallAim(but=("locks.py:4",)),
        CallAim(but=(), waits=True),
    ):
        call_plain(code["give"], CallBreakpoint(aim, None, set()), stops.append)
    assert stops == ["locks.py:4"] * 2


def test_an_async_call_is_blocked_before_a_request(code):
    """A kill can come between two requests although the call does not wait there."""

    async def give():
        await code["wait"]()
        code["release"]()

    stops = []
    asyncio.run(call_async(give(), trap := CallBreakpoint(CallAim(but=()), None, set(), stops.append)))
    assert stops == ["locks.py:4"]
    assert [location.startswith(AWAIT) for location in sorted(trap.passed)] == [False, True]
