"""The promises of task queues, each as a plain reading of its sentence.

Only a missing answer can break a promise that a task comes back, so those readings find no contradiction.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kingslayer.checkers.evidence.pieces import ONLY_NOW, Agrees, Allowance, Contradicts, Reading, last_before
from kingslayer.checkers.evidence.tasks_of_run import LateReport, TasksOfRun, could_get
from kingslayer.checkers.specifications import GRACE_NS
from kingslayer.checkers.tasks.claim_holds import ClaimHold
from kingslayer.checkers.tasks.operations import REPORTS, UNNAMED, TaskLog, TaskOp
from kingslayer.contract.expiry import CLOCKS_AGREE
from kingslayer.history.history import NEVER_COMPLETES, RecordedOperation
from kingslayer.history.op import freeze
from kingslayer.primitives import tasks as promises
from kingslayer.units import SECOND_NS


def exclusion(tasks: TasksOfRun) -> Iterator[Reading]:
    """One worker at a time has a task."""
    for log, holds in tasks.claimed:
        for hold in holds:
            # Each heartbeat makes a new state, which lasts until the next one.
            end_ns = min(_valid_until_ns(hold), hold.disturbed_ns)
            next_ns = [*(op.begin for op in hold.renewals), end_ns]
            for renewal, until_ns in zip(_renewals(hold), next_ns, strict=True):
                yield from tasks.absences.evidence(log, renewal, until_ns=min(until_ns, end_ns), holder=hold.holder)
            for rival in _rivals(hold, holds):
                yield _contradicts(tasks, hold, rival)


def lasts(tasks: TasksOfRun) -> Iterator[Reading]:
    """A worker keeps its task for as long as it was promised."""
    for log, holds in tasks.claimed:
        for hold in holds:
            for op in (*hold.renewals, *hold.ends[:1]):
                is_accepted_report = op.succeeded and op.f in REPORTS
                other_ends_ns = (end.begin for end in hold.ends if end is not op)
                until_ns = min(hold.promised_ns, hold.alive_ns, hold.disturbed_ns, *other_ends_ns)
                if is_accepted_report and op.end < until_ns and not log.may_be_past_deadline(op.end):
                    yield Agrees(last_before(op.operation, _renewals(hold)) or hold.grant, op.operation)
            for op in _refusals(hold):
                deadline = Allowance.DEADLINE if log.may_be_past_deadline(op.end) else None
                yield _contradicts(tasks, hold, op, deadline)
            for op in tasks.refused_elsewhere(hold):
                if op.end < _valid_until_ns(hold):
                    yield _contradicts(tasks, hold, op, Allowance.ELSEWHERE)


def _valid_until_ns(hold: ClaimHold) -> int:
    """Return until when a claim had neither expired, nor been ended or asked for again by its own worker."""
    return min(hold.promised_ns, hold.alive_ns, *(op.begin for op in hold.ends))


def _renewals(hold: ClaimHold) -> list[RecordedOperation]:
    """Return the grant of a claim, and its timely heartbeats."""
    return [hold.grant, *(op.operation for op in hold.renewals)]


def _rivals(hold: ClaimHold, holds: Sequence[ClaimHold]) -> list[TaskOp]:
    """Return the grants to other workers while a claim was valid."""
    return [other.op for other in holds if other.follows(hold) and other.op.end < _valid_until_ns(hold)]


def _refusals(hold: ClaimHold) -> list[TaskOp]:
    """Return the reports that were refused while their claim was valid."""
    return [op for op in hold.reports if op.is_refusal and op.end < _valid_until_ns(hold)]


def _contradicts(tasks: TasksOfRun, hold: ClaimHold, wrong: TaskOp, allowance: Allowance | None = None) -> Contradicts:
    """Return that an answer contradicts a claim or its end. What is allowed to each promise about a claim counts."""
    log, holds = tasks.by_task[hold.key]
    completion = hold.binding_completion
    if allowance is None and hold.late_report(holds, min(wrong.end, completion.end) if completion else wrong.end):
        allowance = Allowance.LATE_REPORT
    if allowance is None and log.may_be_two_tasks(tasks.promised):
        allowance = Allowance.SECOND_SUBMIT
    return Contradicts(hold.key, hold.grant, wrong.operation, allowance)


def final_completion(tasks: TasksOfRun) -> Iterator[Reading]:
    """A completed task is never handed out again."""
    for log, holds in tasks.claimed:
        for hold in holds:
            for end in hold.ends:
                if not (end.succeeded and end.f == "complete"):
                    continue
                is_binding = end is hold.binding_completion
                if later := [op for op in log.grants if end.end < op.begin]:
                    yield _contradicts(tasks, hold, later[0], None if is_binding else Allowance.IGNORED)
                elif is_binding:
                    yield from _stays_finished(tasks, log, end.operation, holds[-1])


def _stays_finished(tasks: TasksOfRun, log: TaskLog, end: RecordedOperation, last_hold: ClaimHold) -> Iterator[Agrees]:
    """Yield a claim that did not get a finished task."""
    for piece in tasks.absences.evidence(log, end):
        # A server that has forgotten the end keeps the task claimed until its timeout.
        may_be_claimed = piece.answer.begin_ns < last_hold.promised_ns
        yield piece._replace(binds_until_ns=ONLY_NOW) if may_be_claimed else piece


def no_phantoms(tasks: TasksOfRun) -> Iterator[Reading]:
    """Workers get only tasks that were submitted."""
    yield from first_claims(tasks)
    for log, _ in tasks.claimed:
        grant = min(log.grants, key=lambda op: op.end)
        if not (log.id.startswith(UNNAMED) or any(submit.begin <= grant.end for submit in log.submits)):
            yield Contradicts(log.id, grant.operation, grant.operation)


def single_delivery(tasks: TasksOfRun) -> Iterator[Reading]:
    """No task goes to a second worker, unless the first one has failed it."""
    for log, holds in tasks.claimed:
        if len(log.grants) == 1:
            yield from tasks.absences.evidence(log, holds[0].grant, holder=holds[0].holder)
        workers = {op.new_holder for op in log.grants if op.f == "claim"}
        if len(workers) > 1 + sum(op.possible and op.f == "fail" for op in log.ends):
            yield _contradicts(tasks, holds[0], holds[-1].op)


def owner_check(tasks: TasksOfRun) -> Iterator[Reading]:
    """A former worker's first report is refused while another worker has the task."""
    for late in tasks.reports_of_former_workers:
        if tasks.promised.covers(promises.OWNER_CHECK, late.report.f):
            yield from _refused_or_not(tasks, late)


