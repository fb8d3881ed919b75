"""OneHolder for services with many locks, elections or tasks. The key of an operation says which one it is about.

Only a grant and its end are required: `acquire` and `release`, `campaign` and `resign`, or `claim` and `complete` or
`fail`. `renew` and `submit` are optional. So are the fields `ttl_s` and `token` in the answer to a grant or a renewal.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import Any, Final

import msgspec

from kingslayer.checkers.findings import Finding, events_of, first_of_each, verdict_of
from kingslayer.checkers.leases import holds as leases
from kingslayer.checkers.leases.lifetimes import CLOCKS_AGREE, Lifetime
from kingslayer.checkers.locks.checker import ENGINE, wrong_tokens
from kingslayer.checkers.locks.holders import GRANTS, Hold, conflicts, why_held
from kingslayer.checkers.words import moments
from kingslayer.history.causes import Cause
from kingslayer.history.history import NEVER_COMPLETES, History, Operation
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict

_GRANTS: Final = {**GRANTS, "campaign": GRANTS["lead"]}
_ENDS: Final = ("release", "resign", "complete", "fail")
_NO_TTL: Final = "If holds expire, give their time to live, as in --ttl 30s; if they do not, add --ttl never"
_LATE_END: Final = (
    "The hold may have been ended by a client that was refused and gave it back anyway, or by a late call of unknown "
    "outcome. If such a call changed nothing, remove it from the file"
)
_NOTES: Final = {
    "again": "grants to a client that was the holder already, which count as renewals",
    "foreign end": "calls that gave back what their client did not hold, and so may have ended another client's hold",
    "foreign renewal": "renewals by clients that never asked for a grant, which were ignored",
    "resubmitted": "tasks that were submitted more than once, and so were not checked",
}


class _Details(msgspec.Struct):
    ttl_s: float | None = None
    token: int | None = None


@dataclass(slots=True)
class _Hold(Hold):
    """A hold with its last renewal, and its time to live; None if that is unknown.

    From `doubted_ns` on, an end that was not sent for this hold may arrive: of unknown outcome, or after a refusal.
    """

    ttl_s: float | None = None
    renewal: Operation | None = None
    doubted_ns: int = NEVER_COMPLETES

    def undoubted(self) -> _Hold:
        """Return the part of the hold that no late end can have cut off."""
        if self.doubted_ns == NEVER_COMPLETES:
            return self
        since_ns = max(self.doubted_ns, (self.renewal or self.grant).begin_ns)
        return replace(self, disturbed_ns=min(self.disturbed_ns, since_ns))

    def confirmed(self, *, with_completion: bool = False) -> _Hold:
        """Return the part of the hold that is certain even if it may expire at an unknown time.

        Its end confirms nothing, because applications also log one after the hold has expired.
        """
        if self.ttl_s is not None:
            return self
        ending = self.ending if with_completion else None
        return replace(self, alive_ns=(self.renewal or self.grant).begin_ns, ending=ending)


@dataclass(frozen=True, slots=True)
class OneHolderPerKey:
    """One client at a time has each lock, leadership or task.

    Detects: what OneHolder detects; "broken fencing" if grants have tokens; "job ran twice" with `at_most_once`.

    Cannot detect: a hold that outlives its time to live; a lost task; grants of unknown outcome; a second holder after
    the first release of a reentrant lock.

    Cost: O(n log n), sorting.

    Why it is sound: holds conflict as in OneHolder. A hold may end when its client, or a client without a hold, asks
    for its end; or one time to live after its grant or its last renewal was *sent*. A renewal after that time begins a
    new hold. If the time to live is unknown, a hold counts only until its last acknowledged renewal, and any
    later grant to another client makes the verdict unknown. So does a conflict that needs a late end: one of unknown
    outcome may arrive during any later hold of its client, or of anybody if its client had none. The end of a
    client that was refused is as doubtful, until the holder renews. A completed task is never handed out again.

    Args:
        grant: acquire, campaign or claim.
        ttl_s: the TTL of grants that state none. Infinity means that they never expire; None means unknown.
        at_most_once: a task is never handed out again.
    """

    grant: str
    ttl_s: float | None = None
    at_most_once: bool = False
    name = "one holder"

    def check(self, history: History) -> Verdict:
        """Report the first anomaly of each key and kind. The verdict is unknown without a certain hold."""
        by_key: dict[Any, list[Operation]] = {}
        for operation in history.operations((self.grant, "renew", "submit", *_ENDS)):
            by_key.setdefault(freeze(operation.invocation.key), []).append(operation)
        reader = _Reader(history, self.grant, self.ttl_s)
        found: list[Finding] = []
        doubts: list[str] = []
        certain = 0
        for operations in by_key.values():
            grants = [each for each in operations if each.answer and each.invocation.f == self.grant]
            if _is_resubmitted(operations, grants):
                reader.notes["resubmitted"] += 1
                continue
            holds = reader.holds(operations)
            certain += sum(self.at_most_once or hold.grant.end_ns < hold.until_ns for hold in holds)
            found += wrong_tokens([*_with_tokens(history, grants)])
            if self.at_most_once and len(grants) > 1:
                found.append(_ran_twice(history, *grants[:2]))
            elif pair := _certain_conflict(holds):
                found.append(self._finding(history, *pair))
            elif not doubts and (pair := next(conflicts(holds), None)):
                is_late = not any(conflicts([hold.undoubted() for hold in holds]))
                doubts.append(f"{self._finding(history, *pair).summary}. {_LATE_END if is_late else _NO_TTL}")
        notes = [f"{_NOTES[name]}: {count:,}" for name, count in reader.notes.items() if count]
        if doubts and not found:
            return Verdict(status="unknown", reasons=(doubts[0], *notes))
        if reader.notes["foreign renewal"] and not found:
            hint = "record the holder as the process of each renewal, or skip all renewals with --rename renew="
            return Verdict(status="unknown", reasons=(*notes, hint))
        if not (found or certain):
            reason = f"no {self.grant} succeeded with a hold that is longer than the uncertainty of its times"
            return Verdict(status="unknown", reasons=(reason, *notes), cause=Cause.TOO_FEW_OPERATIONS)
        if found and reader.lacks_ttl and not self.at_most_once:
            notes.insert(0, "no time to live is known. If holds expire, give it, as in --ttl 30s")
        proved = f"No client got what another one still had (holds checked: {certain:,})."
        proved += " No task was claimed twice." * self.at_most_once
        notes += ["whether a task was lost was not checked"] * (self.grant == "claim" and not found)
        found = first_of_each(found, "key", "kind")
        return verdict_of(self.name, found, engine=ENGINE, proved=proved, reasons=notes, situations={"holds": certain})

    def _finding(self, history: History, first: Hold, second: Hold) -> Finding:
        assert isinstance(first, _Hold)
        (kind, what), key = _GRANTS[self.grant], first.grant.invocation.key
        kind, why = why_held(kind, first.grant.who, first, second)
        one, other = moments(history, first.grant.events[-1], second.grant.events[-1])
        summary = f"{first.grant.who} got {what.format(key)}{one}, and {second.grant.who} got it{other}: {why}"
        evidence = filter(None, (first.grant, first.renewal, first.ending, second.grant, second.completion))
        return Finding(kind, summary, events_of(*evidence), key, wrong=second.grant, why=f"But {why}.")


class _Reader:
    """Turns operations into holds, and counts the operations that weaken the check."""

    def __init__(self, history: History, grant: str, ttl_s: float | None) -> None:
        self._history, self._grant, self._ttl_s = history, grant, ttl_s
        self._askers = {each.who for each in history.operations([grant])}
        self.notes = Counter[str]()
        self.lacks_ttl = False

    def holds(self, operations: Sequence[Operation]) -> list[_Hold]:
        """Return the holds of one key, given its operations in the order of their invocations."""
        holds: list[_Hold] = []
        held: dict[str, _Hold] = {}
        may_hold: set[str] = set()
        foreign: list[Operation] = []
        refused: set[str] = set()
        after_refusal: list[Operation] = []
        unanswered_ns: dict[str, int] = {}
        for operation in operations:
            f, who = operation.invocation.f, operation.who
            if f in _ENDS:
                if hold := held.pop(who, None):
                    hold.ending = operation
                if who not in may_hold and operation.outcome != "fail":
                    (after_refusal if who in refused and operation.answer else foreign).append(operation)
                if operation.answer:
                    may_hold.discard(who)
                elif operation.outcome != "fail":
                    unanswered_ns.setdefault(who, operation.begin_ns)
            elif f == "submit" or operation.outcome == "fail":
                if f == self._grant:
                    refused.add(who)
            elif holds and who not in self._askers and who not in held:  # such as a watchdog thread
                self.notes["foreign renewal"] += 1
            else:
                may_hold.add(who)
                refused.discard(who)
                if hold := self._granted(operation, held.get(who)):
                    held[who], hold.doubted_ns = hold, unanswered_ns.get(who, NEVER_COMPLETES)
                    holds.append(hold)
        self.notes["foreign end"] += len(foreign) + len(after_refusal)
        _doubt(holds, after_refusal)
        doubted_ns = next((each.begin_ns for each in foreign if not each.answer), NEVER_COMPLETES)
        at, foreign = 0, [each for each in foreign if each.answer]
        for hold in holds:
            hold.doubted_ns = min(hold.doubted_ns, doubted_ns)
            while at < len(foreign) and foreign[at].end_ns < hold.grant.begin_ns:
                at += 1
            hold.disturbed_ns = foreign[at].begin_ns if at < len(foreign) else NEVER_COMPLETES
        return holds

    def _granted(self, operation: Operation, hold: _Hold | None) -> _Hold | None:
        """Renew the client's present hold, or return a new one."""
        is_renewal = operation.invocation.f == "renew"
        ttl_s = _details(self._history, operation).ttl_s
        if ttl_s is None:
            ttl_s = hold.ttl_s if hold else self._ttl_s
        length_ns = math.inf if ttl_s is None else ttl_s * (1 - CLOCKS_AGREE) * 1e9
        expiry_ns = operation.begin_ns + int(length_ns) if length_ns < 2**62 else NEVER_COMPLETES
        if not operation.answer:
            if hold:  # it may have shortened the lease
                hold.expiry_ns = min(hold.expiry_ns, expiry_ns)
            return None
        self.lacks_ttl |= ttl_s is None
        if hold and is_renewal and operation.begin_ns < hold.expiry_ns:
            hold.expiry_ns, hold.renewal, hold.ttl_s = expiry_ns, operation, ttl_s
            return None
        if hold:
            self.notes["again"] += operation.begin_ns < hold.expiry_ns
            hold.expiry_ns = min(hold.expiry_ns, operation.begin_ns)
        return _Hold(operation, expiry_ns, ttl_s=ttl_s)


