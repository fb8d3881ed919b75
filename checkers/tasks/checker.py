"""The checker of tasks: one worker at a time claims a task, and the task is completed once and never lost."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final

from kingslayer.checkers.findings import Finding, first_of_each, verdict_of
from kingslayer.checkers.leases.lifetimes import UNLIMITED_NS
from kingslayer.checkers.situations import contended
from kingslayer.checkers.tasks.choice import wrong_choices
from kingslayer.checkers.tasks.operations import TaskHistory
from kingslayer.checkers.tasks.rules import RULES
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict

ENGINE: Final = "claims as intervals"


class Claims:
    """The promises of kingslayer.api.facets.Tasks.

    Detects, for each task:

    - "double claim": two claims at one epoch, or a second claim while the first one certainly existed.
    - "epoch went back", "stale status", "wrong result", "phantom task" (nobody had submitted it), "submitted twice".
    - "stale completion accepted" and "stale claim accepted": the service accepted a completion (or a failure, an offer
      or a steal) of a claim although there was a newer claim.
    - "completed twice", "claim ended twice", "claimed after its completion", "lost task", "completion lost".
    - "too many retries", "constraint broken" (capabilities, excluded workers), "claimed after its deadline".

    Detects, between tasks: "priority inversion", and "task withheld": the service said that there is nothing to claim,
    although there was a task.

    Cannot detect: a claim that outlives its timeout; tasks that are never done, which is a matter of liveness;
    preferred workers and affinity, which a service may ignore; a wrong choice that claims of unknown outcome may have
    made right; anything about a service whose clock differs from the harness's by more than CLOCKS_AGREE.

    Cost: O(n log n), sorting. Each claim that names no task also looks at the available tasks of a greater priority
    whose capabilities its worker has. There are few of them if the service is right.

    Why it is sound:

    - The service knows no task at first. Only operations that succeeded accuse it, and claims that failed with the
      answer that there is nothing to claim.
    - A granted claim exists at least from its return until its timeout, counted from its *invocation*, or until anybody
      *invokes* an operation that ends it. Closing a client ends no claim. A claim with a greater epoch came later. So
      if it returned before that end, it was granted while the first one existed. If a claim was asked for after another
      one's return and its epoch is not greater, the order of epochs is broken.
    - A completed task is never claimed again. So a completion and a claim at a greater epoch exclude each other,
      whichever came first.
    - Deadlines count from the submit's return.
    - A task counts as available only if its submit returned before the claim was invoked, and if no operation that
      names it, of whatever outcome, was invoked before the claim returned. Each claim of unknown outcome may have taken
      one such task at any time, so there must be more available tasks than such claims. Tasks with affinity, or with
      other preferred workers, do not count, because a service may pass over them.
    - Rules that depend on what was submitted are skipped for a task that may have been submitted more than once.
    """

    name = "claims"

    def check(self, history: History) -> Verdict:
        """Decide every task; report the first anomaly of each.

        Raises:
            HistoryError: an operation is not one on tasks, its value is malformed, or the history's events do not pair.
        """
        tasks = TaskHistory(history, needs_epochs=True)
        found, situations = first_of_each(findings(tasks), "key"), claim_situations(history, tasks)
        proved = "No task was lost, and each was claimed by one worker at a time and completed at most once."
        return verdict_of(self.name, found, engine=ENGINE, proved=proved, situations=situations)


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


def findings(tasks: TaskHistory) -> Iterator[Finding]:
    """Yield every anomaly, in no particular order."""
    for log in tasks.logs.values():
        for rule in RULES:
            yield from rule(log)
    yield from wrong_choices(tasks)
