"""The checker of tasks: one worker at a time claims a task, and the task is completed once and never lost."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import Final, NamedTuple

import msgspec

from kingslayer.api.features import FULL, Features
from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding, first_of_each
from kingslayer.checkers.life_cycles import is_of_cycle
from kingslayer.checkers.locks.hold import UNLIMITED_NS
from kingslayer.checkers.premises import forbidden
from kingslayer.checkers.promise_rules import PromiseRules
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.tasks import hold_rules
from kingslayer.checkers.tasks.claim_holds import ClaimHold, ClaimReader
from kingslayer.checkers.tasks.operations import TaskHistory, TaskLog
from kingslayer.checkers.tasks.reading import QueueReading, TaskReading
from kingslayer.checkers.telling_answers import contended
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict
from kingslayer.primitives import tasks as promises
from kingslayer.primitives.registry import resolve
from kingslayer.promises.row import Promised
from kingslayer.promises.rule import RuleScope

ENGINE: Final = "certain holds"
SHORTEST_S: Final = 0.25
"""If a description gives no timeout, an anomaly assumes only that claims last this long."""

_CAUSES: Final = ("claimed after its completion", "double claim")
"""Of a task's anomalies that show at the same moment, these are reported, because they explain the others."""
_RANK_HINT: Final = "if the service takes the smallest number first, send {task.rank} as the priority"


class _ReadClaims(NamedTuple):
    """The claims of each task, and the conflicts among them that only a late report of unknown outcome explains."""

    by_task: dict[str, list[ClaimHold]]
    symptoms: list[Symptom]


