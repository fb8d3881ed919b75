"""The specification of a task: which answers and effects a queue allows in each state of an acknowledged task.

A claim is valid for its timeout, and may expire at any moment after that. A task that waits must be handed out in a
limited time, unless it has used up its attempts.

GRACE_NS allows for replication and a busy machine.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from enum import StrEnum
from typing import Final, NamedTuple

from kingslayer.checkers.specifications import GRACE_NS, NO, REFUSALS_MAX, YES, AnsweredRequest, Rule, Rules
from kingslayer.promises.facts import AT_MOST_ONCE, SHORT_TTL, WHOLE_PROTOCOL
from kingslayer.promises.row import Promised
from kingslayer.units import SECOND_NS

DISPATCH_S: Final = 10.0
"""How long a queue may take to hand out a task that is due. Some move tasks in batches, every few seconds."""


class ClaimState(StrEnum):
    """How a request finds the task, from the point of view of the claim that it names."""

    VALID = "valid"
    EXPIRED = "expired"  # and nobody has had the task since
    FAILED = "failed"  # its worker gave it back, and nobody has had the task since
    TAKEN = "taken by another"
    WAITING = "waiting"  # any claim that the request names was replaced
    COMPLETED = "completed"
    DEAD = "dead"


class TaskEffect(StrEnum):
    """What a request does, whatever it answers."""

    NONE = "nothing"
    GRANT = "starts a claim"
    RENEW = "restarts the timeout"
    GIVE_BACK = "puts the task back"
    COMPLETE = "completes the task"
    WITHHOLD = "nothing, but only for a limited time"


VALID, EXPIRED, FAILED, TAKEN, WAITING, COMPLETED, DEAD = ClaimState

EFFECTS: Final = {"complete": TaskEffect.COMPLETE, "fail": TaskEffect.GIVE_BACK, "heartbeat": TaskEffect.RENEW}
"""What each report of the rightful worker does."""


def _rules_of_report(report: str) -> tuple[Rule, ...]:
    """Return the answers and effects that a report may have. A queue that promises `unless` loses that row.

    "single_end" says that a claim ends once. "owner_check" says that a former worker is refused, and "fenced_reports"
    that its report changes nothing. WHOLE_PROTOCOL is a queue with all usual features, which gets no leniency.
    """
    effect = EFFECTS[report]
    return (
        Rule(report, (VALID,), YES, effect),
        Rule(report, (EXPIRED, FAILED, TAKEN, WAITING, COMPLETED, DEAD), NO, TaskEffect.NONE),
        Rule(report, (EXPIRED,), YES, effect),
        Rule(report, (FAILED,), YES, TaskEffect.NONE),
        Rule(report, (FAILED,), YES, effect, unless="single_end"),
        Rule(report, (COMPLETED, DEAD), YES, TaskEffect.NONE, unless=WHOLE_PROTOCOL),
        Rule(report, (EXPIRED, TAKEN, WAITING), YES, TaskEffect.NONE, unless="owner_check"),
        Rule(report, (TAKEN, WAITING), YES, effect, unless="fenced_reports"),
    )


RULES: Final = (
    Rule("claim", (WAITING,), YES, TaskEffect.GRANT),
    Rule("claim", (WAITING,), NO, TaskEffect.WITHHOLD),
    Rule("claim", (TAKEN, COMPLETED, DEAD), NO, TaskEffect.NONE),
    Rule("claim", (COMPLETED,), YES, TaskEffect.GRANT, unless="final_completion"),
    *_rules_of_report("complete"),
    *_rules_of_report("fail"),
    Rule("fail", (EXPIRED,), YES, TaskEffect.NONE),
    *_rules_of_report("heartbeat"),
    Rule("status", (WAITING, EXPIRED, FAILED), "submitted", TaskEffect.NONE),
    Rule("status", (TAKEN, EXPIRED), "claimed", TaskEffect.NONE),
    Rule("status", (COMPLETED,), "completed", TaskEffect.NONE),
    Rule("status", (DEAD, EXPIRED, FAILED), "failed", TaskEffect.NONE),  # some queues say so during the back-off
    Rule("status", (WAITING, FAILED), "claimed", TaskEffect.NONE, unless="exhaustive_claims"),  # it was prefetched
    Rule("status", (DEAD,), "submitted", TaskEffect.NONE, unless="exact_retries"),
    Rule("status", (DEAD,), "claimed", TaskEffect.NONE, unless="exact_retries"),
    Rule("status", (COMPLETED,), "gone", TaskEffect.NONE, unless="lasting_status"),
    Rule("status", (DEAD,), "gone", TaskEffect.NONE, unless="exact_retries"),
)


class SpecifiedTask(NamedTuple):
    """One task.

    Attributes:
        changed_ns: when its submit, or its last claim, heartbeat or failure had returned.
        due_after_ns: this long after that change, a claim must get the task.
        owner: its last claim.
        phase: how a report about that claim finds the task.
        valid_until_ns: the claim does not expire before this time.
        is_retry: the task had another claim before.
        may_die: the claim may be its last attempt.
        is_renewable: no heartbeat of the claim was refused.
        refusals: how many claims found nothing although the task was due.
    """

    changed_ns: int
    due_after_ns: float
    owner: int | None = None
    phase: ClaimState = WAITING
    valid_until_ns: int = 0
    is_retry: bool = False
    may_die: bool = False
    is_renewable: bool = True
    refusals: int = 0

    def standing(self, step: AnsweredRequest) -> ClaimState:
        """Return how a request finds the task.

        A status can tell an expired claim from a failed one. To any other worker, the task simply waits in both cases.
        """
        is_report = step.request in EFFECTS
        is_owner = is_report and step.grant == self.owner
        if is_owner or self.phase in (COMPLETED, DEAD):
            return self.phase
        if self.phase is VALID:
            return TAKEN
        return self.phase if step.request == "status" else WAITING


class TaskSpecification:
    """The specification for one queue.

    Args:
        redelivery_s: the longest back-off that the queue declares. Without it, no second claim is ever due.
    """

    def __init__(self, promised: Promised, redelivery_s: float | None) -> None:
        self.rules = Rules(rule for rule in RULES if not promised.is_true_of(rule.unless, rule.request))
        # An abandoned task becomes due only if claims have a known timeout that is short enough for a run.
        self._has_timeout = SHORT_TTL in promised.facts
        self._dispatch_ns = max(DISPATCH_S, redelivery_s or 0) * SECOND_NS + GRACE_NS
        self._back_off_ns = math.inf
        if redelivery_s is not None and AT_MOST_ONCE not in promised.facts:
            self._back_off_ns = redelivery_s * SECOND_NS + GRACE_NS

    def submitted(self, acknowledged_ns: int) -> SpecifiedTask:
        """Return the state of a new task."""
        return SpecifiedTask(acknowledged_ns, self._dispatch_ns)

    def step(self, state: SpecifiedTask, step: AnsweredRequest) -> Iterator[SpecifiedTask]:
        """Yield each state that may follow a request and its answer.

        It yields nothing if the answer is not allowed. A task that is due may still be withheld REFUSALS_MAX times,
        because a claim can lose a race.
        """
        # No event shows that a claim expires or that a task dies, so try the step with and without these changes. Only
        # an overdue claim cannot still be valid.
        if state.phase is VALID and step.may_be_after(state.valid_until_ns):
            yield from self.step(state._replace(phase=EXPIRED), step)
            is_overdue = step.calm_ns(state.changed_ns) > state.due_after_ns
            if is_overdue:
                return
        if state.phase in (EXPIRED, FAILED) and state.may_die:
            yield from self.step(state._replace(phase=DEAD), step)
        # Once the queue has told a worker that its claim is over, no later heartbeat may revive it.
        if (step.request, step.answer, step.grant) == ("heartbeat", NO, state.owner):
            state = state._replace(is_renewable=False)
        if step.is_repeat:  # a worker that has ended its claim may get any answer
            yield state

        for effect in self.rules.effects(state.standing(step), step):
            match effect:
                case TaskEffect.NONE:
                    yield state
                case TaskEffect.GRANT:
                    claimed = state._replace(
                        owner=step.grant, is_retry=state.owner is not None, may_die=step.may_be_last
                    )
                    yield self._renewed(claimed, step)
                case TaskEffect.RENEW if state.is_renewable or step.grant != state.owner:
                    yield self._renewed(state, step)
                case TaskEffect.GIVE_BACK:
                    yield self._given_back(state, step)
                case TaskEffect.COMPLETE:
                    yield state._replace(phase=COMPLETED)
                case TaskEffect.WITHHOLD if step.calm_ns(state.changed_ns) <= state.due_after_ns:
                    yield state
                case TaskEffect.WITHHOLD if state.refusals < REFUSALS_MAX:
                    yield state._replace(refusals=state.refusals + 1)

    def _renewed(self, state: SpecifiedTask, step: AnsweredRequest) -> SpecifiedTask:
        """Return the state after a claim or a heartbeat. The task is due again after the timeout and the back-off."""
        timeout_ns = step.ttl_ns if self._has_timeout else math.inf
        due_after_ns = timeout_ns + max(self._dispatch_ns, self._back_off_ns)
        return SpecifiedTask(
            step.end_ns, due_after_ns, state.owner, VALID, step.valid_until_ns, state.is_retry, state.may_die
        )

    def _given_back(self, state: SpecifiedTask, step: AnsweredRequest) -> SpecifiedTask:
        """Return the state after a failure. The task is due again after the back-off."""
        # If the first claim fails while it is valid, allow only the back-off. This tight bound detects a `fail` that
        # leaves the task to its timeout. Every other failure gets the generous bound, because back-offs grow.
        due_after_ns = self._back_off_ns
        if state.is_retry or state.phase is not VALID:
            due_after_ns = max(self._dispatch_ns, self._back_off_ns)
        return SpecifiedTask(
            step.end_ns, due_after_ns, state.owner, FAILED, is_retry=state.is_retry, may_die=state.may_die
        )
