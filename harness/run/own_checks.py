"""A user's own check of a finished run, and what it gets to see."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeAlias, cast

from kingslayer.api.errors import UsageError
from kingslayer.history.history import History
from kingslayer.primitives.requests import Request, Requests
from kingslayer.text.printable import visible

MESSAGE_CHARS_MAX: Final = 1000


@dataclass(frozen=True)
class RecordedFault:
    """A fault of a finished run.

    Attributes:
        nodes: the nodes that it has hit.
        begin_s, end_s: from the start of its injection to the end of its heal, in the time of the requests.
        verified: whether it was measured to take effect, and to end.
    """

    kind: str
    nodes: tuple[str, ...]
    begin_s: float
    end_s: float
    verified: bool

    def overlaps(self, request: Request) -> bool:
        """Return whether the request was open at some time during this fault."""
        return request.begin_s <= self.end_s and self.begin_s <= request.end_s


@dataclass(frozen=True)
class Recording:
    """What an own check gets to see of a finished run.

    Attributes:
        requests: those of all clients, with arguments and results as the history has them. An argument without a
            name, such as the value of a write, is `arguments["value"]`.
        logs: by node, the whole text of its logs. Reading a log of more than 8 MiB raises UsageError.
        history: all events.
    """

    requests: Requests
    faults: Sequence[RecordedFault]
    logs: Mapping[str, str]
    history: History


Check: TypeAlias = Callable[[Recording], Any]
"""It asserts, or else it yields or returns what it finds: a Broken, or a sentence."""


def read_checks(given: Check | Iterable[Check]) -> list[Check]:
    """Return a test's checks as a list. Raise UsageError if one cannot be called with a run."""
    is_list = isinstance(given, Iterable) and not isinstance(given, str)
    checks = [*cast(Iterable[Check], given)] if is_list else [cast(Check, given)]
    for check in checks:
        if inspect.iscoroutinefunction(check) or inspect.isasyncgenfunction(check):
            raise UsageError(f"the check {name_of(check)} is async", "write it as a plain function")
        try:
            inspect.signature(check).bind(None)
        except (TypeError, ValueError):
            hint = "write `checks=[function]`, with `def function(run): ...`"
            raise UsageError(f"the check {name_of(check)} is not a function of one argument", hint) from None
    return checks


def first_lines(error: BaseException) -> str:
    """Return the message of a failed assertion, without the indented lines in which pytest explains its values."""
    first, *others = str(error).splitlines() or [""]
    lines = [first, *(line for line in others if line and not line[0].isspace())]
    return visible("; ".join(lines)[:MESSAGE_CHARS_MAX]) or "an assertion failed"


def name_of(check: object) -> str:
    """Return the name of a check, which may be a `functools.partial`."""
    return str(getattr(check, "__name__", None) or getattr(getattr(check, "func", None), "__name__", repr(check)))
