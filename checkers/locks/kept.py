"""The checker of kept holds: those that are taken before a fault, left alone, and probed after the heal."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from kingslayer.checkers.every_run.durability import Seen, StateSeen, durability_at, verdict_on_restarts
from kingslayer.checkers.evidence.holds import read_backs
from kingslayer.checkers.evidence.holds_of_run import HoldsOfRun
from kingslayer.checkers.findings import Finding, first_of_each
from kingslayer.checkers.leases.lifetimes import LeaseHold
from kingslayer.checkers.life_cycles import by_key
from kingslayer.checkers.premises import forbidden, premise_of
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.history import History
from kingslayer.history.kinds import Freedom, about
from kingslayer.history.leaders import LEADER
from kingslayer.history.timeline import CLOCK
from kingslayer.history.verdict import Verdict
from kingslayer.primitives import roles

KEPT: Final = "kept-hold"
"""Begins the key of a kept hold."""


def is_kept(key: Any) -> bool:
    """Return whether a key is that of a kept hold."""
    return isinstance(key, str) and key.startswith(KEPT)


def anomalies_of_holds(history: History, findings: Iterable[Finding], holds: Iterable[LeaseHold]) -> list[Finding]:
    """Return the findings that the contract forbids, with only one for each kept hold that has ended early.

    Its other anomalies, such as a repeated token, only follow from that end. If the last observer has seen the hold,
    it was not lost, and an earlier wrong answer keeps its own kind.
    """
    findings = [*findings]
    of_kept = (finding for finding in findings if is_kept(finding.key))
    early_ends = [finding for finding in of_kept if Freedom.ENDS_EARLY in about(finding.kind).freedoms]
    if not early_ends:
        return forbidden(history, findings, holds)

    reads = history.operations((*roles.HOLD_CHECKS, LEADER))
    last_read_value = {read.answer.key: read.answer.value for read in reads if read.answer and is_kept(read.answer.key)}
    # "denied" means that the hold was found again, so it was not lost.
    gone = [finding for finding in early_ends if last_read_value.get(finding.key) is None and finding.kind != "denied"]
    losses = [_as_loss(finding, history) for finding in first_of_each(gone, "key")]
    lost_keys = [loss.key for loss in losses]
    others = [finding for finding in findings if finding.key not in lost_keys]
    return forbidden(history, others + losses, holds)


def _as_loss(early_end: Finding, history: History) -> Finding:
    """Call the end of a kept hold "lost state" if it has met a fault, and no wrong clock. No client has touched it."""
    premise = premise_of(early_end)
    faults = freedoms_of(history).timeline.between(premise.made_ns, premise.seen_ns)
    if not faults or any(CLOCK in fault.occasions for fault in faults):
        return early_end
    return early_end._replace(kind="lost state", promise=durability_at(faults))


@dataclass(frozen=True)
class KeptHolds:
    """A kept hold was seen to survive each restart.

    Detects: a restart without such evidence. The workload's checkers report a loss; see `anomalies_of_holds`.
    Cannot detect: the loss of a hold whose time to live was over before the cluster served again.
    Cost: one pass over the holds, and one over the probes for each fault.
    Why it is sound: it never accuses; it only withholds the verdict valid.
    """

    holds: Callable[[History], Iterable[LeaseHold]]
    name = "durability"

    def check(self, history: History) -> Verdict:
        """Find a hold that has survived for each fault that restarted servers."""
        holds = [*self.holds(history)]
        kept = [of_key[0] for of_key in by_key(hold for hold in holds if is_kept(hold.key))]
        outcomes = [*self._outcomes(history, kept)]
        return verdict_on_restarts(history, (), outcomes, kept[0].noun if kept else "hold")

    def _outcomes(self, history: History, kept: Sequence[LeaseHold]) -> Iterator[StateSeen]:
        """Yield what each probe has shown of its hold."""
        if not kept:
            return
        confirming_rows = {answer.row for answer in read_backs(HoldsOfRun(history, kept))}
        holds = {hold.key: hold for hold in kept}
        maybe_retaken = set()

        for probe in history.operations((*roles.EXCLUSIVE_TAKES, *roles.HOLD_RENEWALS, *roles.HOLD_CHECKS, LEADER)):
            key = probe.invocation.key
            if not is_kept(key) or key not in holds:
                continue
            grant = holds[key].grant
            # After a rival's request of unknown outcome, a refusal may be about the rival's own hold.
            may_take = probe.outcome == "info" and probe.invocation.f in roles.EXCLUSIVE_TAKES

            seen: Seen | None = None
            if probe.row in confirming_rows:
                seen = "unclear" if key in maybe_retaken else "found"
            elif probe.events[-1].time >= holds[key].exists_until_ns(grant):
                seen = "expired"
            elif may_take:
                seen = "unclear"
            elif probe.answer and probe.row != grant.row:
                seen = "missing"

            if may_take:
                maybe_retaken.add(key)
            if seen:
                yield StateSeen(grant.end_ns, probe.events[-1].time, seen)
