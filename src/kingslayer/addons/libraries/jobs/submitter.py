"""The client that submits jobs by the user's function."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from kingslayer.addons.libraries.shared.caller import ThreadCaller
from kingslayer.history.op import Call


class Submitter:
    """Calls the function in a thread of its own. So a call that hangs does not hold up the client that follows.

    Args:
        submit: the user's function, plain or async.
        arguments: returns its arguments for a job.
    """

    def __init__(self, submit: Callable[..., Any], arguments: Callable[[str], list[str]]) -> None:
        self._submit = submit
        self._arguments = arguments

    async def open(self) -> None:
        """Start the thread."""
        self._caller = ThreadCaller()

    async def invoke(self, call: Call) -> Any:
        """Submit the job that is the call's key. After an exception, the outcome is unknown.

        Even an AttributeError counts as the library's error, because the user's function worked before the first fault.
        """
        await self._caller.call(partial(self._submit, *self._arguments(call.key)))
        return call.value

    async def close(self) -> None:
        """Let the thread end."""
        self._caller.end()
