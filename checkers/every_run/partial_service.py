"""Finds the signs that a majority has served only some keys, or only some requests, while a fault was active.

They accuse nobody: each shard may have an election of its own, and a slow machine fails requests, too. But such a time
is no evidence that the majority keeps serving.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from kingslayer.checkers.every_run.serving import Answers, Period, has_seen_state, is_redirected
from kingslayer.checkers.words import show
from kingslayer.history.failures import was_held_back
from kingslayer.history.history import RecordedOperation
from kingslayer.history.op import freeze

FAILURES_MIN: Final = 3
"""Fewer failures may be the first requests on connections that the fault has broken."""
FAILED_SHARE_MAX: Final = 0.1
"""This is well below the share of one node's keys, in a cluster of up to seven nodes."""


def why_partial(period: Period, changes: Sequence[RecordedOperation], answers: Answers) -> str:
    """Return how the nodes that served in a period have failed other changes; empty if they have not.

    Args:
        changes: the completed ones, in the order of their invocations.
    """
    tries = _since_first_success([op for op in changes if period.has(op) and not was_held_back(op.events[-1])])
    return _unserved_key(tries, answers) or _many_failures(period, tries, answers) or _hangs(period, changes, answers)


def _since_first_success(tries: Sequence[RecordedOperation]) -> list[RecordedOperation]:
    """Return the tries on each node after it has made a change. That leaves out the failover, and all followers."""
    first_ns: dict[str | None, int] = {}
    for op in tries:
        if op.answer:
            first_ns[op.invocation.node] = min(op.end_ns, first_ns.get(op.invocation.node, op.end_ns))
    return [op for op in tries if op.invocation.node in first_ns and op.begin_ns >= first_ns[op.invocation.node]]


def _unserved_key(tries: Sequence[RecordedOperation], answers: Answers) -> str:
    """Describe a key whose last tries have all failed. A redirect fails, too: it may point to the node that is away."""
    failures_in_a_row = Counter[Any]()
    for op in tries:
        key = freeze(op.invocation.key)
        if has_seen_state(op):
            del failures_in_a_row[key]
        elif key is not None and not answers.may_be_served(op):
            failures_in_a_row[key] += 1

    for key, count in failures_in_a_row.most_common(1):
        if count >= FAILURES_MIN:
            return f"the last {count:,} changes of {show(key)} failed"
    return ""


def _many_failures(period: Period, tries: Sequence[RecordedOperation], answers: Answers) -> str:
    """Describe the failures in the second half of a period, if they are many. This also covers keys with one try."""
    middle_ns = (period.begin_ns + period.end_ns) // 2
    late = [op for op in tries if op.begin_ns >= middle_ns and not is_redirected(op)]
    failed = sum(not answers.may_be_served(op) for op in late)
    if failed < FAILURES_MIN or failed <= FAILED_SHARE_MAX * len(late):
        return ""
    return f"{failed:,} of the last {len(late):,} changes failed"


def _hangs(period: Period, changes: Sequence[RecordedOperation], answers: Answers) -> str:
    """Describe the changes that hung from soon after the first success until the heal, while no other succeeded."""
    successes_ns = [op.end_ns for op in changes if op.answer and period.has(op)]
    if not successes_ns:
        return ""
    middle_ns = (min(successes_ns) + period.end_ns) // 2
    if max(successes_ns) >= middle_ns:
        return ""

    serving_nodes = {op.invocation.node for op in changes if op.answer and period.has(op)}
    early = (
        op for op in changes if min(successes_ns) <= op.begin_ns < middle_ns and op.invocation.node in serving_nodes
    )
    hanging = sum(op.events[-1].time > period.end_ns and op.invocation.f not in answers.waiting for op in early)
    return f"{hanging:,} changes hung until the heal, and no further one succeeded" if hanging >= FAILURES_MIN else ""
