"""Names the hit of the fault `statement` that most likely caused an anomaly. That is a suspect, and changes no verdict.

The relay does not know for which request a replica sends a statement. So a hit is matched with an operation that was
open on that node. A statement that often comes while none is open belongs to a background job.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.checkers.words import seconds
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import FIND_LEADER, STRUCK, freeze
from kingslayer.history.verdict import Anomaly
from kingslayer.primitives import roles

OWN_SHARE: Final = 0.9
"""A statement is sent for clients if an operation was open at this share of its hits. A client may have timed out."""
NEAR_NS: Final = 2_000_000_000
"""A hit without a key is likelier the cause if it comes this soon after the key's last success."""
_DEEDS: Final = {
    "refuse": "refused",
    "lose": "lost the answer to",
    "delay": "delayed",
    "vanish": "killed the replica at",
    "conflict": "reported a conflict at",
    "silence": "withheld the answer to",
    "start": "failed",
}
_ON_KEY: Final = 3
"""A hit in an operation on the anomaly's key outranks any hit without a key."""


class Struck(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of an event `struck`. `held_ns` is how long the statement was delayed."""

    time_ns: int
    action: str
    statement: str
    held_ns: int = 0


@dataclass(eq=False)
class _Hit:
    node: str
    struck: Struck
    open: list[RecordedOperation] = field(default_factory=list)
    operation: RecordedOperation | None = None

    @property
    def effect_ns(self) -> int:
        return self.struck.time_ns + self.struck.held_ns

    @property
    def cause(self) -> tuple[str, str]:
        return self.struck.action, self.struck.statement


def with_statements(anomalies: Sequence[Anomaly], unreported: Sequence[Anomaly], history: History) -> list[Anomaly]:
    """Return the anomalies, each with a sentence about its likeliest hit, if it has any."""
    events = (op for op in history.non_client_events if op.f == STRUCK)
    hits = sorted((_Hit(op.node or "", history.value(op, Struck)) for op in events), key=lambda hit: hit.struck.time_ns)
    if not hits:
        return [*anomalies]

    # kingslayer's own search for the leader is open most of the time, and makes no node send a statement.
    operations = [op for op in history.operations() if op.invocation.f != FIND_LEADER]
    _match(hits, operations)
    by_key = defaultdict(list)
    for operation in operations:
        by_key[_key_of(operation)].append(operation)
    suspects = [_suspects(anomaly, hits, by_key, history) for anomaly in (*anomalies, *unreported)]

    # Among equal suspects, prefer the one that explains most anomalies, and then the one that was rarely hit.
    votes = Counter(cause for candidates in suspects for cause in {hit.cause for hit in candidates})
    totals = Counter(hit.cause for hit in hits)
    named = []
    for anomaly, candidates in zip(anomalies, suspects, strict=False):
        hit = max(candidates, key=lambda hit: (votes[hit.cause], -totals[hit.cause]), default=None)
        named.append(replace(anomaly, summary=f"{anomaly.summary}. {_sentence(hit)}") if hit else anomaly)
    return named


def _match(hits: Sequence[_Hit], operations: Sequence[RecordedOperation]) -> None:
    """Give each hit the operation for which its statement was probably sent."""
    times_ns = [hit.struck.time_ns for hit in hits]
    for operation in operations:
        end_ns = operation.completion.time if operation.completion else NEVER_COMPLETES
        for hit in hits[bisect_left(times_ns, operation.begin_ns) : bisect_right(times_ns, end_ns)]:
            if hit.node == operation.invocation.node and hit.effect_ns <= operation.end_ns:
                hit.open.append(operation)

    by_statement = defaultdict(list)
    for hit in hits:
        if hit.struck.action != "start":
            by_statement[hit.struck.statement].append(hit)
    for statement_hits in by_statement.values():
        during_operations = [hit for hit in statement_hits if hit.open]
        is_background_statement = len(during_operations) < OWN_SHARE * len(statement_hits)
        if is_background_statement:
            continue
        # Older operations may be waiting for a lock, or for another delayed statement. So the youngest ones vote.
        votes = Counter(hit.open[-1].invocation.f for hit in during_operations)
        for hit in during_operations:
            # Choose the youngest open operation whose name has at least a quarter as many votes as the winner.
            plausible = [op for op in hit.open if 4 * votes[op.invocation.f] >= max(votes.values())]
            hit.operation = (plausible or hit.open)[-1]


def _key_of(operation: RecordedOperation) -> Any:
    """Return an operation's key. Only its answer tells the task of a claim."""
    value = operation.answer.value if operation.answer else None
    if isinstance(value, dict) and "task" in value:
        return freeze(value["task"])
    return freeze(operation.events[-1].key)


def _suspects(
    anomaly: Anomaly, hits: Sequence[_Hit], by_key: dict[Any, list[RecordedOperation]], history: History
) -> list[_Hit]:
    """Score each hit as a cause of an anomaly. Return the hits with the best score, the earliest first."""
    witness = [history.events[index] for index in anomaly.witness if 0 <= index < len(history.events)]
    if not witness:
        return []
    first_ns = min(op.time for op in witness)
    last_ns = max(op.time for op in witness)
    key = freeze(anomaly.key)
    # The proof that a key is stuck begins long after the cause, which follows the key's last grant.
    of_key = by_key.get(key, []) if key is not None else []
    successes = [op for op in of_key if op.answer and op.begin_ns <= first_ns]
    grants = [op for op in successes if op.invocation.f in roles.CONTESTED_TAKES] or successes
    since_ns = grants[-1].begin_ns if grants else first_ns

    # Each restart repairs the start before it, so only a node's last one can have done lasting harm.
    last_starts = {hit.node: hit for hit in hits if hit.struck.action == "start" and hit.effect_ns <= last_ns}
    scores: dict[_Hit, float] = dict.fromkeys(last_starts.values(), 1)
    for hit in hits:
        if hit.effect_ns > last_ns or hit.struck.action == "start":
            continue
        operation = hit.operation
        is_in_proof = operation is not None and operation.invocation.index in anomaly.witness
        hit_key = None if operation is None else _key_of(operation)
        has_key = hit_key is not None
        is_on_key_since_grant = has_key and hit_key == key and since_ns <= hit.effect_ns
        if operation and (is_in_proof or is_on_key_since_grant):
            # A replica that reports the error has done nothing wrong yet.
            hides_error = operation.outcome != "info" and hit.struck.action != "delay"
            is_late = hit.struck.time_ns < since_ns or hit.struck.held_ns >= NEAR_NS
            scores[hit] = _ON_KEY + is_in_proof + 2 * (hides_error or is_late)
        elif not has_key and (since_ns <= hit.effect_ns or hit.struck.action == "silence"):
            # A background job's hit gets one more point, unless it came long after the key's last grant.
            scores[hit] = 1 + (operation is None and hit.effect_ns < since_ns + NEAR_NS)

    # Clients keep asking for a stuck key, so the statement that asks is hit again and again, and refusing it does
    # no harm. So break ties in favour of a statement that was hit once, and then of a hit that is no refusal.
    on_key = [hit for hit, score in scores.items() if score == _ON_KEY]
    repeats = Counter(hit.struck.statement for hit in on_key)
    for hit in on_key:
        if repeats[hit.struck.statement] == 1:
            scores[hit] += 0.5
        elif hit.struck.action not in ("refuse", "conflict"):
            scores[hit] += 0.25

    best_score = max(scores.values(), default=0)
    return [hit for hit, score in scores.items() if score == best_score]


def _sentence(hit: _Hit) -> str:
    struck = hit.struck
    if hit.operation:
        place = f"the {hit.operation.invocation.f} of {hit.operation.who}"
    else:
        place = "the replica's start" if struck.action == "start" else "a background job"
    deed = _DEEDS.get(struck.action, "hit")
    return (
        f"Likely cause: the fault {deed} `{struck.statement}` in {place}, on {hit.node} at {seconds(struck.time_ns)[0]}"
    )
