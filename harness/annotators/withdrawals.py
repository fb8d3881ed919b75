"""Validates the entries of `without`, and puts into a run's summary what they withdraw and what they lack."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from difflib import get_close_matches

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.checkers.every_run.own_assertions import OwnAssertions
from kingslayer.contract.blame import Charge, Explanation, advice, explanations
from kingslayer.contract.freedoms import Freedoms
from kingslayer.contract.withdrawal import Withdrawal
from kingslayer.history.effects import Effect
from kingslayer.history.kinds import Freedom
from kingslayer.history.timeline import FAILOVER, RESTART, Timeline
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.nemesis import FAMILIES
from kingslayer.options.limits import cut
from kingslayer.promises.cluster import DURABILITY
from kingslayer.promises.standing import PromiseRun, promise_broken_by


def check_entries(entries: Iterable[str], promises: Sequence[str], where: str) -> None:
    """Raise UsageError if an entry of `without` names none of these promises, or an unknown fault."""
    for withdrawal in map(Withdrawal.read, entries):
        # The anomalies of a user's checker have promises of this form.
        if withdrawal.promise not in promises and not withdrawal.promise.startswith("other."):
            similar = get_close_matches(cut(withdrawal.promise), promises, cutoff=0)
            hint = f"did you mean {' or '.join(similar)}? `kingslayer docs promises` lists all"
            raise UsageError(f"{where}: without: {cut(withdrawal.promise)!r} is not the name of a promise", hint)
        for fault in withdrawal.occasions:
            if fault not in (RESTART, FAILOVER, *FAMILIES):
                hint = f"separate faults by commas, and choose from {RESTART}, {FAILOVER}, {', '.join(FAMILIES)}"
                raise UsageError(f"{where}: without: {cut(fault)!r} is not a fault", hint)


def with_contract(summary: Summary, freedoms: Freedoms) -> Summary:
    """Return the summary with the withdrawn promises, the blamed faults, and a line that allows its anomalies."""
    run = PromiseRun(freedoms.contract.workload, summary)
    charges = [
        Charge(promise_broken_by(anomaly, run).name, anomaly, freedoms.contract) for anomaly in summary.anomalies
    ]
    explained = {id(charge): found for found in explanations(charges) for charge in found.charges}
    anomalies = [_with_blame(charge.anomaly, explained[id(charge)], freedoms.timeline) for charge in charges]

    is_experiment = any(check.name == OwnAssertions.name for check in summary.checks)
    notes = filter(None, [advice(charges, can_shrink=not is_experiment)])
    return replace(
        summary, anomalies=tuple(anomalies), withdrawn=_withdrawn(freedoms), reasons=(*summary.reasons, *notes)
    )


def _with_blame(anomaly: Anomaly, found: Explanation, timeline: Timeline) -> Anomaly:
    if anomaly.ttl_limit_s or not (anomaly.premise and anomaly.circumstances):
        return anomaly
    if found.suspects:
        faults = timeline.before(anomaly.premise.seen_ns)
        blamed = tuple(fault.window.fault for fault in faults if fault.window.kind in found.suspects)
    else:
        faults = timeline.within(anomaly.premise)
        blamed = tuple(fault.window.fault for fault in faults if found.occasion in fault.occasions)
    return replace(anomaly, circumstances=replace(anomaly.circumstances, blamed=blamed))


def _withdrawn(freedoms: Freedoms) -> dict[str, tuple[str, ...]]:
    """Return the fault families under which each promise is withdrawn. An empty tuple withdraws the whole promise."""
    families: dict[str, set[str]] = {}
    whole = set()
    for entry in freedoms.contract.withdrawals:
        families.setdefault(entry.promise, set()).update(_families(entry, freedoms.timeline))
        if not entry.occasions:
            whole.add(entry.promise)

    # Durability has not held if something that may be a loss was by design.
    for _, fault, premise in freedoms.used:
        if fault and Freedom.LOSES_STATE in premise.freedoms:
            whole.update(row.name for row in DURABILITY if row.fault == fault.window.kind)
    return {promise: tuple(sorted(names)) for promise, names in families.items()} | dict.fromkeys(sorted(whole), ())


def _families(entry: Withdrawal, timeline: Timeline) -> set[str]:
    """Return the families of the run's faults at which an entry applies, and the others at which it may."""
    possible = set(entry.occasions) - {RESTART}
    if RESTART in entry.occasions:
        # Steps and moves count below, if the run has had them. Most systems never get either.
        usual = (family for family in FAMILIES.values() if Effect.CHANGES_NAMES not in family.effects)
        restarting = (family for family in usual if Effect.RESTARTS in family.effects)
        possible.update(family.name for family in restarting if Effect.LOSES_SERVICE not in family.effects)

    of_run = {fault.window.kind for fault in timeline.faults} - set(entry.occasions)
    return (possible - of_run) | {fault.window.kind for fault in timeline.faults if entry.applies_at(fault)}