def _doubt(holds: Sequence[_Hold], ends: Sequence[Operation]) -> None:
    """Doubt each hold from the first of these ends that may have come after its grant and its last renewal."""
    latest_ns = [*accumulate((each.end_ns for each in ends), max)]
    for hold in holds:
        if (at := bisect_left(latest_ns, (hold.renewal or hold.grant).begin_ns)) < len(ends):
            hold.doubted_ns = min(hold.doubted_ns, ends[at].begin_ns)


def _certain_conflict(holds: Sequence[_Hold]) -> tuple[Hold, Hold] | None:
    """Return two holds whose conflict neither an unknown time to live nor a doubtful end explains."""
    pair = next(conflicts([hold.confirmed().undoubted() for hold in holds]), None)
    if pair or not any(hold.completion for hold in holds):
        return pair
    pairs = conflicts([hold.confirmed(with_completion=True).undoubted() for hold in holds])
    return next(((first, second) for first, second in pairs if first.completion_before(second)), None)


def _details(history: History, operation: Operation) -> _Details:
    event = operation.events[-1]
    return history.value(event, _Details) if isinstance(event.value, dict) else _Details()


def _with_tokens(history: History, grants: Sequence[Operation]) -> Iterator[leases.Hold]:
    """Yield the grants with a token, in the order of their answers. A client may get its last token again."""
    last: dict[str, int] = {}
    for grant in sorted(grants, key=lambda each: each.end_ns):
        key, token = grant.invocation.key, _details(history, grant).token
        if token is not None and token != last.get(grant.who):
            last[grant.who] = token
            yield leases.Hold(key, int(grant.invocation.process), "", token, Lifetime(key, "", 0, grant))


def _is_resubmitted(operations: Sequence[Operation], claims: Sequence[Operation]) -> bool:
    """Return whether several tasks may have had this name. The first submission may be older than the history."""
    submits = [each for each in operations if each.invocation.f == "submit" and each.outcome != "fail"]
    return len(submits) > 1 or any(claim.end_ns < submit.begin_ns for submit in submits for claim in claims)


def _ran_twice(history: History, first: Operation, second: Operation) -> Finding:
    task, (one, other) = first.invocation.key, moments(history, first.events[-1], second.events[-1])
    summary = f"{first.who} got the task {task}{one}, and {second.who} got it again{other}"
    why = "But a task is handed out at most once."
    return Finding("job ran twice", summary, events_of(first, second), task, wrong=second, why=why)
