"""Makes a promise of a checker of a user's workload."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from msgspec.structs import replace

from kingslayer.checkers.findings import verdict_of
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.verdict import Anomaly, Verdict
from kingslayer.promises.row import Promise
from kingslayer.promises.standing import SITUATIONS

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker


class CountedPromise:
    """A checker whose anomalies break one promise, and whose first counted situation is the evidence.

    Detects: what that checker does.
    Cannot detect: under which faults its situations occurred.
    Cost: that of the checker.
    Why it is sound: it adds no anomaly, and withholds a pass without a situation.
    """

    def __init__(self, checker: Checker, promise: Promise) -> None:
        self.name = promise.name
        self._checker = checker

    def check(self, history: History) -> Verdict:
        """Return the checker's verdict, or unknown if it passes without evidence."""
        verdict = self._checker.check(history)
        verdict = replace(verdict, anomalies=self._named(verdict.anomalies), unreported=self._named(verdict.unreported))

        # The checker's first count is the evidence. Each anomaly takes one from that count; the remainder still
        # matters, because `without` may later excuse all anomalies.
        evidence_count = next(iter(verdict.situations.values()), 0)
        correct_count = evidence_count - len(verdict.anomalies) - len(verdict.unreported)
        if correct_count > 0:
            missed_situations = {
                name: 0 for name, count in verdict.situations.items() if not count and name != SITUATIONS
            }
            return replace(verdict, situations={SITUATIONS: correct_count, **missed_situations})

        if verdict.status != "valid" or verdict.anomalies:
            return verdict
        why = f"the promise {self.name} has no evidence: its checker counted nothing in the verdict's `situations`"
        return verdict_of(self.name, (), checks=[checks.not_checked(self.name, why)])

    def _named(self, anomalies: Iterable[Anomaly]) -> tuple[Anomaly, ...]:
        """Return the anomalies, each marked as breaking this promise."""
        return tuple(replace(anomaly, promise=self.name) for anomaly in anomalies)
