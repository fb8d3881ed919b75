"""The checker that a run has played the scripts that it was given."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from kingslayer.checkers.findings import verdict_of
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.scripts import Lines, played_scripts
from kingslayer.history.verdict import Verdict


@dataclass(frozen=True)
class GivenScripts:
    """At least one copy of each given script was played to its end.

    Detects: a script with a request that was not sent or not answered, or with a missed moment or fault.
    Cannot detect: whether the steps reach the state that their author had in mind.
    Cost: linear.
    Why it is sound: it never accuses; it only withholds the verdict valid.
    """

    scripts: Sequence[Lines]
    name = "script"

    def check(self, history: History) -> Verdict:
        """Return one check for each script."""
        plays = played_scripts(history).values()
        fault_gaps = [fault.why for fault in history.missed] + [fault.why_harmless for fault in history.faults]
        why_no_fault = next(filter(None, fault_gaps), "")

        results = []
        for lines in self.scripts:
            # Each play has one entry, which is empty if the play reached its end.
            gaps = [played.gap or why_no_fault for played in plays if played.lines == lines]
            if "" in gaps:
                results.append(checks.passed(self.name, copies=gaps.count("")))
                continue
            why = gaps[0] if gaps else "it did not begin; it may need more clients"
            results.append(checks.not_checked(self.name, f"the script was not played to its end: {why}"))
        return verdict_of(self.name, (), checks=results, reasons=[check.why for check in results if check.why])
