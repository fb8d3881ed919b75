"""Shares the time of a session among new runs, regression cases and shrinking."""

from __future__ import annotations

import math
from statistics import median
from typing import Final

from kingslayer.harness.bugs.replay.repetition import CASE_S
from kingslayer.harness.session.journal import RunJournal
from kingslayer.harness.session.new_bugs import NewBugs

SHRINK_SHARE: Final = 0.1
"""The share of its time that a session reserves for shrinking, once it has a new bug."""
CASES_SHARE: Final = 0.25
"""The largest share that it reserves for regression cases."""
SHRINK_S_MAX: Final = 600.0
"""The maximum time for shrinking one bug."""
RUNS_MIN: Final = 4
"""A bug gets the time of this many runs before the next one gets any. With fewer, nothing would be shrunk."""
FIRST_S_MIN: Final = 5.0
"""The least time in which shrinking the first bug is worth a try."""
LATER_S_MIN: Final = 1.0


class Budget:
    """The time of a session, including what it has used before an interruption.

    Args:
        seconds: infinite if there is no limit.
        bugs: None if the session shrinks nothing.
        owes_case: whether the first bug gets FIRST_S_MIN for shrinking even past the budget.

    Attributes:
        cases_s: the time that is reserved for regression cases.
    """

    def __init__(self, seconds: float, journal: RunJournal, bugs: NewBugs | None, *, owes_case: bool) -> None:
        self.seconds = seconds
        self.cases_s = 0.0
        self.cases_s_max = min(SHRINK_S_MAX, CASES_SHARE * seconds)
        self._journal = journal
        self._bugs = bugs
        self._owes_case = owes_case

    @property
    def is_limited(self) -> bool:
        """Whether the user has given a budget."""
        return self.seconds < math.inf

    def reserve_for_cases(self, count: int) -> None:
        """Keep a share of the time for `count` regression cases."""
        self.cases_s = min(self.cases_s_max, CASE_S * count)

    def left_s(self) -> float:
        """Return what is left."""
        return self.seconds - self._journal.now_s()

    def run_s(self) -> float:
        """Return how long a run usually takes."""
        return median([outcome.seconds for outcome in self._journal.outcomes[-20:]] or [0])

    def shrinking_s(self) -> float:
        """Return the time that is reserved for shrinking the bugs so far."""
        is_share_too_short = not self._owes_case and SHRINK_SHARE * self.seconds < self._shrink_s_min()
        if self._bugs is None or is_share_too_short:
            return 0.0
        return min(SHRINK_SHARE * self.seconds, SHRINK_S_MAX * self._bugs.count())

    def search_left_s(self) -> float:
        """Return what is left besides the time that is reserved."""
        return self.left_s() - self.shrinking_s() - self.cases_s

    def is_search_over(self, run_s: float = 0.0, *, may_use_reserve: bool = False) -> bool:
        """Return whether another run of this length would cut into the reserved time, or else exceed the budget."""
        if not self.is_limited:
            return False
        return self.has_begun_shrinking or (self.left_s() if may_use_reserve else self.search_left_s()) <= run_s

    @property
    def has_begun_shrinking(self) -> bool:
        """Whether a bug has been shrunk. A session that resumes after that starts no further runs."""
        return bool(self._bugs and self._bugs.tried)

    def for_next_bug_s(self, bugs_left: int) -> float:
        """Return the time for shrinking the next bug, or 0 if too little is left to try."""
        left_s = self.left_s()
        if self._owes_case and not self.has_begun_shrinking:
            least_s = FIRST_S_MIN
        elif left_s >= self._shrink_s_min():
            least_s = 0.0
        else:
            return 0.0

        fair_share_s = left_s / bugs_left
        useful_s = min(left_s, RUNS_MIN * self.run_s())
        return min(SHRINK_S_MAX, max(fair_share_s, useful_s, least_s))

    def _shrink_s_min(self) -> float:
        """Return the time below which no shrinking begins. It takes one run to reproduce a bug, and one to vary it."""
        return LATER_S_MIN if self._owes_case else max(FIRST_S_MIN, 2 * self.run_s())
