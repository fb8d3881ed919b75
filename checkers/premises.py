"""The premises of proofs, and the question that a rule asks before it accuses: was the service free to do that?"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Any, NamedTuple

from msgspec.structs import replace

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.locks.hold import Hold
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.history import History
from kingslayer.history.kinds import Freedom, about
from kingslayer.history.onset import onset
from kingslayer.history.op import Op, freeze
from kingslayer.history.timeline import Timeline
from kingslayer.history.verdict import Anomaly, Premise
from kingslayer.promises.row import row_broken_by


class _LateChange(NamedTuple):
    """A call that may have changed a key after the next grant, and when the grant was asked for that it names."""

    begin_ns: int
    end_ns: int
    granted_ns: int
    names_other_grant: bool  # another grant has got the same receipt


def premise_for(kind: str, made_ns: int, seen_ns: int) -> Premise:
    """Return the premise that no freedom which explains a kind of anomaly was used between two times."""
    return Premise(made_ns, seen_ns, about(kind).freedoms)


def premise_of(finding: Finding) -> Premise:
    """Return the premise that a rule has stated, or else the one that spans its whole proof."""
    made_ns = min((event.time for event in finding.events), default=0)
    return finding.premise or premise_for(finding.kind, made_ns, finding.seen_ns)


def witness_premise(anomaly: Anomaly, history: History) -> Premise:
    """Return the premise that spans a whole witness. It is for checkers that state none, such as a user's."""
    events = history.events
    times_ns = [events[index].time for index in anomaly.witness if 0 <= index < len(events)]
    is_recorded_at_end = anomaly.logged or anomaly.kind == "server crashed"
    if is_recorded_at_end or not times_ns:
        times_ns = [onset(anomaly, history).wrong_ns]
    return premise_for(anomaly.kind, min(times_ns), max(times_ns))


def forbidden(history: History, findings: Iterable[Finding], holds: Iterable[Hold] = ()) -> list[Finding]:
    """Return the findings that the history's contract does not allow, each with its premise."""
    findings = [*findings]
    if not findings:
        return []

    freedoms = freedoms_of(history)
    holds_by_key = defaultdict(list)
    for hold in sorted(holds, key=attrgetter("since_ns")):
        holds_by_key[freeze(hold.key)].append(hold)
    changes_by_key = {key: _late_changes(of_key) for key, of_key in holds_by_key.items()}

    remaining = []
    for finding in findings:
        changes = changes_by_key.get(freeze(finding.key), [])
        harmful = [change for change in changes if change.names_other_grant or not freedoms.contract.checks_owners]
        own_premise = _since_confirmation(finding, holds_by_key[freeze(finding.key)], freedoms.timeline)
        premise = _with_former_holders(own_premise, harmful)
        # After a loss, even a server that checks owners may confuse two grants, by a receipt that no history shows.
        losses = tuple(freedom for freedom in premise.freedoms if freedom == Freedom.LOSES_STATE)
        of_loss = replace(_with_former_holders(own_premise, changes), freedoms=losses)

        promise = finding.promise or row_broken_by(freedoms.contract.rows, finding.kind)
        if not (freedoms.allows(promise.name, premise) or freedoms.allows("", of_loss)):
            remaining.append(finding._replace(premise=premise))
    return remaining


def _since_confirmation(finding: Finding, holds: Sequence[Hold], timeline: Timeline) -> Premise:
    """Return the premise of a finding, without the restarts of all nodes that its hold was seen to survive."""
    premise = premise_of(finding)
    if finding.wrong is None or isinstance(finding.wrong, Op) or not finding.holds:
        return premise

    asked_ns = finding.wrong.events[0].time
    renewals = (renewal for hold in holds if hold.grant.begin_ns == premise.made_ns for renewal in hold.renewed)
    renewed_ns = max((renewal.begin_ns for renewal in renewals if renewal.end_ns < asked_ns), default=premise.made_ns)
    # If other nodes went on, the node that has confirmed the hold need not be the one that lost it.
    if all(fault.stops_all for fault in timeline.between(premise.made_ns, renewed_ns)):
        return replace(premise, made_ns=renewed_ns)
    return premise


def _late_changes(holds: Sequence[Hold]) -> list[_LateChange]:
    """Return the former holders' calls on one key that the service may have accepted, the newest grant first."""
    grants_by_receipt = Counter(map(_receipt, holds))
    changes = []
    for successor, hold in pairwise(reversed(holds)):
        is_reused = _receipt(hold) is not None and grants_by_receipt[_receipt(hold)] > 1
        unknown = [call for call in hold.calls if call.outcome == "info"]
        for call in (*hold.released, *hold.renewed, *unknown):
            end_ns = call.events[-1].time
            if end_ns > successor.since_ns:
                changes.append(_LateChange(call.begin_ns, end_ns, hold.grant.begin_ns, is_reused))
    return changes


def _receipt(hold: Hold) -> Any:
    """Return what the history shows of the id by which requests name a hold; None if it shows nothing."""
    granted = hold.grant.events[-1].value or {}
    return next((freeze(granted[name]) for name in ("term", "epoch", "id", "token") if granted.get(name)), None)


def _with_former_holders(premise: Premise, changes: Sequence[_LateChange]) -> Premise:
    """Return a premise that also covers the grants of the former holders who have changed the key meanwhile.

    A holder does not know that a fault has ended its hold. If the server checks no owners, or has lost its counter of
    grants, that holder's release ends the next hold, long after the fault.
    """
    made_ns = premise.made_ns
    for change in changes:
        if made_ns <= change.end_ns and change.begin_ns <= premise.seen_ns:
            made_ns = min(made_ns, change.granted_ns)
    return replace(premise, made_ns=made_ns)
