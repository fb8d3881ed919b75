"""The forms in which a built-in promise says how it is judged."""

from __future__ import annotations

import math
from dataclasses import KW_ONLY, dataclass
from enum import Enum, auto
from typing import Final

from kingslayer.promises.code import Code

ALWAYS: Final = ()
"""The `needs` of a rule that only reads answers which are wrong in any service."""


class RuleScope(Enum):
    """The part of a history that a rule gets in one call."""

    KEY = auto()  # one lock, election or task
    LEASE = auto()  # one lease, also the one below a lock
    LEASES_OF_KEY = auto()  # the leases below one lock
    QUEUE = auto()  # all tasks


@dataclass(frozen=True)
class BuiltInRule(Code):
    """A function that gets the reading of its scope, and yields findings.

    Attributes:
        needs: the facts with which it applies, if they are not those of its promise.
        rank: of the findings that show at the same moment, that of the lowest rank is reported first.
        names_promise: its findings break its promise, whatever their kind. Otherwise `broken_by` decides.
    """

    _: KW_ONLY
    scope: RuleScope = RuleScope.KEY
    needs: tuple[str, ...] | None = None
    rank: float = math.inf
    names_promise: bool = False


class JudgedBy(Code):
    """The specification, the whole checker, or the rule of another promise, from which a promise follows."""


LIVENESS: Final = JudgedBy("kingslayer.checkers.every_run.liveness:Liveness")
