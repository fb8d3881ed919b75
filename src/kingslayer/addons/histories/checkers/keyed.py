"""OneHolder for services with many locks, elections or tasks. The key of an operation says which one it is about.

Only a grant and its end are required: `acquire` and `release`, `campaign` and `resign`, or `claim` and `complete` or
`fail`. `renew` and `submit` are optional. So are the fields `ttl_s` and `token` in the answer to a grant or a renewal.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import pairwise
from typing import Final

import msgspec

from kingslayer.addons.histories.checkers.cover import Cover
from kingslayer.addons.histories.checkers.logged_holds import ENDS, ROLES, Client, HoldReader, LoggedHold, details_of
from kingslayer.addons.libraries.checkers.holders import GRANTS, why_held
from kingslayer.checkers.findings import Finding, events_of, first_of_each, verdict_of
from kingslayer.checkers.leases.lifetimes import LeaseHold
from kingslayer.checkers.locks.checker import ENGINE, wrong_tokens
from kingslayer.checkers.locks.hold import Hold, conflicts
from kingslayer.checkers.words import moments
from kingslayer.history.causes import Cause
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.kinds import about
from kingslayer.history.verdict import Verdict

_GRANTS: Final = {**GRANTS, "campaign": GRANTS["lead"]}
_HELPER: Final = re.compile(
    r"thread|pool|timer|watchdog|renew|heartbeat|keep.?alive|exec|(?<!-)sched\w*-[0-9]+$", re.IGNORECASE
)  # names of threads
_NO_TTL: Final = "If holds expire, give their time to live, as in --ttl 30s; if they do not, add --ttl never"
_LATE_END: Final = (
    "The hold may have been ended by a client that gave it back without having it, or by a late call of unknown "
    "outcome. If such a call changed nothing, remove it from the file"
)
_NAMES: Final = "add --rename process= to make each file or container one client, or put the host into `process`"
_HELPED: Final = (
    "If one renews for the other, record the holder as the process, or skip all renewals with --rename renew="
)
_REGRANTS: Final = "grants to a client that was the holder already, which count as renewals"
_FOREIGN_ENDS: Final = (
    "calls that gave back what their client did not hold, and so may have ended another client's hold"
)
_RESUBMITTED: Final = "tasks that were submitted more than once, and so were not checked"
_UNSHARED: Final = (
    "each key has only one client, so no second holder could have been seen. Check that the key has no part that "
    "differs between clients, such as a host or a token"
)
_REDELIVERY: Final = "if a task may run again, add --at-least-once"


@dataclass(slots=True)
class _Seen:
    """What the keys so far have shown.

    Attributes:
        doubts: what may be an anomaly, each with the option that settles it.
        allowed: what would be an anomaly without `at_least_once`.
        resubmitted: how many keys were not checked, because several tasks may have had that name.
    """

    found: list[Finding] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)
    allowed: list[Finding] = field(default_factory=list)
    cover: Cover = field(default_factory=Cover)
    resubmitted: int = 0


@dataclass(frozen=True, slots=True)
class OneHolderPerKey:
    """One client at a time has each lock, leadership or task.

    Detects: what OneHolder detects; "broken fencing" if grants have tokens; "job ran twice" if a task is completed
    twice, or is claimed twice with `at_most_once`.

    Cannot detect: a hold that outlives its time to live, which is only shown; a lost task; grants of unknown outcome; a
    second holder after the first release of a reentrant lock.

    Cost: O(n log n), sorting.

    Why it is sound: holds conflict as in OneHolder. A hold may end when its client, or an outsider, asks
    for its end; or one time to live after its grant or its last renewal was *sent*. A renewal after that time begins a
    new hold. If the time to live is unknown, a hold counts only until its last acknowledged renewal, and any
    later grant to another client makes the verdict unknown. So does a conflict that needs a late end: one of unknown
    outcome may arrive during any later hold of its client, or of anybody if its client had none. The end of a
    rival without a hold is as doubtful, until the holder renews; but a candidate resigns only for itself. So is an
    outsider's end, if the holder later renews or ends the hold itself. A completed
    task is never handed out again.
    A client that renews without a grant may work for the holder, so it is a second holder only if the two take turns
    to renew, and each earlier holder renews for itself. Two completions show two runs only after two claims that did
    not fail, or if neither client had claimed the task. A client that gets what it holds may be two clients, so the
    verdict is unknown.

    Args:
        grant: acquire, campaign or claim.
        ttl_s: the TTL of grants that state none. Infinity means that they never expire; None means unknown.
        at_most_once: a task is never handed out again.
        at_least_once: a task may be handed out and completed again after its completion.
        reentrant: a client may get what it holds already.
    """

    grant: str
    ttl_s: float | None = None
    at_most_once: bool = False
    at_least_once: bool = False
    reentrant: bool = False
    name = "one holder"

    def check(self, history: History) -> Verdict:
        """Report the first anomaly of each key and kind. The verdict is unknown without a certain hold."""
        by_key: dict[int, list[RecordedOperation]] = defaultdict(list)
        keys = history.columns.key.tolist()
        columns = history.columns
        for operation in history.operations((self.grant, "renew", "submit", *ENDS, *ROLES)):
            by_key[keys[operation.row]].append(operation)

        requesting_clients = {*columns.only([self.grant]).process.tolist()}
        reader = HoldReader(history, self.grant, self.ttl_s, requesting_clients, reentrant=self.reentrant)
        seen = _Seen()
        for operations in by_key.values():
            self._check_key(history, operations, reader, seen)
        if reader.regrants and not self.reentrant:
            seen.doubts.append(self._regranted(history, *reader.regrants[0]))

        notes = self._notes(history, reader, seen)
        certain_holds = seen.cover.certain
        if seen.doubts and not seen.found:
            return Verdict(status="unknown", reasons=(seen.doubts[0], *notes))
        if not (seen.found or certain_holds):
            reason = f"no {self.grant} succeeded with a hold that is longer than the uncertainty of its times"
            return Verdict(status="unknown", reasons=(reason, *notes), cause=Cause.TOO_FEW_OPERATIONS)
        if not seen.found and columns.process.min() == columns.process.max():  # the history has only one client
            one_client_verdict = alone(f"process {columns.process[0]}")
            notes = [*one_client_verdict.reasons, *notes]
            if self.grant != "claim":  # one worker can still run a task twice
                return msgspec.structs.replace(one_client_verdict, reasons=(*notes,))
        elif not seen.found and self.grant != "claim" and all(map(_is_of_one_client, by_key.values())):
            notes.append(_UNSHARED)

        proved = (
            f"No client got what another one still had (holds checked: {certain_holds:,}).{seen.cover.share(history)}"
        )
        if self.at_most_once:
            proved += " No task was claimed twice."
        findings = first_of_each(seen.found, "key", "kind")
        return verdict_of(
            self.name, findings, engine=ENGINE, proved=proved, reasons=notes, situations={"holds": certain_holds}
        )

    def _check_key(
        self, history: History, operations: list[RecordedOperation], reader: HoldReader, seen: _Seen
    ) -> None:
        """Check the operations on one key, and add the anomalies, doubts and counts to `seen`."""
        grants = [operation for operation in operations if operation.invocation.f == self.grant and operation.answer]
        if self.grant == "claim" and _is_resubmitted(operations, grants):
            seen.resubmitted += 1
            return

        foreign_renewals_before = reader.foreign_renewals
        certain_before = seen.cover.certain
        holds = reader.holds(operations)
        may_conflict = seen.cover.add(holds)

        if self.grant == "acquire" and any(grant.completion and grant.completion.value for grant in grants):
            seen.found += _broken_fencing(history, grants)
        if self.at_most_once:
            # A second claim is wrong at any time, so every hold counts as checked, however short it is.
            seen.cover.certain = certain_before + len(holds)
            if again := next((grant for grant in grants[1:] if not _are_copies(grants[0], grant)), None):
                seen.found.append(_twice(history, "got", grants[0], again, "a task is handed out at most once"))
                return

        if self.at_least_once and may_conflict:
            # A completed task may be handed out again, so a completion ends a claim like any other end.
            holds = [hold.without_completion() for hold in holds]
        if may_conflict and (pair := _certain_conflict(holds)):
            seen.found.append(self._finding(history, *pair))
            return
        if self.grant == "claim":
            self._check_runs(history, operations, grants, seen)

        if may_conflict and not seen.doubts and (pair := next(conflicts(holds), None)):
            needs_late_end = not any(conflicts([hold.undoubted() for hold in holds]))
            seen.doubts.append(f"{self._finding(history, *pair).summary}. {_LATE_END if needs_late_end else _NO_TTL}")
        if reader.foreign_renewals > foreign_renewals_before:
            self._check_renewers(history, operations, seen)

    def _check_runs(
        self, history: History, operations: list[RecordedOperation], claims: list[RecordedOperation], seen: _Seen
    ) -> None:
        """Look for a task that was completed twice, or claimed again after its completion."""
        completions = [
            operation for operation in operations if operation.invocation.f == "complete" and operation.answer
        ]
        if len(completions) < 2:
            if self.at_least_once and completions and claims and completions[0].end_ns < claims[-1].begin_ns:
                seen.allowed.append(_twice(history, "got", claims[0], claims[-1], ""))
            return

        first = completions[0]
        second = next((op for op in completions if op.who != first.who), completions[-1])
        finding = _twice(history, "completed", first, second, "a task is completed only once")

        # Two completions may be records of one run. They prove two runs only if two clients without a claim logged
        # them, or after two claims that did not fail.
        are_two_non_claimers = first.who != second.who and {first.who, second.who}.isdisjoint(
            claim.who for claim in claims
        )
        completer_claims = [claim for claim in claims if claim.who == first.who == second.who] or claims
        failures = sum(operation.invocation.f == "fail" and operation.outcome != "fail" for operation in operations)
        has_two_claims = (
            len(claims) - failures > 1
            and len(completer_claims) > 1
            and not _are_copies(completer_claims[0], completer_claims[-1])
        )

        if self.at_least_once:
            seen.allowed.append(finding)
        elif (has_two_claims or are_two_non_claimers) and not _are_copies(first, second):
            seen.found.append(finding)
        else:
            seen.doubts.append(f"{finding.summary}. If both records are of one run, leave one out; {_REDELIVERY}")

    def _check_renewers(self, history: History, operations: list[RecordedOperation], seen: _Seen) -> None:
        """Check a key again, with the clients that only renew as holders. Their grants may be older than the log."""
        everybody: set[Client] = {operation.invocation.process for operation in operations}
        holds = HoldReader(history, self.grant, self.ttl_s, everybody, reentrant=self.reentrant).holds(operations)
        if not (pair := next(conflicts(holds), None)):
            return

        renewers = {operation.who for operation in operations if operation.invocation.f == "renew"}
        helped_ns = min(  # from then on, others may renew for a holder that never does so itself
            (hold.grant.begin_ns for hold in holds if hold.grant.who not in renewers), default=NEVER_COMPLETES
        )
        # Keep only the holds that renewals prove, without those of clients that may renew for somebody else.
        renewed = [
            replace(hold.undoubted(), alive_ns=(hold.renewal or hold.grant).begin_ns)
            for hold in holds
            if hold.ttl_s is not None and (hold.renewal or hold.grant.invocation.f == "renew")
            if hold.grant.invocation.f == self.grant
            or not (helped_ns <= hold.grant.begin_ns or _HELPER.search(history.with_names(hold.grant.who)))
        ]
        if proved := next(conflicts(renewed), None):
            seen.found.append(self._finding(history, *proved))
        else:
            hint = _NO_TTL if any(hold.ttl_s is None for hold in pair) else "Include the grants and the ends"
            seen.doubts.append(f"{self._finding(history, *pair).summary}. {hint}. {_HELPED}")

    def _regranted(self, history: History, hold: LoggedHold, again: RecordedOperation) -> str:
        """Return the doubt about a client that was granted what it already held."""
        noun_template = _GRANTS[self.grant][1]
        what = noun_template.format(again.invocation.key)
        first_at, again_at = moments(history, hold.grant.events[-1], again.events[-1])
        ttl_hint = f". {_NO_TTL}" if hold.ttl_s is None else ""
        return (
            f"{again.who} got {what}{first_at}, and again{again_at} before it had given it back. If two clients share "
            f"that name, {_NAMES}; if a client may get what it holds, add --reentrant"
        ) + ttl_hint

    def _notes(self, history: History, reader: HoldReader, seen: _Seen) -> list[str]:
        """Return what weakens the check, and what was seen but is no anomaly."""
        notes = []
        if seen.found and reader.lacks_ttl and not self.at_most_once:
            notes.append("no time to live is known. If holds expire, give it, as in --ttl 30s")
        if not self.at_most_once and any(about(finding.kind).is_redelivery for finding in seen.found):
            notes.append(_REDELIVERY)
        if allowed := seen.allowed:
            notes.append(f"tasks that ran again, as --at-least-once allows: {len(allowed):,}; {allowed[0].summary}")
        if (overlaps := seen.cover.overlaps) and not seen.found:
            first, second = overlaps[0]
            got, ended = moments(history, second.grant.events[-1], (first.ending or first.grant).invocation)
            noun_template = _GRANTS[self.grant][1]
            what = noun_template.format(first.grant.invocation.key)
            notes.append(
                f"an overlap is visible, but not proved: {second.grant.who} got {what}{got}, and {first.grant.who} "
                f"gave it back only later{ended}, after its time to live (keys with an overlap: {len(overlaps):,})"
            )
        counts = {
            _REGRANTS: len(reader.regrants) * self.reentrant,  # otherwise they are a doubt, not a note
            _FOREIGN_ENDS: reader.foreign_ends,
            _RESUBMITTED: seen.resubmitted,
        }
        notes += [f"{what}: {count:,}" for what, count in counts.items() if count]
        if not seen.found:
            notes += seen.cover.notes(history)
            if self.grant == "claim":
                notes.append("whether a task was lost was not checked")
        return notes

    def _finding(self, history: History, first: Hold, second: Hold) -> Finding:
        """Return the anomaly of two conflicting holds of one key."""
        assert isinstance(first, LoggedHold)
        kind, what = _GRANTS[self.grant]
        key = first.grant.invocation.key
        kind, why = why_held(kind, first.grant.who, first, second)
        first_at, second_at = moments(history, first.grant.events[-1], second.grant.events[-1])
        first_verb, second_verb = ("held" if hold.grant.invocation.f == "renew" else "got" for hold in (first, second))
        summary = (
            f"{first.grant.who} {first_verb} {what.format(key)}{first_at}, and "
            f"{second.grant.who} {second_verb} it{second_at}: {why}"
        )
        evidence = filter(None, (first.grant, first.renewal, first.ending, second.grant, second.completion))
        return Finding(kind, summary, events_of(*evidence), key, wrong=second.grant, why=f"But {why}.")


def alone(who: str) -> Verdict:
    """Return the verdict of a history with one client."""
    reason = (
        f"all operations are of {who}, so no second holder could have been seen. Give the logs of all clients, with "
        f"--tolerance; if they share a name, {_NAMES}"
    )
    return Verdict(status="unknown", reasons=(reason,), cause=Cause.TOO_FEW_OPERATIONS)


def _certain_conflict(holds: Sequence[LoggedHold]) -> tuple[Hold, Hold] | None:
    """Return two holds whose conflict neither an unknown time to live nor a doubtful end explains."""
    pair = next(conflicts([hold.confirmed().undoubted() for hold in holds]), None)
    if pair or not any(hold.completion for hold in holds):
        return pair
    # A claim that was asked for after a completion is wrong, whatever the time to live is.
    pairs = conflicts([hold.confirmed(with_completion=True).undoubted() for hold in holds])
    return next(((first, second) for first, second in pairs if first.completion_before(second)), None)


def _broken_fencing(history: History, grants: Sequence[RecordedOperation]) -> list[Finding]:
    """Return the grants whose token did not grow. A client may get its last token again."""
    last_token: dict[Client, int] = {}
    new_tokens: list[tuple[int, RecordedOperation]] = []
    for grant in sorted(grants, key=lambda op: op.end_ns):
        who = grant.invocation.process
        token = details_of(history, grant).token
        if token is not None and token != last_token.get(who):
            last_token[who] = token
            new_tokens.append((token, grant))
    if all(token < next_token for (token, _), (next_token, _) in pairwise(new_tokens)):
        return []
    key = grants[0].invocation.key
    return wrong_tokens([LeaseHold(grant, key=key, token=token) for token, grant in new_tokens])


def _is_resubmitted(operations: Sequence[RecordedOperation], claims: Sequence[RecordedOperation]) -> bool:
    """Return whether several tasks may have had this name. The first submission may be older than the history."""
    submits = [
        operation for operation in operations if operation.invocation.f == "submit" and operation.outcome != "fail"
    ]
    return len(submits) > 1 or any(claim.end_ns < submit.begin_ns for submit in submits for claim in claims)


def _is_of_one_client(operations: Sequence[RecordedOperation]) -> bool:
    return all(earlier.invocation.process == other.invocation.process for earlier, other in pairwise(operations))


def _are_copies(first: RecordedOperation, other: RecordedOperation) -> bool:
    """Return whether two operations may be one record that was logged or exported twice."""
    return (first.who, first.begin_ns) == (other.who, other.begin_ns)


def _twice(history: History, verb: str, first: RecordedOperation, second: RecordedOperation, rule: str) -> Finding:
    """Return the anomaly "job ran twice" for two claims or two completions of a task."""
    task = first.invocation.key
    first_at, second_at = moments(history, first.events[-1], second.events[-1])
    summary = f"{first.who} {verb} the task {task}{first_at}, and {second.who} {verb} it again{second_at}"
    return Finding("job ran twice", summary, events_of(first, second), task, wrong=second, why=f"But {rule}.")


of_locks: Final = partial(OneHolderPerKey, "acquire")
of_claims: Final = partial(OneHolderPerKey, "claim")
