"""The checker of kept holds: those that are taken before a fault, left alone, and probed after the heal."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from kingslayer.checkers.every_run.durability import Seen, StateSeen, verdict_on_restarts
from kingslayer.checkers.evidence.holds import HoldsOfRun, read_backs
from kingslayer.checkers.findings import Finding, first_of_each
from kingslayer.checkers.leases.lifetimes import LeaseHold
from kingslayer.checkers.life_cycles import by_key
from kingslayer.history.history import History
from kingslayer.history.leaders import LEADER
from kingslayer.history.verdict import Verdict
from kingslayer.primitives import roles

KEPT: Final = "kept-hold"
"""Begins the key of a kept hold."""
_EARLY_ENDS: Final = ("lost early", "denied", "early grant", "double grant", "two leaders at once")


def is_kept(key: Any) -> bool:
    """Return whether a key is that of a kept hold."""
    return isinstance(key, str) and key.startswith(KEPT)


def with_lost_state(history: History, findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings with one "lost state" for each kept hold that has ended early.

    No client has touched such a hold, so its end breaks durability. Its other anomalies, such as a repeated token, only
    follow from the loss. If the last observer has seen the hold, an earlier read was only stale. That is no
    anomaly here, as for a canary; other scripts test observers.
    """
    findings = [*findings]
    early_ends = [finding for finding in findings if is_kept(finding.key) and finding.kind in _EARLY_ENDS]
    if not early_ends:
        return findings

    reads = history.operations((*roles.HOLD_CHECKS, LEADER))
    last_read_value = {read.answer.key: read.answer.value for read in reads if read.answer and is_kept(read.answer.key)}
    # "denied" means that the hold was found again, so it was not lost.
    gone = [finding for finding in early_ends if last_read_value.get(finding.key) is None and finding.kind != "denied"]
    losses = [finding._replace(kind="lost state", promise=None) for finding in first_of_each(gone, "key")]
    lost_keys = [loss.key for loss in losses]
    return [finding for finding in findings if finding.key not in lost_keys and finding not in early_ends] + losses


@dataclass(frozen=True)
class KeptHolds:
    """A kept hold was seen to survive each restart.

    Detects: a restart without such evidence. The workload's checkers report a loss; see `with_lost_state`.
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
        confirming_rows = {answer.row for answer in read_backs(HoldsOfRun(history, kept, late_ns=math.inf))}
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
