"""One instance of a user's class as a client, and as the facet of a user's primitive."""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Callable
from functools import partial
from typing import Any

from kingslayer.addons.libraries.library.instance import MISTAKES, WorkerRecipe
from kingslayer.addons.libraries.recipes.switches import ThreadSwitches
from kingslayer.addons.libraries.shared.caller import ThreadCaller
from kingslayer.api.errors import ContractError, Definite, ErrorReply, Indefinite, OpError, describe
from kingslayer.api.plain_values import plain
from kingslayer.clusters.systems.described.facet import AnsweredNo
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.signatures import KEYS


class InstanceClient:
    """Calls the instance in a thread of its own, and decides what each exception means.

    Args:
        recipe: its `connect` takes no arguments.
    """

    def __init__(self, recipe: WorkerRecipe, switches: ThreadSwitches | None) -> None:
        self._recipe = recipe
        self._switches = switches
        self._instance: Any = None
        self._caller: ThreadCaller | None = None

    async def open(self) -> None:
        """Make the instance."""
        if self._switches:
            self._switches.add_user(self)
        self._caller = ThreadCaller()
        try:
            self._instance = await self._caller.call(self._connect)
        except MISTAKES as error:
            hint = "it gets a worker's name, and an address if there is a server"
            raise ContractError(f"the constructor of your class raised {describe(error)}", hint) from error

    async def close(self) -> None:
        """Close the instance. If a call or the constructor still runs, the thread does so afterwards."""
        caller = self._caller
        self._caller = None
        if self._switches:
            self._switches.remove_user(self)
        if caller:
            try:
                await caller.call(self._disconnect)
            finally:
                caller.end()

    def _connect(self) -> Any:
        self._instance = self._recipe.connect()  # `open` may have been cancelled by now
        return self._instance

    def _disconnect(self) -> Any:
        instance = self._instance
        self._instance = None
        return instance.close() if hasattr(instance, "close") else None

    async def _perform(self, f: str, *arguments: Any, **named: Any) -> Any:
        """Return the result of a method. Raise AnsweredNo for one of the user's `refusals`."""
        assert self._caller is not None
        method = getattr(self._instance, f)
        try:
            return await self._caller.call(partial(method, *arguments, **named))
        except OpError:
            raise
        except Exception as error:
            raise self._meaning_of(error, f, method) from error

    def _meaning_of(self, error: Exception, f: str, method: Callable[..., Any]) -> Exception:
        if self._recipe.is_refusal(error):
            return AnsweredNo(f"refused: {describe(error)}", None)

        # Inside the library, even a TypeError may be the result of a race. Wrong arguments are raised in the caller.
        raised_in = traceback.extract_tb(error.__traceback__)[-1].filename
        code = getattr(method, "__code__", None)
        if isinstance(error, MISTAKES) and raised_in in (code and code.co_filename, inspect.getfile(ThreadCaller)):
            return ContractError(f"{type(self._instance).__name__}.{f} raised {describe(error)}")
        if "timeout" in type(error).__name__.lower():
            return Indefinite(describe(error))
        return ErrorReply(describe(error))


class InstanceFacet(InstanceClient):
    """The client of a user's primitive.

    Args:
        key_suffix: is added to each key that the instance gets, and removed from each result but a grant.
    """

    def __init__(
        self, recipe: WorkerRecipe, primitive: Primitive, key_suffix: str, switches: ThreadSwitches | None
    ) -> None:
        super().__init__(recipe, switches)
        self._primitive = primitive
        self._key_suffix = key_suffix
        for f in primitive.operations:
            setattr(self, f, partial(self._call, f))

    async def _call(self, f: str, *values: Any) -> Any:
        operation = self._primitive.operations[f]
        if not callable(getattr(self._instance, f, None)):
            hint = f"add `def {f}({', '.join(('self', *operation.arguments))})`"
            raise ContractError(f"{type(self._instance).__name__} has no method {f}", hint)

        named = zip(operation.arguments, values, strict=True)
        arguments = [f"{value}{self._key_suffix}" if name in KEYS else value for name, value in named]
        try:
            result = await self._perform(f, *arguments)
        except Definite as refusal:
            raise Definite(refusal.error, None) from None

        if _is_refusal(result, operation):
            raise Definite("refused", None)
        if not operation.returns:
            return None
        if operation.role is Role.TAKE:  # the instance gets its grant back, and may find the key in it
            return result
        return _without_suffix(plain(result), self._key_suffix)


def _is_refusal(result: Any, operation: Operation) -> bool:
    is_about_grant = operation.role in (Role.TAKE, Role.RENEW, Role.END)
    if is_about_grant and not operation.returns:  # False, or a count of no rows
        return isinstance(result, int) and not result
    if operation.role is Role.TAKE:
        return result is None or result is False
    return result is False and operation.returns is not bool


def _without_suffix(value: Any, suffix: str) -> Any:
    """Return a plain result whose keys have the names that they have in the history."""
    if isinstance(value, str):
        return value.replace(suffix, "")
    if isinstance(value, list):
        return [_without_suffix(item, suffix) for item in value]
    if isinstance(value, dict):
        return {_without_suffix(name, suffix): _without_suffix(item, suffix) for name, item in value.items()}
    return value
