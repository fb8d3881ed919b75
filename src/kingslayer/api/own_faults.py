"""Defines OwnFault, a fault that a user has written as a decorated function or as a table of a description."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from types import ModuleType
from typing import Any, Final, TypeVar, overload

from kingslayer.api.errors import UsageError
from kingslayer.history.effects import Effect

FaultStep = Callable[..., Any]
"""A plain or an async function. It is called once for each node that the fault hits; see fault_nodes.py."""
F = TypeVar("F", bound=FaultStep)

HINT: Final = "see `kingslayer docs describe`"
TARGETS: Final = ("one", "leader", "minority", "majority", "all", "all-but-leader")
SHAREABLE: Final = ("servers", "access")
"""What an own fault reserves on its nodes: its steps need a server that runs, and that the harness can reach."""
EFFECTS: Final = tuple(effect for effect in Effect if effect is not Effect.LOSES_LEASE)
TIMEOUT_S: Final = 10.0
TIMEOUT_S_MAX: Final = 120.0
_NAME: Final = r"[A-Za-z][A-Za-z0-9_-]{0,39}"


@dataclass(eq=False, kw_only=True)
class OwnFault:
    """A fault of the user's. `fault` makes one, and describes the other attributes.

    Attributes:
        source: where it is defined, for messages.
        action, healing, proof: its steps.
        why_only_by_name: why `all`, the suite and hunts leave it out. Empty if they include it.

    Raises:
        UsageError: a setting is wrong.
    """

    name: str
    source: str
    action: FaultStep
    healing: FaultStep | None = None
    proof: FaultStep | None = None
    target: Sequence[str] = ("one",)
    effects: Sequence[str] = ()
    while_stopped: bool = False
    shares: Sequence[str] = ()
    timeout_s: float = TIMEOUT_S
    why_only_by_name: str = ""

    def __post_init__(self) -> None:
        if not (isinstance(self.name, str) and re.fullmatch(_NAME, self.name)):
            hint = "use at most 40 letters, digits, hyphens and underscores, and begin with a letter"
            raise UsageError(f"{self.source}: {self.name!r} is not a valid name for a fault", hint)

        self.target = self._words("target", self.target, TARGETS)
        self.effects = self._words("effects", self.effects, EFFECTS)
        self.shares = self._words("shares", self.shares, SHAREABLE)
        if not self.target:
            raise UsageError(f"{self.source}: `target` is empty", f"choose from {', '.join(TARGETS)}")
        if self.while_stopped and "servers" in self.shares:
            raise UsageError(f"{self.source}: a fault that stops servers cannot share them", "remove `shares`")
        if not (isinstance(self.timeout_s, int | float) and 0 < self.timeout_s <= TIMEOUT_S_MAX):
            hint = f"give a number of seconds above 0, and at most {TIMEOUT_S_MAX:g}"
            raise UsageError(f"{self.source}: `timeout_s` cannot be {self.timeout_s!r}", hint)

    def heal(self, function: F) -> F:
        """Decorate the function that ends this fault on a node. It may be called twice, and after a failed action."""
        self.healing = function
        return function

    def took(self, function: F) -> F:
        """Decorate the proof: a function that returns a true value once this fault has taken effect on a node."""
        self.proof = function
        return function

    def _words(self, key: str, given: object, known: Collection[str]) -> tuple[str, ...]:
        """Return a setting that is one word or several."""
        words = tuple(given) if isinstance(given, list | tuple) else (given,)
        for word in words:
            if word not in known:
                raise UsageError(f"{self.source}: `{key}` cannot be {word!r}", f"choose from {', '.join(known)}")
        return words


@overload
def fault(action: FaultStep, /) -> OwnFault:
    """Decorate a function, without settings."""


@overload
def fault(
    *,
    name: str = ...,
    target: str | Sequence[str] = ...,
    effects: str | Sequence[str] = ...,
    while_stopped: bool = ...,
    shares: str | Sequence[str] = ...,
    timeout_s: float = ...,
) -> Callable[[FaultStep], OwnFault]:
    """Return a decorator with these settings."""


def fault(
    action: FaultStep | None = None,
    /,
    *,
    name: str = "",
    target: str | Sequence[str] = "one",
    effects: str | Sequence[str] = (),
    while_stopped: bool = False,
    shares: str | Sequence[str] = (),
    timeout_s: float = TIMEOUT_S,
) -> OwnFault | Callable[[FaultStep], OwnFault]:
    """Decorate a function as a fault. It is called for each node that the fault hits.

    A plain function gets a FaultNode, and an async function an AsyncFaultNode. The result has the decorators `heal`
    and `took`, whose functions get the node, and what the action returned if they have a second parameter.
    An action that raises Definite, or whose connection is refused, is called again.

    Args:
        name: by default that of the function, with hyphens for underscores.
        target: which nodes a random fault hits, such as "leader" or "majority". Of several, each fault draws one.
        effects: what the fault does to a server, such as "damages-data". Only these excuse anything.
        while_stopped: the server is killed before the action and before the heal, and started again after each.
        shares: "servers" lets kills and pauses hit its nodes meanwhile, and "access" lets the fault `access` do so.
        timeout_s: the limit for each of the action, the proof and the heal.

    Raises:
        UsageError: a setting is wrong.
    """
    define = partial(
        _of_function,
        name,
        target=target,
        effects=effects,
        while_stopped=while_stopped,
        shares=shares,
        timeout_s=timeout_s,
    )
    return define if action is None else define(action)


def _of_function(name: str, action: FaultStep, **settings: Any) -> OwnFault:
    if not hasattr(action, "__code__"):
        raise UsageError(f"`fault` decorates a function, and got {action!r}", 'give a name as @fault(name="reload")')
    code = action.__code__
    source = f"{code.co_filename}:{code.co_firstlineno}"
    return OwnFault(name=name or action.__name__.replace("_", "-"), source=source, action=action, **settings)


def faults_in(module: ModuleType) -> list[OwnFault]:
    """Return the faults among a module's variables."""
    # `isinstance` would ask each variable for its class, and so wake up lazy proxies.
    return [*dict.fromkeys(value for value in vars(module).values() if type(value) is OwnFault)]
