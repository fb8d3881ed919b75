"""The checker that holds the life cycles of locks, leaderships and leases against their specification.

A *life cycle* is a short script on a key of its own. A *hold* is one grant, and the row of the granting operation
identifies it. A *step* is a request with its answer, in the specification's terms.

A hold's `seen` and `gone` are the calls whose answers say that it existed, and that it had ended. A *crowd* is a script
in which hundreds of holds expire together. A *quiet period* has no fault, stall or new leader, any of which may restart
the service's timers.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Final

from msgspec import UNSET

from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.leases.lifetimes import LeaseHold, QuietPeriods
from kingslayer.checkers.life_cycles import by_key, is_of_cycle
from kingslayer.checkers.locks.specification import CHECK, RELEASE, RENEW, TAKE, HoldSpecification, State
from kingslayer.checkers.races import is_of_crowd
from kingslayer.checkers.specifications import (
    NO,
    REFUSALS_MAX,
    UNKNOWN,
    YES,
    Step,
    answer_to,
    before,
    explained,
    first_fault_ns,
    first_unexplained,
    story_of,
)
from kingslayer.checkers.words import show
from kingslayer.history.checks import Check, not_checked
from kingslayer.history.history import History, Operation
from kingslayer.history.verdict import Verdict
from kingslayer.promises.holds import LOCK_EXPIRY

_REQUESTS: Final = {
    **dict.fromkeys(("acquire", "try_acquire", "campaign"), TAKE),
    **dict.fromkeys(("extend", "renew", "keep_alive"), RENEW),
    **dict.fromkeys(("is_held", "read"), CHECK),
    **dict.fromkeys(("release", "resign", "revoke"), RELEASE),
}


@dataclass(frozen=True)
class HoldAnswers:
    """Every answer in a life cycle is one that the specification of a hold allows.

    Detects: any answer that no order of a key's requests explains. Above all "not freed": a released key is refused
    again and again; and "late expiry": so is an abandoned one.

    Cannot detect: anything after the first fault, or in a crowd. A refusal after a request of unknown outcome, which
    may have taken the key. Requests that only time out; if they do so for too long, the verdict is unknown.

    Cost: linear in the requests, and exponential in those that are open on one key at once. A life cycle has one.

    Why it is sound: every order is tried that the times allow. Only the service's own answers count, and no error. An
    early end is judged by the earliest times, and a late one by the latest, from the last stall or new leader on.

    Args:
        holds: reads the holds of a history.
        rules: the rules for long histories. They explain an anomaly better, so a key that they accuse is left to them.
    """

    specification: HoldSpecification
    holds: Callable[[History], Iterable[LeaseHold]]
    rules: Sequence[Callable[[History], Iterable[Finding]]] = ()
    name = "specification"

    def check(self, history: History) -> Verdict:
        """Report the first unexplained answer of each kind."""
        quiet = QuietPeriods(history)
        requests_by_key: dict[str, list[Operation]] = defaultdict(list)
        for operation in history.operations(("acquire", "try_acquire", "campaign", "leader")):
            if is_of_cycle(operation.invocation.key):
                requests_by_key[operation.invocation.key].append(operation)
        accused = [finding.key for rule in self.rules for finding in rule(history)]

        findings = []
        doubts: list[Check] = []
        answers = 0
        for holds in by_key(hold for hold in self.holds(history) if is_of_cycle(hold.key) and hold.key not in accused):
            if is_of_crowd(holds[0].key):  # a service may take its time with hundreds of expiries
                continue
            steps = [*_steps_of_holders(holds), *_steps_of_others(requests_by_key[holds[0].key], holds)]
            # The specification does not describe faults, so the steps end at the first one.
            steps = [*before(steps, first_fault_ns(history), quiet)]
            answers += sum(step.answer != UNKNOWN for step in steps)
            fresh = State(changed_ns=holds[0].since_ns)
            if wrong := first_unexplained(self.specification.step, fresh, steps):
                findings.append(_finding(holds[0], steps, wrong))
            elif not history.faults:
                doubts += self._waits_in_vain(holds, requests_by_key[holds[0].key], quiet)

        if findings or doubts:
            return verdict_of(self.name, findings, one_for_each=["kind"], checks=doubts[:1])
        return explained(self.name, answers)

    def _waits_in_vain(
        self, holds: Sequence[LeaseHold], requests: Sequence[Operation], quiet: QuietPeriods
    ) -> Iterator[Check]:
        """Yield a doubt if a key was overdue, and requests for it still timed out or failed.

        The specification judges only refusals, so it would pass a blocking request that never gets its key. A doubt
        makes the verdict unknown. The wait counts from the last renewal of the newest hold, or from the last
        disturbance.
        """
        overdue = 0
        for request in requests:
            if request.answer or request.invocation.f == "leader":
                continue
            end = request.events[-1]
            hold = max(
                (hold for hold in holds if hold.grant.begin_ns <= end.time),
                key=attrgetter("since_ns"),
                default=holds[0],
            )
            waited_ns = end.time - max(hold.renewals[-1].end_ns, quiet.since_ns(end.time))
            if waited_ns > self.specification.granted_after_ns(hold.ttl_ns):
                overdue += 1
            # A quick failure may have lost a race. A request of unknown outcome may have waited for its whole timeout.
            tolerated = 0 if request.outcome == "info" else REFUSALS_MAX
            if overdue > tolerated:
                why = (
                    f"nobody got {hold.noun} {show(hold.key)} for {waited_ns / 1e9:.0f} s after its last renewal for "
                    f"{hold.ttl}. That is no proof: the requests were not refused, but ended with: {end.error}"
                )
                yield not_checked(self.name, why)
                return


def _steps_of_holders(holds: Sequence[LeaseHold]) -> Iterator[Step]:
    """Yield a step for each grant, and for each call about a grant that may have reached the service."""
    for hold in holds:
        yield Step(hold.grant, TAKE, YES, hold.grant.row, hold.ttl_ns, hold.exists_until_ns(hold.grant))
        for call in hold.calls:
            request = _REQUESTS.get(call.invocation.f)
            if request == CHECK and call not in hold.seen and call not in hold.gone:
                continue  # such as the read of a key that was not attached yet
            answer = answer_to(call, hold)
            if request and answer:
                yield Step(call, request, answer, hold.grant.row, hold.ttl_ns, hold.exists_until_ns(call))


def _steps_of_others(operations: Sequence[Operation], holds: Sequence[LeaseHold]) -> Iterator[Step]:
    """Yield the requests that got no grant, and what observers were told."""
    for operation in operations:
        if operation.invocation.f == "leader":
            yield from _observed(operation, holds)
        elif operation.outcome == "info":
            yield Step(operation, TAKE, UNKNOWN)
        elif operation.outcome == "fail" and operation.events[-1].observed is not UNSET:  # the service itself said no
            yield Step(operation, TAKE, NO)


def _observed(operation: Operation, holds: Sequence[LeaseHold]) -> Iterator[Step]:
    """Yield the answer of `leader` as a check of the leadership that it names, or else of the latest one.

    Only leaderships that were granted before the question count. Without one, there is nothing to check.
    """
    earlier = [hold for hold in holds if hold.grant.ret < operation.invoke]
    if operation.answer is None or not earlier:
        return
    leader = (operation.answer.value or {}).get("id")
    if named := [hold for hold in earlier if hold.candidate == leader]:
        yield Step(operation, CHECK, YES, named[0].grant.row)
    else:
        yield Step(operation, CHECK, NO, earlier[-1].grant.row)


def _finding(first: LeaseHold, steps: Sequence[Step], wrong: Step) -> Finding:
    """Return the anomaly for an answer that no order explains. The request and its answer decide the kind."""
    story, evidence = story_of(steps, wrong)
    summary = f"on {first.noun} {show(first.key)}, {story}"
    promise = None
    if wrong.request != TAKE:
        kind = "revived" if wrong.answer == YES else "lost early"
    elif wrong.answer == YES:
        kind = "two leaders at once" if first.candidate else "double grant"
    else:
        summary += ". It had to be free by then; if the service delays the next grant, say how long as lock_delay_s"
        kind = "not freed" if _is_released(steps, wrong) else "late expiry"
        # For locks, this kind usually means that an expired lock was extended, so the broken promise is named here.
        # Only a leadership has a `candidate`.
        if kind == "late expiry" and not first.candidate:
            promise = LOCK_EXPIRY
    return Finding(kind, summary, events_of(*evidence), first.key, wrong=wrong.operation, promise=promise)


def _is_released(steps: Sequence[Step], refusal: Step) -> bool:
    """Return whether the last grant before a refusal had been released."""
    accepted = [step for step in steps if step.answer == YES and step.operation.row < refusal.operation.row]
    last_grant = max((step.grant for step in accepted), default=None)
    return any(step.request == RELEASE and step.grant == last_grant for step in accepted)
