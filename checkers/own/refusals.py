"""Notes the described refusals that a run has never seen."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec import UNSET

from kingslayer.checkers.findings import verdict_of
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict
from kingslayer.promises.standing import REFUSALS


@dataclass(frozen=True)
class Refusals:
    """Each of these operations was refused at least once.

    Detects: nothing. A promise about a limit may hold only because no key has reached it, and its row then says so.
    Cannot detect: whether a refusal was due.
    Cost: one pass over the operations.
    Why it is sound: it changes no verdict.
    """

    fs: Sequence[str]
    name = REFUSALS

    def check(self, history: History) -> Verdict:
        """Return a gap for each operation that was never refused."""
        ends = (operation.events[-1] for operation in history.operations(self.fs) if operation.outcome == "fail")
        refused = {end.f for end in ends if end.observed is not UNSET}
        gaps = [checks.gap(self.name, f"`{f}` was never refused") for f in self.fs if f not in refused]
        return verdict_of(self.name, (), checks=gaps or [checks.passed(self.name, refused_operations=len(refused))])
