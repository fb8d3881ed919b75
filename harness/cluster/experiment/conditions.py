"""Tells a function that only asserts from a condition whose result may be None, such as a read of a missing key.

Both return None, so only their code shows the difference.
"""

from __future__ import annotations

import dis
import inspect
from collections.abc import Callable, Sequence
from enum import Enum, auto
from functools import partial
from itertools import pairwise
from types import FunctionType


class Outcome(Enum):
    """How a function tells that the wait for it is over."""

    RESULT = auto()
    ASSERTIONS = auto()
    NOTHING = auto()


def outcome_of(condition: Callable[..., object]) -> Outcome:
    """Return how a function tells its outcome. If its code cannot be read, that is by its result."""
    function = inspect.unwrap(condition)
    if isinstance(function, partial):
        return outcome_of(function.func)
    if inspect.ismethod(function):
        return outcome_of(function.__func__)
    if not isinstance(function, FunctionType):
        return Outcome.RESULT

    instructions = list(dis.get_instructions(function))
    if callee := _wrapped_by_lambda(function, instructions):
        return outcome_of(callee)
    if _may_return_value(instructions):
        return Outcome.RESULT
    has_assertions = any(instruction.opname == "RAISE_VARARGS" for instruction in instructions)
    return Outcome.ASSERTIONS if has_assertions else Outcome.NOTHING


def _may_return_value(instructions: Sequence[dis.Instruction]) -> bool:
    for before, instruction in pairwise(instructions):
        if instruction.opname == "RETURN_CONST" and instruction.argval is not None:
            return True
        # In `return a or None`, a jump brings another value to the same instruction.
        follows_none = before.opname == "LOAD_CONST" and before.argval is None and not instruction.is_jump_target
        if instruction.opname == "RETURN_VALUE" and not follows_none:
            return True
    return False


def _wrapped_by_lambda(function: FunctionType, instructions: Sequence[dis.Instruction]) -> FunctionType | None:
    """Return `check` for a function such as `lambda: check(node)`; None for any other function."""
    has_branches = any(instruction.opcode in dis.hasjrel for instruction in instructions)
    if function.__name__ != "<lambda>" or has_branches or not instructions[-2].opname.startswith("CALL"):
        return None

    loads = [instruction for instruction in instructions if instruction.opname.startswith("LOAD")]
    if loads[0].opname not in ("LOAD_GLOBAL", "LOAD_DEREF"):
        return None
    variables = inspect.getclosurevars(function)
    callee = {**variables.globals, **variables.nonlocals}.get(loads[0].argval)
    return callee if isinstance(callee, FunctionType) and callee is not function else None