def named_grants(tasks: TasksOfRun) -> Iterator[Reading]:
    """A report about an old claim does not count for the worker's new one."""
    for late in tasks.late_reports:
        if late.successor and late.successor.holder == late.hold.holder:
            yield from _refused_or_not(tasks, late)


def _refused_or_not(tasks: TasksOfRun, late: LateReport) -> Iterator[Reading]:
    """Read the answer to a report about a claim that another one had replaced, unless the task may be finished."""
    hold, report, successor = late.hold, late.report, late.successor
    assert successor
    has_ended_it = any(end.begin < report.begin for end in hold.ends)
    is_repeat = has_ended_it or (report.request is not None and report.request.again)
    if not (is_repeat or tasks.by_task[hold.key].log.may_be_finished(report)):
        yield Agrees(successor.grant, report.operation) if late.is_denied else _contradicts(tasks, hold, report)


def fenced_reports(tasks: TasksOfRun) -> Iterator[Reading]:
    """The report of a former worker changes nothing, so its successor still has the task."""
    for late in tasks.reports_of_former_workers:
        report, successor = late.report, late.successor
        assert successor
        if not (tasks.promised.covers(promises.FENCED_REPORTS, report.f) and promises.EXCLUSION in tasks.promised):
            continue
        log, holds = tasks.by_task[successor.key]
        if harms := [op for op in (*_rivals(successor, holds), *_refusals(successor)) if report.begin < op.end]:
            yield _contradicts(tasks, successor, harms[0])._replace(state=late.hold.grant)
        else:
            yield from tasks.absences.evidence(
                log, report.operation, until_ns=_valid_until_ns(successor), holder=successor.holder
            )


