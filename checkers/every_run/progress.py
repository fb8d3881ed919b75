"""The checker of progress: the cluster held some data when the faults began, so they could have destroyed it."""

from __future__ import annotations

from collections.abc import Collection

import msgspec
import numpy as np

from kingslayer.checkers.findings import verdict_of
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import OK, History
from kingslayer.history.op import INJECT, RUN, WAIT
from kingslayer.history.verdict import Verdict


class GaveUp(msgspec.Struct, frozen=True):
    """The value of an event `wait`.

    Attributes:
        what: the run waited for this, such as "a successful write".
        machine: the sign that the machine was too slow; empty if there was none.
        is_cut_short: the run stopped waiting because an early check had found an anomaly.
    """

    what: str
    waited_s: float
    machine: str = ""
    is_cut_short: bool = False


class RunProgressed:
    """Clients stored something before the first fault, and the run got everything else that it waited for.

    Detects: a run whose faults met an empty cluster, or one that had not recovered from the fault before.
    Cannot detect: whether the state was on the nodes that a fault hit.
    Cost: one pass over the columns.
    Why it is sound: it never accuses; it only withholds the verdict valid.

    Args:
        stores: the names of the operations that leave state behind. Without any, all count.
        has_baseline: False unless the faults are known to have waited for data. Then data before the last is enough.
    """

    name = "progress"

    def __init__(self, stores: Collection[str] = (), *, has_baseline: bool = True) -> None:
        self._stores = stores
        self._has_baseline = has_baseline

    def check(self, history: History) -> Verdict:
        """Return valid, or unknown with what did not happen.

        The run records an event `wait` only when it gives up. That already makes the verdict unknown, and says more.

        Raises:
            HistoryError: an event is not about a wait.
        """
        waits = (history.value(op, GaveUp) for op in history.non_client_events if (op.process, op.f) == (RUN, WAIT))
        results = [self._gave_up(wait) for wait in waits]
        if not results:
            results = [self._before_faults(history)]
        return verdict_of(self.name, (), checks=results)

    def _gave_up(self, wait: GaveUp) -> checks.Check:
        """Return the check that makes a run unknown because it waited for something in vain."""
        why = f"the run waited {wait.waited_s:.0f} s in vain for {wait.what}"
        if wait.is_cut_short:
            why = f"the run did not wait for {wait.what}, because an early check had found an anomaly"
        elif wait.machine:
            why += f". The machine was also busy ({wait.machine}); if that is the cause, use fewer nodes, or more CPUs"
        return checks.not_checked(self.name, why, Cause.TOO_SLOW if wait.machine else Cause.TOO_FEW_OPERATIONS)

    def _before_faults(self, history: History) -> checks.Check:
        """Return the check that some change was acknowledged before the faults, so that they had something to lose."""
        if not history.faults:
            return checks.not_applicable(self.name, "the run has no fault")
        fault = history.faults[0 if self._has_baseline else -1]
        injection_index = next(op.index for op in history.non_client_events if (op.f, op.key) == (INJECT, fault.fault))
        # The columns have one entry for each operation: its name as a code, and the index of its completion.
        columns = history.columns
        storing_codes = [code for code, f in enumerate(columns.fs) if f in self._stores or not self._stores]
        count = np.count_nonzero(
            (columns.outcome == OK) & (columns.complete < injection_index) & np.isin(columns.f, storing_codes)
        )
        if not count:
            why = (
                f"no client had stored anything before fault {fault.fault} ({fault.kind}), so it had nothing to destroy"
            )
            return checks.not_checked(self.name, why, Cause.TOO_FEW_OPERATIONS)
        return checks.passed(self.name, changes_before_the_faults=int(count))
