"""Finds what keeps a user's primitive from being tested."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.classes import ClassPrimitive
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.requests import EXPIRE
from kingslayer.primitives.rules import HistoryRule
from kingslayer.primitives.signatures import EXTENSIBLE, GRANTS, KEYS, OWNERS, widened
from kingslayer.promises import cluster

_NAME: Final = re.compile(r"[a-z][a-z0-9_]*")
_CHOICE: Final = re.compile(r"[\w./+-]+")
"""A choice must fit into the line of a script."""
_FILLED: Final = KEYS | GRANTS | OWNERS | {"value", "ttl_s"}
_RESERVED_OPERATIONS: Final = ("open", "close", "alive", "features", "session", EXPIRE)


def mistakes_in(primitive: Primitive) -> Iterator[str]:
    """Yield each mistake, as the end of a sentence that begins with the primitive."""
    taken = {"other", "leadership", *BUILT_IN, *(row.name.partition(".")[0] for row in cluster.ROWS)}
    taken.update(workload for built_in in BUILT_IN.values() for workload in built_in.workloads)
    if not _NAME.fullmatch(primitive.name):
        yield "needs a name of small letters, digits and underscores"
    if primitive.name in taken:
        yield 'needs a name of its own; to add to a built-in one, write Primitive("mine", {…}, extends="lock")'
    if primitive.extends not in ("", *EXTENSIBLE):
        yield f"extends {primitive.extends!r}, which is not one of {', '.join(EXTENSIBLE)}"
        return
    if not primitive.promises:
        yield "has no promise"
    if isinstance(primitive, ClassPrimitive):
        if len({row.name for row in primitive.promises}) < len(primitive.promises):
            yield "has two checkers with the same name"
        return

    for f, operation in primitive.operations.items():
        yield from (f"has the operation {f!r}, {mistake}" for mistake in _of_operation(primitive, f, operation))
    if not primitive.extends and not primitive.with_role(Role.WRITE, Role.TAKE):
        yield "has no operation with the role WRITE or TAKE"

    has_step = any(not isinstance(rule, HistoryRule) for rule in primitive.rules.values())
    keyless = [f for f, operation in primitive.operations.items() if (KEYS | GRANTS).isdisjoint(operation.arguments)]
    keyless = [f for f in keyless if f not in widened(primitive)]
    if primitive.extends == "tasks":
        keyless.append("claim")
    if has_step and keyless:
        yield f"has a step function, which judges each key alone, but {keyless[0]} names no key; use `promise`"


def _of_operation(primitive: Primitive, f: str, operation: Operation) -> Iterator[str]:
    """Yield each mistake in one operation, as a clause that follows the operation's name."""
    base = BUILT_IN.get(primitive.extends)
    if not _NAME.fullmatch(f):
        yield "which needs a name of small letters, digits and underscores"
    if base and f in widened(primitive):
        has_only_choices = operation.choices and vars(operation) == vars(Operation(choices=operation.choices))
        if not has_only_choices or operation.choices.keys() & base.operations[f].arguments:
            yield 'whose name is taken; to add an argument to it, write Operation(choices={"group": ["a", "b"]})'
    elif f in (*_RESERVED_OPERATIONS, *(base.operations if base else ())):
        yield "whose name is taken"

    for name in operation.arguments:
        if name not in _FILLED and name not in operation.choices:
            yield f"whose argument {name!r} is none of key, value, owner, ttl_s and grant; give it `choices`"
    for name, values in operation.choices.items():
        are_words = not isinstance(values, str) and all(_CHOICE.fullmatch(str(value)) for value in values)
        if not (values and are_words):
            yield f"whose choices for {name!r} must be a list of numbers or single words"
        if name in KEYS | GRANTS or operation.arguments.count(name) > 1:
            yield f"whose argument {name!r} is chosen by kingslayer, and cannot have choices"

    # The remaining checks ask where grants come from. An extended primitive may supply them.
    if base and base.with_role(Role.TAKE):
        return
    takes = [primitive.operations[take] for take in primitive.with_role(Role.TAKE)]
    if operation.role in (Role.RENEW, Role.END) and not takes:
        yield "which needs another one with the role TAKE"
    has_grants = takes and all(take.returns for take in takes)
    if not GRANTS.isdisjoint(operation.arguments) and not has_grants:
        yield "whose grant must be the result of one with the role TAKE and with `returns`"
