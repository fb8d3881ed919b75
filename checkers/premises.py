"""The premises of proofs, and the question that a rule asks before it accuses: was the service free to do that?"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Any, NamedTuple

from msgspec.structs import replace

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.locks.hold import Hold
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.history import History
from kingslayer.history.kinds import about
from kingslayer.history.onset import onset
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Anomaly, Premise
from kingslayer.promises.row import row_broken_by


class _LateChange(NamedTuple):
    """A call that may have changed a key after the next grant, and when the grant was asked for that it names."""

    begin_ns: int
    end_ns: int
    granted_ns: int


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
    late_changes = _late_changes(holds)
    remaining = []
    for finding in findings:
        premise = _with_former_holders(premise_of(finding), late_changes[freeze(finding.key)])
        promise = finding.promise or row_broken_by(freedoms.contract.rows, finding.kind)
        if not freedoms.allows(promise.name, premise):
            remaining.append(finding._replace(premise=premise))
    return remaining


def _late_changes(holds: Iterable[Hold]) -> defaultdict[Any, list[_LateChange]]:
    """Return, by key, the former holders' calls that the service may have accepted, the newest grant first."""
    holds_by_key = defaultdict(list)
    for hold in sorted(holds, key=attrgetter("since_ns"), reverse=True):
        holds_by_key[freeze(hold.key)].append(hold)

    changes = defaultdict(list)
    for key, of_key in holds_by_key.items():
        for successor, hold in pairwise(of_key):
            unknown = [call for call in hold.calls if call.outcome == "info"]
            for call in (*hold.released, *hold.renewed, *unknown):
                end_ns = call.events[-1].time
                if end_ns > successor.since_ns:
                    changes[key].append(_LateChange(call.begin_ns, end_ns, hold.grant.begin_ns))
    return changes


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
