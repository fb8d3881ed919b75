"""The checker of delivery without a status: each task is handed out to a worker."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise

from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.functions.holders import holds_of
from kingslayer.checkers.words import seconds
from kingslayer.history import History, Operation
from kingslayer.verdict import Verdict


@dataclass(frozen=True, slots=True)
class Delivery:
    """Each submitted task is handed out. If claims expire, it is handed out again after its first worker died.

    Detects: "lost task": a task waits, and idle workers are told for `wait_s` that there is none.

    Cannot detect: the loss of a task that failed or was claimed twice, since no number of retries is promised; as many
    losses as there are claims of unknown outcome, where the verdict is unknown.

    Cost: O(n).

    Why it is sound: only acknowledged submissions count. Each claim of unknown outcome may have taken one task, so more
    tasks than that must be missing. One empty answer proves nothing, because a claim may lose a race. The wait begins
    with the first empty answer after all other work. Each answer adds at most a tenth of `wait_s` to it, so a machine
    that stalls does not use it up.

    Args:
        wait_s: how long idle workers may have to ask for a task, including the timeout of a claim.
    """

    wait_s: float
    name = "delivery"

    def check(self, history: History) -> Verdict:
        """Report the first missing task. The verdict is unknown if the workers did not ask for long enough."""
        missing = _missing(history)
        if len(missing) <= sum(claim.outcome == "info" for claim in history.operations(["claim"])):
            reason = f"{len(missing)} tasks are missing, but claims that raised an exception may have taken them"
            return Verdict(status="unknown", reasons=(reason,)) if missing else verdict_of(self.name, ())
        busy_ns = max(operation.end_ns for operation in history.operations() if operation.answer)
        empty = [
            claim
            for claim in history.operations(["claim"])
            if claim.begin_ns > busy_ns and claim.completion and claim.completion.observed is None
        ]
        if sum(min((b.begin_ns - a.begin_ns) / 1e9, self.wait_s / 10) for a, b in pairwise(empty)) < self.wait_s:
            return Verdict(status="unknown", reasons=(f"the run ended while {len(missing)} tasks were waiting",))
        task, cause = missing[0].invocation.key, missing[0]
        at, first, last = seconds(cause.end_ns, empty[0].begin_ns, empty[-1].end_ns)
        what = "was submitted" if cause.invocation.f == "submit" else "lost its worker"
        summary = (
            f"the task {task} {what} at {at}, and no worker got it afterwards: {len(empty):,} claims from {first} to "
            f"{last} found no task (tasks missing: {len(missing)})"
        )
        return verdict_of(self.name, [Finding("lost task", summary, events_of(cause, empty[0], empty[-1]), task)])


def _missing(history: History) -> list[Operation]:
    """Return for each task that still waits the operation since which it does: its submission, or a worker's death."""
    claims = holds_of(history, None)
    never = [each for each in history.operations(["submit"]) if each.answer and each.invocation.key not in claims]
    dead = [each for each in history.operations(["die"]) if each.answer and len(claims[each.invocation.key]) == 1]
    return never + dead
