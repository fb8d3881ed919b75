"""The contract: all that a description says about what its service may do in one workload."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from kingslayer.api.features import FENCED_REPORTS, FULL, Features, with_short_names
from kingslayer.contract.withdrawal import Withdrawal
from kingslayer.history.kinds import Freedom
from kingslayer.history.timeline import CLOCK, TimedFault
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.registry import promise_table
from kingslayer.promises.row import Promise


@dataclass(frozen=True)
class Contract:
    """A resolved description. `Contract()` grants no freedom.

    Attributes:
        promises: the names of those that follow from its operations, its optional promises and `survives`.
        features: the parts and the timers of the workload's facet, with both spellings of `without` applied.
        own_promises: by name, the sentences of those that the user has added.
    """

    workload: str = ""
    promises: Collection[str] = ()
    withdrawals: Sequence[Withdrawal] = ()
    features: Features | None = None
    own_promises: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def resolve(
        cls,
        workload: str,
        promises: Collection[str],
        without: Sequence[str],
        features: Features | None = None,
        own_promises: Mapping[str, str] = {},
    ) -> Contract:
        """Return the contract for what a run has stored about its system."""
        for primitive in BUILT_IN.values():
            if features and workload in primitive.workloads:
                features = with_short_names(primitive.name, features, without)
        return cls(workload, promises, [*map(Withdrawal.read, without)], features, own_promises)

    @cached_property
    def rows(self) -> list[Promise]:
        """The promises that the workload can test, first those that the service makes."""
        rows = [row for row in promise_table(self.own_promises) if row.is_tested_by(self.workload)]
        return sorted(rows, key=lambda row: row.name not in self.promises)

    @property
    def checks_owners(self) -> bool:
        """Whether a request about a hold that has ended must leave the next hold alone."""
        features = self.features or FULL
        return "owner_check" in features and FENCED_REPORTS in features and FENCED_REPORTS not in features.not_for

    def withdrawing(self, promise: str, fault: TimedFault | None) -> list[Withdrawal]:
        """Return the entries that withdraw a promise at a fault, or at a time without one."""
        return [entry for entry in self.withdrawals if entry.promise == promise and entry.applies_at(fault)]

    def granting(self, freedom: str, fault: TimedFault | None) -> list[Withdrawal]:
        """Return the entries that together grant a freedom at a fault; an empty list if it is not granted."""
        if freedom == Freedom.LOSES_STATE:
            return [entry for entry in self.withdrawals if entry.loses_state_at(fault)]
        if freedom == Freedom.MOVES_DEADLINES and not (fault and CLOCK in fault.occasions):
            return []

        entries = [self.withdrawing(promise, fault) for promise in self.ruling_out(freedom)]
        return [of_promise[0] for of_promise in entries] if all(entries) else []

    def ruling_out(self, freedom: str) -> list[str]:
        """Return the promises of the service that a freedom of its timers breaks."""
        parts = (Freedom.ENDS_EARLY, Freedom.ENDS_LATE) if freedom == Freedom.MOVES_DEADLINES else (freedom,)
        return [row.name for row in self.rows if row.rules_out in parts and row.name in self.promises]
