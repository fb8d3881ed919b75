"""One worker's object of the user's class. Plain methods run in a thread of its own, async ones on the event loop."""

from __future__ import annotations

import asyncio
import inspect
import reprlib
from collections.abc import Callable, Coroutine, Generator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from kingslayer.addons.libraries.checkers.workers import REFUSED
from kingslayer.addons.libraries.shared.caller import ThreadCaller
from kingslayer.addons.libraries.shared.traps import CallBreakpoint, Handovers
from kingslayer.api.errors import ContractError, Definite, NotLeader, OpError, describe
from kingslayer.api.plain_values import as_type, plain
from kingslayer.harness.run.signals.hooks import contained
from kingslayer.nemesis.sites import END

Connect = Callable[..., Any]
"""Takes the name of a new worker, and its address if there is a server. Returns an object with its functions."""

Refusal = type[BaseException] | str
"""A class of exceptions, or a part of an exception's name or message."""

MISTAKES: Final = (TypeError, NameError, AttributeError)
"""These exceptions end the run. After any other one, the outcome of the call is unknown."""

ANSWERS: Final[Mapping[str, tuple[Any, str]]] = {
    **dict.fromkeys(("acquire", "acquire_read", "acquire_write"), (bool, "True or False")),
    "leader": (str | None, "a worker's name or None"),
    "claim": (str | None, "the str that submit got, or None"),
}
"""What the methods that get something must return."""

CAMPAIGN: Final = "campaign"
METHODS: Final = (*ANSWERS, CAMPAIGN, "submit", "complete", "fail", "release", "resign", "close")
OVER: Final = -1
"""The term of an elector whose campaign has returned, and not only to go on in the background."""


class WorkerRecipe(NamedTuple):
    """All that a worker's process needs of the user's."""

    connect: Connect
    refusals: tuple[Refusal, ...] = ()
    is_virtual: bool = False

    def is_refusal(self, error: BaseException) -> bool:
        """Return whether an exception is the library's way to say no."""
        text = f"{type(error).__name__}: {error}".lower()
        return any(
            refusal.lower() in text if isinstance(refusal, str) else isinstance(error, refusal)
            for refusal in self.refusals
        )


class _Done(Coroutine[Any, Any, None]):
    """What a callback returns. A library may ignore it, await it, or make a task of it."""

    def send(self, value: Any) -> Any:
        raise StopIteration

    def throw(self, error: Any, *rest: Any) -> Any:
        raise error

    def close(self) -> None:
        """Do nothing."""

    def __await__(self) -> Generator[Any, None, None]:
        yield from ()


class Campaign:
    """A user's `campaign` that runs in the background, and what its callbacks have said. Any thread may call them."""

    def __init__(self, campaign: Callable[..., Any], caller: ThreadCaller) -> None:
        self._terms = 0
        self._leads = False
        self._blocks = False
        self.task = asyncio.create_task(contained(caller.call, partial(campaign, self._started, self._stopped)))

    def term(self) -> int:
        """Return the number of the worker's current term, from 1; 0 if it does not lead; or OVER.

        Raises:
            Exception: the campaign's own exception, which tells its worker that it does not lead.
        """
        if self.task.done():
            self.task.result()
            has_lost_leadership = self._terms and not self._leads
            if self._blocks or has_lost_leadership:
                return OVER
        # A campaign that still runs while it leads is the blocking kind, so it is over when it returns.
        self._blocks |= self._leads and not self.task.done()
        return self._terms if self._leads else 0

    def _started(self, *args: Any, **keywords: Any) -> _Done:
        self._terms += not self._leads
        self._leads = True
        return _Done()

    def _stopped(self, *args: Any, **keywords: Any) -> _Done:
        self._leads = False
        return _Done()


class Instance:
    """One object of the user's class, in this process."""

    def __init__(self, recipe: WorkerRecipe, handovers: Handovers | None = None) -> None:
        self._recipe = recipe
        self._callers = [ThreadCaller(recipe.is_virtual, handovers)]
        self._name = ""
        self._functions: Any = None
        self._campaign: Campaign | None = None

    async def open(self, name: str, *address: str) -> dict[str, bool]:
        """Make the object. Return its methods, each with whether it is async."""
        self._name = name
        self._functions = await self._caller().call(partial(self._recipe.connect, name, *address))
        attributes = {method: getattr(self._functions, method, None) for method in METHODS}
        return {
            method: inspect.iscoroutinefunction(function)
            for method, function in attributes.items()
            if callable(function)
        }

    async def call(self, method: str, args: tuple[str, ...], trap: CallBreakpoint | None) -> Any:
        """Call a user's method. Return its answer if it asks for a grant, the term for `campaign`, and else None.

        Raises:
            Definite: the method refused.
            ContractError: it has a mistake.
        """
        try:
            if method == CAMPAIGN:
                self._campaign = self._campaign or Campaign(self._functions.campaign, self._caller())
                return self._campaign.term()
            answer = await self._answer(method, args, trap)
        except NotLeader as refusal:  # a plain Definite keeps the worker from being sent to another node
            raise Definite(refusal.error) from None
        except Exception as error:
            if method != CAMPAIGN and not isinstance(error, OpError) and self._recipe.is_refusal(error):
                raise Definite(f"{REFUSED}: {describe(error)}", None) from None
            if isinstance(error, MISTAKES):
                raise self._wrong(method, f"raised {describe(error)}") from error
            raise

        # The methods in ANSWERS succeed if they get a grant. Any other method succeeds by returning.
        has_succeeded = answer == self._name if method == "leader" else answer or method not in ANSWERS
        if has_succeeded and trap is not None and trap.aim.includes(END):
            await trap.reached(END)
        return answer

    async def _answer(self, method: str, args: tuple[str, ...], trap: CallBreakpoint | None) -> Any:
        """Call a method, and check the type of its result. From a method like `release`, False or 0 is a refusal."""
        answer = await self._caller().call(
            partial(getattr(self._functions, method), *args), trap, gives=method not in ANSWERS
        )
        if method not in ANSWERS:
            if isinstance(answer := plain(answer), int) and not answer:  # False, or a count of no rows
                raise Definite(REFUSED)
            return None
        expected_type, type_in_words = ANSWERS[method]
        if not isinstance(answer := as_type(answer, expected_type), expected_type):
            raise self._wrong(method, f"returned {reprlib.repr(answer)}: it must return {type_in_words}")
        return answer

    async def close(self) -> bool:
        """Close the object if it can be closed, and end its campaign. Return whether none of its calls still runs."""
        try:
            if callable(close := getattr(self._functions, "close", None)):
                with suppress(Exception):  # as for all clients, a failed close does not affect the history
                    await self._caller().call(close)
        finally:
            self._functions = None
            for caller in self._callers:
                caller.end()
            if self._campaign is not None:
                self._campaign.task.cancel()
                await asyncio.gather(self._campaign.task, return_exceptions=True)
        return not any(caller.is_busy for caller in self._callers)

    def _caller(self) -> ThreadCaller:
        """Return the object's thread, or a second one if a campaign blocks the first."""
        if self._campaign is not None and len(self._callers) == 1 and self._callers[0].is_busy:
            self._callers.append(ThreadCaller())
        return self._callers[-1]

    def _wrong(self, method: str, what: str) -> ContractError:
        return ContractError(f"{type(self._functions).__name__}.{method} {what}")
