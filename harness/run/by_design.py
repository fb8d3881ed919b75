"""Takes the anomalies of withdrawn promises out of a run's verdict."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from kingslayer.checkers.circumstances import CircumstanceReader
from kingslayer.checkers.every_run.durability import Durability
from kingslayer.checkers.findings import MAX_REPORTED, MAX_UNREPORTED
from kingslayer.checkers.linearizability.checker import Linearizable
from kingslayer.harness.run.withdrawals import Withdrawal, advice
from kingslayer.history import checks
from kingslayer.history.causes import Cause, gravest
from kingslayer.history.checks import CheckResult
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.verdict import Anomaly, Summary, Verdict
from kingslayer.promises.cluster import DURABILITY, LOSSES
from kingslayer.promises.standing import PromiseRun, promise_broken_by
from kingslayer.reports.words import amount


class Design(NamedTuple):
    """What a user's system promises about one workload, and the entries of its `without`."""

    workload: str
    promises: dict[str, str]
    without: Sequence[str]

    def applied_to(self, history: History) -> ByDesign:
        """Return the filter for the verdicts on a history."""
        return ByDesign(self, history)


class ByDesign:
    """Applies a design to the verdicts on one history."""

    def __init__(self, design: Design, history: History) -> None:
        self._withdrawals = [*map(Withdrawal.read, design.without)]
        self._reader = CircumstanceReader(history, ())
        partial_summary = Summary(verdict="invalid", promises=design.promises, faults=history.fault_outcomes())
        self._run = PromiseRun(design.workload, partial_summary)
        self._losing_faults: set[str] = set()
        self._restarts = {fault.kind for fault in history.faults if fault.has(Effect.RESTARTS)}

    def sifted(self, checker: str, verdict: Verdict) -> Verdict:
        """Return a checker's verdict without the anomalies that are by design. An excused check counts them."""
        if not self._withdrawals:
            return verdict

        # The checker of a user's promise is named after that promise. A withdrawn promise needs no evidence.
        if Withdrawal(checker) in self._withdrawals and verdict.cause is Cause.UNDECIDED:
            return Verdict(status="valid", checks=(checks.excused(checker, f'`without` has "{checker}"', ()),))

        # Lost state is by design if durability is withdrawn under every fault of the run that restarts a server.
        is_about_lost_state = checker == Durability.name and (verdict.anomalies or verdict.cause is Cause.UNDECIDED)
        if is_about_lost_state and self._restarts and self._restarts <= self._may_lose_state():
            self._losing_faults |= self._restarts
            return Verdict(status="valid", checks=(checks.excused(checker, "`without` has withdrawn it", ()),))

        use_counts = Counter[Withdrawal]()
        remaining = []
        for anomaly in (*verdict.anomalies, *verdict.unreported):
            if withdrawal := self._withdrawal_of(anomaly):
                use_counts[withdrawal] += 1
            else:
                remaining.append(anomaly)
        if not use_counts:
            return verdict

        results = [check for check in verdict.checks if check.result is not CheckResult.FAILED]
        for withdrawal, count in use_counts.items():
            why = f'`without` has "{withdrawal}", which was needed {amount(count, "time")}'
            results.append(checks.excused(checker, why, ()))
        if len(verdict.unreported) >= MAX_UNREPORTED:
            results.append(checks.not_checked(checker, "there are too many anomalies to tell that all are by design"))
        # The linearizability checker proves only its first anomalies. Its reasons count the other keys, which may have
        # met no fault. In a user's workload, the checker's name is prefixed with that of the workload.
        if checker.rpartition(".")[2] == Linearizable.name and any(withdrawal.faults for withdrawal in use_counts):
            results += [checks.not_checked(checker, f"{why}; that may not be by design") for why in verdict.reasons]

        reported_count = min(len(verdict.anomalies), MAX_REPORTED)
        missing = [check for check in results if check.is_missing]
        return replace(
            verdict,
            status="invalid" if remaining else checks.status_of(results),
            anomalies=tuple(remaining[:reported_count]),
            unreported=tuple(remaining[reported_count:]),
            checks=tuple(results),
            reasons=tuple(check.why for check in missing[:1]),
            cause=gravest(check.cause for check in missing),
        )

    def noted_in(self, summary: Summary) -> Summary:
        """Return the summary with the withdrawn promises, and a suggested `without` line for its anomalies."""
        # Durability has not held if a loss was by design.
        implied_withdrawals = [Withdrawal(row.name) for row in DURABILITY if row.fault in self._losing_faults]
        # The fault families under which each promise is withdrawn. An empty tuple withdraws the whole promise.
        withdrawn: dict[str, tuple[str, ...]] = {}
        for withdrawal in (*self._withdrawals, *implied_withdrawals):
            families_so_far = withdrawn.get(withdrawal.promise)
            is_wholly_withdrawn = not withdrawal.faults or families_so_far == ()
            withdrawn[withdrawal.promise] = (
                () if is_wholly_withdrawn else tuple(sorted(withdrawal.families.union(families_so_far or ())))
            )

        breaches = [(promise_broken_by(anomaly, self._run).name, anomaly) for anomaly in summary.anomalies]
        notes = [advice(breaches)] if breaches else []
        return replace(summary, withdrawn=withdrawn, reasons=(*summary.reasons, *notes))

    def _may_lose_state(self) -> set[str]:
        """Return the fault families under which durability is withdrawn."""
        return {
            row.fault
            for row in DURABILITY
            for withdrawal in self._withdrawals
            if withdrawal.promise == row.name and (not withdrawal.faults or row.fault in withdrawal.families)
        }

    def _withdrawal_of(self, anomaly: Anomaly) -> Withdrawal | None:
        """Return the entry of `without` that covers an anomaly, if any. For a covered loss, also note its faults."""
        anomaly = self._reader.described(anomaly)
        assert anomaly.circumstances
        promise = promise_broken_by(anomaly, self._run).name
        withdrawal = next((entry for entry in self._withdrawals if entry.covers(promise, anomaly)), None)
        if withdrawal and anomaly.kind in LOSSES:
            self._losing_faults.update(withdrawal.families.intersection(anomaly.circumstances.faults))
        return withdrawal