def single_end(tasks: TasksOfRun) -> Iterator[Reading]:
    """A claim ends once, so after a further report a status still shows the first end."""
    for hold, report, _, first_end, _ in tasks.late_reports:
        log = tasks.by_task[hold.key].log
        end = next(iter(hold.ends), None)
        op = next((op for op in log.statuses if report.operation.ret < op.operation.invoke), None)
        if not (end and end.operation is first_end and op and op.status):
            continue
        is_overtaken = any(grant is not hold.op and hold.op.begin <= grant.end for grant in log.grants)
        if is_overtaken or end in hold.idempotent:
            continue
        if (op.status.state == "completed") == (end.f == "complete"):
            yield Agrees(end.operation, op.operation)
        else:
            yield _contradicts(tasks, hold, op)


def epochs(tasks: TasksOfRun) -> Iterator[Reading]:
    """Each claim of a task has a greater epoch."""
    for hold, successor in tasks.successions:
        is_asked_later = hold.op.end < successor.op.begin
        if not (is_asked_later or (promises.EXCLUSION in tasks.promised and successor.follows(hold))):
            continue
        if hold.op.epoch < successor.op.epoch:
            yield Agrees(hold.grant, successor.grant)
            continue
        is_same_claim = (hold.holder, hold.op.epoch) == (successor.holder, successor.op.epoch)
        has_ended = any(op.succeeded and op.end < min(hold.promised_ns, successor.op.begin) for op in hold.ends)
        allowance = Allowance.SAME_CLAIM if is_same_claim and not has_ended else None
        yield _contradicts(tasks, hold, successor.op, allowance)._replace(rests_on_exclusion=not is_asked_later)


def status(tasks: TasksOfRun) -> Iterator[Reading]:
    """A status never contradicts a valid claim or a completion."""
    for log, holds in tasks.claimed:
        changes = [op.operation for op in (*log.grants, *log.ends) if op.succeeded]
        for op in log.statuses:
            change = last_before(op.operation, changes)
            if change is None:
                continue
            hold, states = _states_due(tasks, holds, op)
            if hold and (op.status.state if op.status else None) not in states:
                deadline = Allowance.DEADLINE if log.may_be_past_deadline(op.end) else None
                yield _contradicts(tasks, hold, op, deadline)
            elif op.status:
                yield Agrees(change, op.operation, is_read_back=True, is_of_sentence=hold is not None)
            elif hold:  # a deleted, finished task looks like a lost one
                yield Agrees(change, op.operation, ONLY_NOW)


def _states_due(
    tasks: TasksOfRun, holds: Sequence[ClaimHold], op: TaskOp
) -> tuple[ClaimHold | None, Sequence[str | None]]:
    """Return the claim that decides what a status must say, and the states that agree. None is "no such task"."""
    # Other queues may be done with a task once it is claimed, or may let a second worker end it.
    has_one_worker = promises.EXCLUSION in tasks.promised and promises.SINGLE_DELIVERY not in tasks.promised
    for hold in holds:
        completion = hold.binding_completion
        if completion and completion.end < op.begin and promises.FINAL_COMPLETION in tasks.promised:
            return hold, ("completed", None)
        if has_one_worker and hold.op.end < op.begin and op.end < _valid_until_ns(hold):
            return hold, ("claimed",)
    return None, ()


def _statuses_after_completion(tasks: TasksOfRun) -> Iterator[tuple[ClaimHold, TaskOp, TaskOp]]:
    """Yield each status of a task that was certainly completed, with the claim and its completion."""
    for log, holds in tasks.claimed:
        for hold in holds if log.statuses else ():
            completion = hold.binding_completion
            if completion and completion not in hold.idempotent:
                yield from ((hold, completion, op) for op in log.statuses if completion.end < op.begin)


def results(tasks: TasksOfRun) -> Iterator[Reading]:
    """A task keeps the result that a worker has sent."""
    for hold, completion, op in _statuses_after_completion(tasks):
        if op.status is None or op.status.state != "completed":
            continue
        log = tasks.by_task[hold.key].log
        sent = [freeze(end.request.result) for end in (*log.ends, *log.repeats) if end.possible and end.request]
        if freeze(op.status.result) in sent:
            yield Agrees(completion.operation, op.operation)
        else:
            yield _contradicts(tasks, hold, op)


