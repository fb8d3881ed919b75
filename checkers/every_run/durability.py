"""The checker of canaries: state that is stored before a fault, left alone, and read back after the heal."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal, NamedTuple

import msgspec

from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.premises import forbidden, premise_for
from kingslayer.checkers.words import seconds, show
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history import checks
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import CANARY, Op
from kingslayer.history.restores import eras_in
from kingslayer.history.timeline import POWER, TimedFault
from kingslayer.history.verdict import Verdict
from kingslayer.promises import cluster
from kingslayer.promises.row import Promise

Seen = Literal["stored", "found", "missing", "expired", "unclear"]


class CanaryReading(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of an event `canary`.

    Attributes:
        what: the kind of state, such as "lock".
        state: "expired" if it was gone when its time to live may have been over. "unclear" if it is held, but perhaps
            by an earlier attempt to read it back.
        ttl_s: its time to live; 0 if it never expires.
        proves_loss: False if it is missing, but might have vanished without any fault.
        may_have_expired: it is missing, and the server is known to shorten times to live.
    """

    what: str
    state: Seen
    ttl_s: float = 0.0
    proves_loss: bool = True
    may_have_expired: bool = False


class _ReadBack(NamedTuple):
    """The event that stored a canary, a later event that read it, and the result."""

    stored: Op
    read: Op
    reading: CanaryReading


class StateSeen(NamedTuple):
    """What a look at a canary or a kept hold has shown."""

    stored_ns: int
    read_ns: int
    seen: Seen


class Durability:
    """State that the system has acknowledged is still there after its servers have restarted.

    Detects: "lost state": a canary is gone. Clients overwrite values and let locks expire, which can hide such a loss
    from the checkers of the workload.

    Cannot detect: the loss of other state, such as the last write before a crash; the loss of a lock whose time to live
    was over before the cluster served again.

    Cost: one pass over the events that are not clients', and one over the canaries for each fault.

    Why it is sound: no client uses the key of a canary. A value counts as missing only after all nodes were asked for
    seconds, so a stale read is not a loss. A server may shorten a time to live without saying so, or free a lock when
    its connection closes. So a missing lock counts only if its event says that it proves a loss.

    Args:
        has_canary: whether the run was to store canaries.
        why_not: if its workload needs one and cannot have one, the reason.
    """

    name = "durability"

    def __init__(self, *, has_canary: bool = False, why_not: str = "") -> None:
        self._has_canary = has_canary
        self._why_not = why_not

    def check(self, history: History) -> Verdict:
        """Find a canary for each fault that restarted servers.

        Raises:
            HistoryError: an event is not about a canary.
        """
        events = [(op, history.value(op, CanaryReading)) for op in history.non_client_events if op.f == CANARY]
        stored = {str(op.key): op for op, reading in events if reading.state == "stored"}
        read_backs = [
            _ReadBack(stored[str(op.key)], op, reading)
            for op, reading in events
            if reading.state != "stored" and str(op.key) in stored
        ]
        # A backup may be older than a canary.
        eras = eras_in(history.non_client_events)
        read_backs = [back for back in read_backs if any(era.has((back.stored, back.read)) for era in eras)]

        lost = [
            _lost(store, read, reading, history)
            for store, read, reading in read_backs
            if reading.state == "missing" and reading.proves_loss
        ]
        lost = forbidden(history, lost)

        restarts = [fault for fault in history.faults if fault.has(Effect.RESTARTS)]
        if restarts and self._why_not:
            return verdict_of(self.name, lost, checks=[checks.gap(self.name, self._why_not)])
        if restarts and not self._has_canary:
            return verdict_of(self.name, lost, checks=[checks.not_applicable(self.name, "the run has no canary")])

        outcomes = [
            StateSeen(store.time, read.time, "expired" if reading.may_have_expired else reading.state)
            for store, read, reading in read_backs
        ]
        canary_noun = events[0][1].what if events else "key"
        return verdict_on_restarts(history, lost, outcomes, canary_noun)


def verdict_on_restarts(history: History, lost: Sequence[Finding], outcomes: Sequence[StateSeen], noun: str) -> Verdict:
    """Return the verdict on durability, which needs state that has survived each restart."""
    name = Durability.name
    restarts = [fault for fault in history.faults if fault.has(Effect.RESTARTS)]
    if not restarts:
        return verdict_of(name, lost, checks=[checks.not_applicable(name, "no fault restarted a server")])

    was_any_found = any(outcome.seen == "found" for outcome in outcomes)
    survived = 0
    results = {}  # by reason, so that none is repeated
    for fault in restarts:
        states = _states_after(history, fault, outcomes)
        why = f"nothing that was stored before fault {fault.fault} ({fault.kind}) could be read back after it"
        if "expired" in states:
            why = f"the server let the {noun} expire before it could be read back after a restart"
        # A hold that the server let expire, or that the run's own probe may have taken, is only a gap. Any other
        # restart without surviving state leaves the verdict unknown.
        if "found" in states:
            survived += 1
        elif _may_lose_state(history, fault, outcomes):
            continue  # the verdict will name the entry of `without`
        elif "expired" in states or (states == {"unclear"} and was_any_found):
            results[why] = checks.gap(name, why)
        else:
            results[why] = checks.not_checked(name, why)
    situations = {"restarts": survived} if survived else None
    return verdict_of(name, lost, checks=[*results.values()], situations=situations)


def _may_lose_state(history: History, fault: FaultWindow, outcomes: Sequence[StateSeen]) -> bool:
    """Return whether the contract allows that no state is found after a restart."""
    spans = [(stored_ns, read_ns) for stored_ns, read_ns, _ in outcomes if stored_ns <= fault.inject_ns <= read_ns]
    made_ns, seen_ns = max(spans, default=(fault.inject_ns, fault.inject_ns))
    freedoms = freedoms_of(history)
    promise = durability_at(freedoms.timeline.between(made_ns, seen_ns))
    return freedoms.allows(promise.name, premise_for("lost state", made_ns, seen_ns))


def _states_after(history: History, fault: FaultWindow, outcomes: Sequence[StateSeen]) -> set[Seen]:
    """Return the results of reading back, after a fault, the state that was stored before that fault."""
    end_ns = fault.end_ns or history.events[-1].time
    return {seen for stored_ns, read_ns, seen in outcomes if stored_ns <= fault.inject_ns and end_ns <= read_ns}


def _lost(stored: Op, missing: Op, reading: CanaryReading, history: History) -> Finding:
    """Return the anomaly of a canary that was acknowledged and later missing."""
    before, after = seconds(stored.time, missing.time)
    lifetime = f" for {reading.ttl_s:g} s" if reading.ttl_s else ""
    summary = (
        f"the {reading.what} {show(stored.key)} was acknowledged at {before}{lifetime}, and no client touched it, "
        f"but at {after} it was gone"
    )
    promise = durability_at(freedoms_of(history).timeline.between(stored.time, missing.time))
    why = "But nobody had removed it."
    return Finding("lost state", summary, (stored, missing), stored.key, wrong=missing, why=why, promise=promise)


def durability_at(faults: Sequence[TimedFault]) -> Promise:
    """Return the promise that a loss at one of these faults certainly breaks."""
    return cluster.POWER if any(POWER in fault.occasions for fault in faults) else cluster.CRASH
