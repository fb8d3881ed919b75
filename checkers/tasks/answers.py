"""The checker that holds the answers about each task against the specification."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from kingslayer.api.facet_values import Task
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.key_judge import SpecifiedKey, findings_by_key, state_made_ns
from kingslayer.checkers.premises import premise_for
from kingslayer.checkers.specifications import (
    NOBODY,
    UNKNOWN,
    YES,
    AllowedDelays,
    AnsweredRequest,
    answer_to,
    before,
    explained,
    story_of,
)
from kingslayer.checkers.tasks.backlog import Backlog, longest_timeout_s, suits_everybody
from kingslayer.checkers.tasks.checker import Claims
from kingslayer.checkers.tasks.claim_holds import ClaimHold, ClaimReader
from kingslayer.checkers.tasks.ledger import GONE
from kingslayer.checkers.tasks.operations import REPORTS, TaskHistory, TaskLog, TaskOp
from kingslayer.checkers.tasks.specification import TaskSpecification
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict
from kingslayer.primitives import tasks as promises
from kingslayer.units import SECOND_NS


@dataclass(frozen=True)
class TaskAnswers:
    """Every answer about a task is one that the specification of a task allows.

    Detects: any answer that no order of a task's requests explains. Above all "task withheld": claims find nothing,
    although the task is due.

    Cannot detect: anything after an offer or a steal, or about a task with a deadline. An empty claim
    after a claim of unknown outcome, which may have taken the task. A task that never comes back is left to Redelivery.

    Cost: linear in the requests and in the time that tasks wait, and exponential in the requests that are open on one
    task at once.

    Why it is sound: every order is tried that the times allow. Only the service's own answers count, and no error. An
    empty claim counts only for a task that any worker may have, with the `AllowedDelays` that faults give.

    Args:
        claims: the rules for long histories. They explain an anomaly better, so it is left to them.
    """

    claims: Claims
    name = "specification"

    def check(self, history: History) -> Verdict:
        """Report the first unexplained answer of each kind."""
        claims = self.claims
        specification: TaskSpecification = promises.TASKS.specification(claims.promised, claims.features.redelivery_s)
        reader = ClaimReader(history, claims.features, claims.certain_timeout_s)
        holds_by_task = claims.certain_holds(history)
        tasks = TaskHistory.of(history)
        delays = AllowedDelays(history, (op.operation for log in tasks.logs.values() for op in log.grants))
        backlog = Backlog(tasks, claims.timeout_s)
        unknown_open_claims = [op for op in tasks.open_claims if op.possible and not op.succeeded]
        of_rules = findings_by_key(claims.findings(history, claims.certain_timeout_s))

        findings = []
        answer_count = 0
        for log in tasks.logs.values():
            submit = next((op for op in log.submits if op.succeeded), None)
            if not (submit and submit.task and log.grants):
                continue
            if submit.task.deadline_s is not None:
                continue
            # A delayed second submit may have created a new task with this id, and the specification describes only
            # one.
            if log.may_be_two_tasks(claims.promised):
                continue

            holds = holds_by_task[log.id]
            steps = [
                *_steps_of_workers(log, holds, reader, submit.task, claims.timeout_s),
                *self._statuses(log, submit),
            ]
            # The search lets a step of unknown outcome happen again and again, so the first open claim stands for all.
            steps += [
                AnsweredRequest(op.operation, "claim", UNKNOWN)
                for op in (*unknown_open_claims[:1], *log.unknown_claims)
            ]
            if suits_everybody(submit.task):
                steps += backlog.refusals(log, submit.end)
            steps = [*before(delays.applied_to(steps, "claim"), self._judged_until_ns(log))]
            answer_count += sum(step.answer != UNKNOWN for step in steps)
            new = specification.submitted(submit.end)
            explain = partial(_finding, log, faults=history.faults_and_restarts)
            task = SpecifiedKey(specification.step, new, new._replace(owner=NOBODY), holds, explain)
            if finding := task.first_forbidden(history, steps, of_rules[freeze(log.id)]):
                findings.append(finding)

        if findings:
            return verdict_of(self.name, findings, one_for_each=["kind"])
        return explained(self.name, answer_count)

    def _statuses(self, log: TaskLog, submit: TaskOp) -> Iterator[AnsweredRequest]:
        """Yield a step for each status that was asked for after the submit had returned, when the task had to exist."""
        if promises.SINGLE_DELIVERY in self.claims.promised:  # such a queue may be done with a task once it is claimed
            return
        for op in log.statuses:
            if op.begin > submit.end:
                yield AnsweredRequest(op.operation, "status", op.status.state if op.status else GONE)

    def _judged_until_ns(self, log: TaskLog) -> int:
        """Return when something first happened to a task that the specification does not describe."""
        unspecified_ops = [op for op in log.ends if op.possible and op.f not in REPORTS]  # offers and steals
        if promises.EXCLUSION not in self.claims.promised:  # the task may have two valid claims
            unspecified_ops += log.grants[1:]
        return min((op.begin for op in unspecified_ops), default=NEVER_COMPLETES)


def _steps_of_workers(
    log: TaskLog, holds: Sequence[ClaimHold], reader: ClaimReader, task: Task, usual_s: float
) -> Iterator[AnsweredRequest]:
    """Yield a step for each claim of a task, and for each report that may have reached the queue."""
    for hold in holds:
        # This decides when the task must be back, so the longer timeout is the safe one: a task may have its own.
        ttl_ns = max(hold.ttl_ns, int(longest_timeout_s(hold.op, task, usual_s) * SECOND_NS))
        # Unless a later claim followed, the task may have used up its attempts with this one.
        may_be_last = hold.op.end >= log.grants[-1].begin
        for op in (hold.op, *hold.reports, *hold.repeats):
            answer = answer_to(op.operation, hold)
            if answer and op.f in ("claim", *REPORTS):
                valid_until_ns = min(reader.lasts_until_ns(hold, op), hold.alive_ns)
                is_repeat = op.request is not None and op.request.again
                yield AnsweredRequest(
                    op.operation,
                    op.f,
                    answer,
                    hold.grant.row,
                    ttl_ns,
                    valid_until_ns,
                    is_repeat=is_repeat,
                    may_be_last=may_be_last,
                )


def _is_kept_by_former_worker(steps: Sequence[AnsweredRequest], refusal: AnsweredRequest) -> bool:
    """Return whether the last accepted request before a refusal was a recent heartbeat about a replaced claim."""
    accepted = [step for step in steps if step.answer == YES and step.operation.ret < refusal.operation.ret]
    last = max(accepted, key=lambda step: step.operation.ret, default=None)
    if last is None or last.request != "heartbeat" or last.end_ns + last.ttl_ns < refusal.operation.begin_ns:
        return False
    claims = (step for step in accepted if step.request == "claim" and step.operation.ret < last.operation.invoke)
    return any(claim.grant > last.grant for claim in claims)


def _finding(
    log: TaskLog, steps: Sequence[AnsweredRequest], wrong: AnsweredRequest, faults: Sequence[FaultWindow]
) -> Finding:
    """Return the anomaly for an answer that no order explains. The request and its answer decide the kind."""
    # After a completion with an unknown outcome, only a status shows that a further claim is wrong.
    is_grant = wrong.request == "claim" and wrong.answer == YES
    story, evidence = story_of(steps, wrong, faults, final_answer="completed" if is_grant else "")
    summary = f"after task {log.id} was submitted, {story}"
    promise = None
    if wrong.request == "status":
        kind = "lost task" if wrong.answer == GONE else "stale status"
        promise = promises.STATUS
    elif wrong.request in REPORTS:
        kind = "stale claim accepted" if wrong.answer == YES else "lost early"
    elif wrong.answer == YES:
        kind = "double claim"
    else:
        kind = "task withheld"
        summary += ". The task was due by then; if the queue may take longer, say how long as redelivery_s"
        # Blame the promise that made the task due: its first delivery, a retry after a failure, or a timeout.
        accepted = [operation.invocation.f for operation in evidence if operation.answer]
        promise = promises.DELIVERY
        if accepted:
            promise = promises.RETRY if "fail" in accepted else promises.REDELIVERY
        if _is_kept_by_former_worker(steps, wrong):
            summary = f"after task {log.id} was submitted, {story}. That heartbeat was about a former claim"
            promise = promises.FENCED_REPORTS

    was_claimed = log.grants[0].end <= wrong.operation.begin_ns
    made_ns = state_made_ns(steps, wrong) if was_claimed else log.submits[0].begin
    events = events_of(*log.submits, *evidence)
    premise = premise_for(kind, made_ns, wrong.end_ns)
    return Finding(kind, summary, events, log.id, wrong=wrong.operation, promise=promise, premise=premise)
