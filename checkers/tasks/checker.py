"""The checker of tasks: one worker at a time claims a task, and the task is completed once and never lost."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, partial
from typing import Final

from kingslayer.api.facet_values import TRIAL_PREFIX
from kingslayer.api.features import EXHAUSTIVE_CLAIMS, FULL, LASTING_STATUS, Features
from kingslayer.checkers.findings import Finding, first_of_each, verdict_of
from kingslayer.checkers.locks.hold import UNLIMITED_NS
from kingslayer.checkers.situations import contended
from kingslayer.checkers.tasks import hold_rules
from kingslayer.checkers.tasks.choice import wrong_choices
from kingslayer.checkers.tasks.claim_holds import ClaimHold, ClaimReader
from kingslayer.checkers.tasks.operations import TaskHistory
from kingslayer.checkers.tasks.rules import rules_of
from kingslayer.history import checks
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict

ENGINE: Final = "certain holds"
SHORTEST_S: Final = 0.25
"""If a description gives no timeout, an anomaly assumes only that claims last this long."""

_CAUSES: Final = ("claimed after its completion", "double claim")
"""These anomalies come first, because they explain the others of their task."""
_CHOICES: Final = {"priority inversion": "priorities", "task withheld": EXHAUSTIVE_CLAIMS}
"""The wrong answers to a claim, each with what rules it out. In other queues, a claim may lose a race."""
_BY_DESIGN: Final = {
    "stale completion accepted": 'answers a former owner with success, state without = ["owner_check"]',
    "stale claim accepted": 'answers a former owner with success, state without = ["owner_check"]',
    "completed twice": 'answers a former owner with success, state without = ["owner_check"]',
    "priority inversion": "takes the smallest number first, send {task.rank} as the priority",
}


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

    Cannot detect: tasks that are never handed out, which Redelivery finds. Without `owner_check`: a double claim while
    the failure of a former owner may have arrived. Without `exact_retries`: too many retries after timeouts, which many
    queues do not count. Preferred workers and affinity, which a service may ignore.

    Cost: O(n log n), and quadratic in the claims and statuses of one task. Each claim that names no task also looks at
    the available tasks of a greater priority. There are few of them if the service is right.

    Why it is sound:

    - Only operations that the service answered accuse it. Clocks differ by at most CLOCKS_AGREE.
    - Holds conflict as in OneHolder. A claim lasts for its timeout from when it was *sent*, or a heartbeat that
      returned in time. It may end once an operation that ends it is invoked, or its connection may have closed.
    - A service that checks owners accepts a report only if no other claim came in between, so there a late heartbeat
      counts, too. Otherwise a completion counts only if it returned while the claim was certain.
    - A claim with a greater epoch came later, so it excludes the completion of a smaller one, whichever came first.
    - A task counts as available only if its submit returned before the claim was invoked, and if no operation that
      names it, of whatever outcome, was invoked before the claim returned. Each claim of unknown outcome may have taken
      one such task at any time. Tasks with affinity, or with other preferred workers, do not count.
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

    def check(self, history: History) -> Verdict:
        """Decide every task; report the first anomaly of each.

        Raises:
            HistoryError: an operation is not one on tasks, its value is malformed, or the history's events do not pair.
        """
        features = self.features
        tasks = TaskHistory(history, needs_epochs="epochs" in features)
        found = first_of_each(self.findings(history, tasks, SHORTEST_S if self.is_guess else self.timeout_s), "key")
        results = []
        for doubt in first_of_each(self.findings(history, tasks, self.timeout_s)) if self.is_guess else ():
            why = f"if claims last for {self.timeout_s:g} s, then {doubt.summary}. Give their timeout as ttl_s"
            results.append(checks.not_checked(self.name, why))
        hints = dict.fromkeys(f"if the service {_BY_DESIGN[each.kind]}" for each in found if each.kind in _BY_DESIGN)
        proved = "Each task was claimed by one worker at a time." if "exclusion" in features else ""
        situations = claim_situations(history, tasks, expires=features.expires)
        if "owner_check" in features and features.expires and not features.is_at_most_once:
            situations["reports_after_the_next_claim"] = sum(map(hold_rules.late_reports, tasks.logs.values()))
        return verdict_of(
            self.name, found, engine=ENGINE, proved=proved, reasons=hints, checks=results, situations=situations
        )

    def holds(self, history: History) -> Iterator[ClaimHold]:
        """Yield each claim."""
        reader = ClaimReader(history, self.features, self.timeout_s)
        for log in TaskHistory(history).logs.values():
            yield from reader.holds(log)

    def findings(self, history: History, tasks: TaskHistory, timeout_s: float) -> list[Finding]:
        """Return every anomaly that follows if claims last for `timeout_s`."""
        features, found = self.features, []
        rules, readers = rules_of(features), cache(partial(ClaimReader, history, features))
        has_own_timeouts = "timeouts" in features and not features.ttl_s
        has_only_our_claims = features.keeps(LASTING_STATUS, EXHAUSTIVE_CLAIMS)
        for log in (log for log in tasks.logs.values() if not log.id.startswith(TRIAL_PREFIX)):
            own_s = [op.task.timeout_s for op in log.submits if op.task and has_own_timeouts]
            found += [finding for rule in rules for finding in rule(log)]
            found += hold_rules.of_task(log, readers(min(own_s, default=timeout_s)).holds(log), features)
            found += hold_rules.claimed_by_nobody(log, tasks.unknown_open_claims) if has_only_our_claims else ()
        found.sort(key=lambda finding: finding.kind not in _CAUSES)
        if kinds := [kind for kind, needs in _CHOICES.items() if features.keeps(needs)]:
            found += [finding for finding in wrong_choices(tasks) if finding.kind in kinds]
        return found


def claim_situations(history: History, tasks: TaskHistory, *, expires: bool = True) -> dict[str, int]:
    """Count the claims that were open while a worker had a task, and the tasks that were completed."""
    held = []
    for log in tasks.logs.values():
        timeout_ns = UNLIMITED_NS if not expires else int(log.task.timeout_s * 1e9) if log.task else 0
        ends = sorted(op.begin for op in log.ends)
        for grant in log.grants:
            at = bisect_left(ends, grant.end)
            held.append((None, grant.end, min([grant.begin + timeout_ns, *ends[at : at + 1]])))
    claims = history.operations(("claim",))
    completed = sum(log.completion is not None for log in tasks.logs.values())
    return {"contended_claims": contended(claims, held, by_key=False), "completed_tasks": completed}