@dataclass(frozen=True)
class Claims:
    """One worker at a time has each task, and a completed task stays completed. Optional parts add rules.

    Detects:

    - Always: "double claim", "claimed after its completion", "phantom task", "submitted twice", and "lost early": a
      worker is refused while its claim is valid. At most once: "job ran twice".
    - With `owner_check`: "stale completion accepted", "stale claim accepted" and "completed twice".
    - With their parts: "epoch went back", "stale status", "wrong result", "completion lost", "too many retries",
      "constraint broken", "claimed after its deadline" and "priority inversion".
    - With their promises: "claim ended twice"; "lost task": a status finds none; and "task withheld": the service said
      that there is nothing to claim, although there was a task. With both `lasting_status` and `exhaustive_claims`, a
      "stale status" that says "claimed" before any claim can have taken the task.

    Cannot detect: tasks that are never handed out, which Redelivery finds. A double claim after a former worker's
    report that lacks `fenced_reports`. Without `exact_retries`: too many retries after timeouts, which many queues do
    not count. Preferred workers and affinity, which a service may ignore.

    Cost: O(n log n), and quadratic in the claims and statuses of one task. Each claim that names no task also looks at
    the available tasks of a greater priority. There are few of them if the service is right.

    Why it is sound:

    - Only operations that the service answered accuse it. Clocks differ by at most CLOCKS_AGREE.
    - Holds conflict as in OneHolder. A claim lasts for its timeout from when it was *sent*, or a heartbeat that
      returned in time. It may end once an operation that ends it is invoked, or its connection may have closed.
    - A service that checks owners accepts a report only if no other claim came in between, so there a late heartbeat
      counts, too. Otherwise a completion counts only if it returned while the claim was certain.
    - A late report about a task that may have been finished proves nothing, unless the whole protocol is promised.
    - A claim with a greater epoch came later, so it excludes the completion of a smaller one, whichever came first.
    - A task counts as available only if its submit returned before the claim was invoked, and if no operation that
      names it, of whatever outcome, was invoked before the claim returned. Each claim of unknown outcome may have taken
      one such task, which choice.py gives time to come back. Tasks with affinity, or with other preferred workers, do
      not count.
    - A queue may prefetch tasks and call them claimed, or reuse the id of a deleted task. `exhaustive_claims` rules out
      that anybody but a worker takes a task, and `lasting_status` that an id is reused.
    - Deadlines count from the submit's return. Rules that depend on what was submitted are skipped for a task that may
      have been submitted more than once.

    Args:
        timeout_s: how long a claim is valid, unless its task says so.
        is_guess: the description does not give that timeout. A conflict that rests on it makes the verdict unknown.
    """

    features: Features = FULL
    timeout_s: float = 1.0
    is_guess: bool = False
    name = "claims"

    @cached_property
    def promised(self) -> Promised:
        """What the service promises."""
        return resolve("tasks", self.features)

    @property
    def certain_timeout_s(self) -> float:
        """The timeout on which an anomaly may rest."""
        return SHORTEST_S if self.is_guess else self.timeout_s

    def check(self, history: History) -> Verdict:
        """Decide every task; report the first anomaly of each.

        Raises:
            HistoryError: an operation is not one on tasks, its value is malformed, or the history's events do not pair.
        """
        promised = self.promised
        tasks = TaskHistory.of(history)
        if promises.EPOCHS in promised:
            tasks.require_epochs(history)
        findings, symptoms = self._examine(history, self.certain_timeout_s)
        findings = forbidden(history, findings, self.holds(history))
        first_findings = first_of_each(findings, "key")
        results = []
        # What is wrong only under the guessed timeout proves nothing. The first such case makes the verdict unknown.
        if self.is_guess:
            for doubt in first_of_each(forbidden(history, self.findings(history, self.timeout_s))):
                why = f"if claims last for {self.timeout_s:g} s, then {doubt.summary}. Give their timeout as ttl_s"
                results.append(checks.not_checked(self.name, why))

        hints = [_RANK_HINT] if any(finding.kind == "priority inversion" for finding in first_findings) else []
        proved = "Each task was claimed by one worker at a time." if promises.EXCLUSION in promised else ""
        situations = claim_situations(history, tasks, expires=self.features.expires)
        # The queue must refuse a worker once its task has gone to another one. Count how often it did.
        if promises.OWNER_CHECK in promised and promises.REDELIVERY in promised:
            refusals = sum(map(hold_rules.late_reports, tasks.logs.values()))
            situations["reports_after_the_next_claim"] = refusals
            if refusals:
                results.append(checks.passed("owner_check", refusals=refusals))
        verdict = judged(
            self.name,
            history,
            symptoms,
            situations,
            found=findings,
            one_for_each=["key"],
            others=results,
            proved=proved,
            reasons=hints,
        )
        return msgspec.structs.replace(verdict, engine=ENGINE)

    def holds(self, history: History) -> Iterator[ClaimHold]:
        """Yield each claim."""
        for holds in self._read(history, self.timeout_s).by_task.values():
            yield from holds

    def certain_holds(self, history: History) -> Mapping[str, Sequence[ClaimHold]]:
        """Return the claims of each task, with the timeouts on which an anomaly may rest."""
        return self._read(history, self.certain_timeout_s).by_task

    def findings(self, history: History, timeout_s: float) -> list[Finding]:
        """Return every anomaly that follows if claims last for `timeout_s`."""
        findings, _ = self._examine(history, timeout_s)
        return findings

    def _read(self, history: History, timeout_s: float) -> _ReadClaims:
        """Return the claims of each task, if they last for `timeout_s`."""

        def read() -> _ReadClaims:
            readers: dict[float, ClaimReader] = {}
            by_task = {}
            for log in TaskHistory.of(history).logs.values():
                task_timeout_s = self._timeout_of(log, timeout_s)
                if task_timeout_s not in readers:
                    readers[task_timeout_s] = ClaimReader(history, self.features, task_timeout_s)
                by_task[log.id] = readers[task_timeout_s].holds(log)
            return _ReadClaims(by_task, [symptom for reader in readers.values() for symptom in reader.symptoms])

        return history.derived(("claims", repr(self.features), timeout_s), read)

    def _examine(self, history: History, timeout_s: float) -> tuple[list[Finding], list[Symptom]]:
        """Return the anomalies, and the conflicts that a late report may explain."""
        key = (type(self), repr(self.features), timeout_s)
        anomalies = history.derived(key, partial(self._apply_rules, history, timeout_s))
        return anomalies, self._read(history, timeout_s).symptoms

    def _apply_rules(self, history: History, timeout_s: float) -> list[Finding]:
        """Apply all rules to all tasks."""
        tasks = TaskHistory.of(history)
        claims = self._read(history, timeout_s)
        promised = self.promised
        rules = PromiseRules(promises.TASKS, promised)
        anomalies: list[Finding] = []
        for log in tasks.logs.values():
            if log.is_from_before or log.may_be_two_tasks(promised):
                continue
            holds = claims.by_task[log.id]

            # Leave out the late reports that the queue may have acknowledged and ignored.
            effective = log
            if idempotent := [op for hold in holds for op in hold.idempotent]:
                effective = replace(log, ends=[op for op in log.ends if op not in idempotent])
            anomalies += rules.findings([TaskReading(log, effective, holds, promised, tasks.unknown_open_claims)])

        # Put the kinds first that explain a task's other anomalies.
        anomalies.sort(key=lambda finding: finding.kind not in _CAUSES)
        queue = QueueReading(tasks, promised, history, self.features, timeout_s)
        anomalies += PromiseRules(promises.TASKS, promised, RuleScope.QUEUE).findings([queue])
        return anomalies

    def _timeout_of(self, log: TaskLog, default_s: float) -> float:
        """Return how long the claims of a task last at least.

        The task's own timeout counts only if clients can choose it, and the server dictates none (`ttl_s`). It does not
        count in a life cycle either, which may ask for a longer one: some queues take the timeout from each claim, and
        the other workers ask for the usual one. For the same reason, only the whole protocol promises a test's task
        more than the usual time. A claim that has asked for a time is judged by that.
        """
        if "timeouts" not in self.promised.facts or self.features.ttl_s or is_of_cycle(log.id):
            return default_s
        own_s = min((op.task.timeout_s for op in log.submits if op.task), default=default_s)
        return own_s if self.features == FULL else min(own_s, default_s)


def claim_situations(history: History, tasks: TaskHistory, *, expires: bool = True) -> dict[str, int]:
    """Count the claims that were open while a worker had a task, and the tasks that were completed."""
    held = []
    for log in tasks.logs.values():
        if not expires:
            timeout_ns = UNLIMITED_NS
        elif log.task:
            timeout_ns = int(log.task.timeout_s * 1e9)
        else:  # its timeout is unknown, so no time counts as held
            timeout_ns = 0

        # A worker has the task until its timeout, or until the next attempt to end a claim.
        ends = sorted(op.begin for op in log.ends)
        for grant in log.grants:
            next_end = bisect_left(ends, grant.end)
            held_until_ns = min([grant.begin + timeout_ns, *ends[next_end : next_end + 1]])
            # The key is None, because any claim could have wrongly got this task.
            held.append((None, grant.end, held_until_ns))

    claims = history.operations(("claim",))
    completed = sum(log.completion is not None for log in tasks.logs.values())
    return {"contended_claims": contended(claims, held, by_key=False), "completed_tasks": completed}