def lasting_status(tasks: TasksOfRun) -> Iterator[Reading]:
    """No task is ever forgotten."""
    for hold, completion, op in _statuses_after_completion(tasks):
        yield Agrees(completion.operation, op.operation) if op.status else _contradicts(tasks, hold, op)


def retry_limit(tasks: TasksOfRun) -> Iterator[Reading]:
    """No task is retried more often than it allows. A failure counts if it came in time."""
    failed = [(task, _timely_failures(task.holds)) for task in tasks.claimed]
    # Many queues count the first claim as one of the retries. Their tasks stay away one failure earlier.
    uses_all_retries = any(log.task and 0 < log.task.retries_max < len(failures) for (log, _), failures in failed)
    for (log, holds), failures in failed:
        if log.task is None or not failures or len(failures) < log.task.retries_max + uses_all_retries:
            continue
        last = failures[min(log.task.retries_max, len(failures) - 1)]
        later = [op for op in log.grants if last.end < op.begin]
        if not later and not log.completion:
            yield from _stays_finished(tasks, log, last.operation, holds[-1])
        elif later and len(failures) > log.task.retries_max:
            may_be_ignored = any(hold.late_report(holds, NEVER_COMPLETES) for hold in holds)
            yield _contradicts(tasks, holds[0], later[0], Allowance.LATE_REPORT if may_be_ignored else None)


def _timely_failures(holds: Sequence[ClaimHold]) -> list[TaskOp]:
    ends = (op for hold in holds for op in hold.ends[:1] if op.end < hold.promised_ns)
    return [op for op in ends if op.succeeded and op.f == "fail"]


def exact_retries(tasks: TasksOfRun) -> Iterator[Reading]:
    """A task gets exactly its attempts, and is then kept as dead."""
    for log, holds in tasks.claimed:
        claims = [op for op in log.grants if op.f == "claim"]
        if log.task is None or len(claims) <= log.task.retries_max:
            continue
        last = holds[-1]
        if len(claims) > log.task.retries_max + 1:
            yield _contradicts(tasks, holds[0], claims[-1])
        elif not log.completion:
            yield from _stays_finished(tasks, log, last.released[0] if last.released else last.grant, last)


def suitable_workers(tasks: TasksOfRun) -> Iterator[Reading]:
    """A task goes only to a worker that may have it."""
    for log, holds in tasks.claimed:
        if not (log.task and (log.task.capabilities or log.task.excluded)):
            continue
        submit = log.submits[0]
        for hold in (hold for hold in holds if hold.op.f == "claim"):
            if not could_get(hold.op, log):
                yield _contradicts(tasks, hold, hold.op)
            elif submit.succeeded:
                yield Agrees(submit.operation, hold.grant)


def deadlines(tasks: TasksOfRun) -> Iterator[Reading]:
    """No task is claimed after its deadline."""
    for log in tasks.tasks.logs.values():
        if log.task is None or log.task.deadline_s is None or not log.submits[0].succeeded:
            continue
        submit = log.submits[0]
        deadline_ns = submit.end + int(log.task.deadline_s * (1 + CLOCKS_AGREE) * SECOND_NS)
        for op in log.grants:
            if op.f == "claim" and deadline_ns < op.begin:
                yield Contradicts(log.id, submit.operation, op.operation)
        if not log.completion:
            for piece in tasks.absences.evidence(log, submit.operation, since_ns=deadline_ns):
                yield piece._replace(binds_until_ns=min(piece.binds_until_ns, deadline_ns))


def priorities(tasks: TasksOfRun) -> Iterator[Reading]:
    """The most urgent task is claimed first. A first claim shows that if an older, less urgent task waited."""
    # By priority, the latest first claim of the tasks so far. A greater number is more urgent.
    waited_until_ns: dict[int, int] = {}
    for log in tasks.tasks.logs.values():
        if log.task is None or not (log.submits[0].succeeded and log.grants):
            continue
        priority = log.task.priority
        grant = log.grants[0]
        has_overtaken = any(
            other_priority < priority and grant.end <= until_ns for other_priority, until_ns in waited_until_ns.items()
        )
        is_open_claim = grant.operation.invocation.key is None
        if has_overtaken and is_open_claim:
            yield Agrees(log.submits[0].operation, grant.operation)
        waited_until_ns[priority] = max(grant.begin, waited_until_ns.get(priority, 0))


