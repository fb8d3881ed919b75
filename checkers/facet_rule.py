"""Tells a facet that breaks a rule of its protocol from a system that breaks a promise."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from kingslayer.api.errors import ContractError
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict

TRUSTED: Final = 10
"""A method that kept a rule less often than this may have kept it by chance.

The number is a judgement. A higher one blames more bugs of servers on the client; a lower one does the opposite.
"""


class JudgedAnswer(NamedTuple):
    """An answer of a facet that could have broken a rule.

    Attributes:
        method: the facet's method, such as "tasks.claim".
        kept: whether the answer keeps the rule.
        returned: the answer, for the message.
    """

    method: str
    kept: bool
    returned: Any


class FacetRule:
    """Ends the check if a mistake in a facet may explain what another checker would call an anomaly.

    Some rules can be broken by a facet and by the system behind it. For example, `leader` names somebody who never
    campaigned.

    Detects: a method that broke the rule and is not known to be correct. It is correct if it kept the rule at least
    TRUSTED times, and more often than it broke it.

    Cannot detect: a facet that breaks the rule rarely. It looks like a bug of the system.

    Cost: linear in the answers.

    Why it is sound: it never accuses the system. What a correct method broke is left to the checkers of the workload.

    Args:
        rule: what the methods must do, for the message.
        answers: returns the answers in a history that could have broken the rule.
    """

    name = "facet rule"

    def __init__(self, rule: str, answers: Callable[[History], Iterable[JudgedAnswer]]) -> None:
        self._rule = rule
        self._answers = answers

    def check(self, history: History) -> Verdict:
        """Return a valid verdict, which proves nothing by itself.

        Raises:
            ContractError: a method broke the rule and is not known to be correct.
        """
        by_method: dict[str, list[JudgedAnswer]] = defaultdict(list)
        for answer in self._answers(history):
            by_method[answer.method].append(answer)
        for method, answers in by_method.items():
            broken = [answer for answer in answers if not answer.kept]
            kept = len(answers) - len(broken)
            is_trusted = kept >= TRUSTED and kept > len(broken)
            if broken and not is_trusted:
                times = f"{len(broken)} of {len(answers)} times"
                message = (
                    f"{method} of the system returned {broken[0].returned!r}, which is not a valid result; "
                    f"it returned an invalid result {times}"
                )
                raise ContractError(
                    message, f"{self._rule}; if your client already does that, the bug is in the system itself"
                )

        count = sum(map(len, by_method.values()))
        check = checks.passed(self.name, answers=count) if count else checks.not_applicable(self.name, "no such answer")
        return Verdict(status="valid", checks=(check,))