def delivery(tasks: TasksOfRun) -> Iterator[Reading]:
    """Every acknowledged task is handed out. Its first claim also shows that the submit was stored."""
    for log, submit, grant in tasks.deliveries:
        yield Agrees(submit, grant, is_read_back=log.task is not None)


def first_claims(tasks: TasksOfRun) -> Iterator[Reading]:
    """Yield the first claims of acknowledged tasks."""
    for _, submit, grant in tasks.deliveries:
        yield Agrees(submit, grant)


def redelivery(tasks: TasksOfRun) -> Iterator[Reading]:
    """A task comes back when its first worker goes silent."""
    for hold, successor in tasks.successions:
        grant = successor.grant
        if _ends_before(hold, grant) or tasks.disconnects.between(hold.grant, grant):
            continue
        if grant.end_ns >= hold.promised_ns:
            yield Agrees(_renewals(hold)[-1], grant, hold.promised_ns, is_read_back=True)


def disconnect(tasks: TasksOfRun) -> Iterator[Reading]:
    """A task comes back when its worker disconnects."""
    for hold, successor in tasks.successions:
        grant = successor.grant
        disconnect = tasks.disconnects.between(hold.grant, grant)
        if disconnect and not _ends_before(hold, grant):
            yield Agrees(disconnect, grant)


def retry(tasks: TasksOfRun) -> Iterator[Reading]:
    """A failed task is tried again at least once."""
    for hold, successor in tasks.successions:
        grant = successor.grant
        failures = [op for op in _ends_before(hold, grant) if op.succeeded and op.f == "fail"]
        if failures and _is_retry(hold, successor, tasks.redelivery_s):
            # If the timeout may have brought the task back, a fault may have lost the failure unnoticed.
            binds_until_ns = NEVER_COMPLETES if grant.end_ns < hold.promised_ns else ONLY_NOW
            yield Agrees(failures[0].operation, grant, binds_until_ns, is_read_back=True)


def _ends_before(hold: ClaimHold, grant: RecordedOperation) -> list[TaskOp]:
    """Return the calls that may have ended a claim before another grant returned."""
    return [op for op in hold.ends if op.operation.invoke < grant.ret]


def _is_retry(failed: ClaimHold, successor: ClaimHold, redelivery_s: float | None) -> bool:
    """Return whether the next claim of a failed task is evidence of a retry.

    After the timeout, the task would have come back even if `fail` did nothing. So the claim must come before the
    timeout, unless the back-off is too long for that.
    """
    if redelivery_s is None:  # then the tasks that did not come back were not judged
        return False
    can_be_early = failed.ttl_ns >= redelivery_s * SECOND_NS + GRACE_NS
    return successor.since_ns < failed.promised_ns or not can_be_early


def unique_ids(tasks: TasksOfRun) -> Iterator[Reading]:
    """A task that is submitted twice exists once, so nobody else gets it while a worker has it."""
    for log, submit in tasks.repeated_submits:
        holds = tasks.holds_of(log.id)
        for hold in (hold for hold in holds if submit.end_ns < _valid_until_ns(hold)):
            if rivals := [op for op in _rivals(hold, holds) if submit.begin_ns < op.end]:
                yield _contradicts(tasks, hold, rivals[0])
            else:
                state = max(submit, hold.grant, key=lambda operation: operation.ret)
                yield from tasks.absences.evidence(log, state, until_ns=_valid_until_ns(hold), holder=hold.holder)


def lasting_ids(tasks: TasksOfRun) -> Iterator[Reading]:
    """A completed task does not run again if it is submitted again."""
    for log, submit in tasks.repeated_submits:
        for hold in tasks.holds_of(log.id):
            completion = hold.binding_completion
            if completion is None or submit.invoke < completion.operation.ret:
                continue
            if later := [op for op in log.grants if completion.end < op.begin and submit.begin_ns < op.end]:
                yield _contradicts(tasks, hold, later[0])
            else:
                yield from tasks.absences.evidence(log, submit)


def reusable_ids(tasks: TasksOfRun) -> Iterator[Reading]:
    """The id of a completed task can be used for a new one."""
    for log, submit, grant in tasks.deliveries:
        if log.promise_of_id is promises.REUSABLE_IDS:
            yield Agrees(submit, grant)
