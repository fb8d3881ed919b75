"""The checker that reports what weakens a run of a library's workers: hangs, unknown outcomes and missed faults."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.addons.libraries.checkers.workers import name_of
from kingslayer.checkers.every_run.stats import op_table
from kingslayer.history.causes import Cause
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.op import HEAL, OPEN_TIMED_OUT, TIMED_OUT
from kingslayer.history.verdict import Verdict

CALLS_MIN: Final = 5
_TIMEOUTS: Final = (TIMED_OUT, f"no connection: {OPEN_TIMED_OUT}", f"no connection: {TIMED_OUT}")
_OF_CONNECTIONS: Final = re.compile(
    r"connect|broken ?pipe|eof|incomplete ?read|socket|ssl|transport|closed|unavailable|unreachable|killed|cancelled",
    re.IGNORECASE,
)
"""Such an error says nothing of what the server did, so it is not a refusal."""


@dataclass(frozen=True, slots=True)
class Outcomes:
    """The calls had answers, and the faults took place.

    Detects: nothing that is an anomaly. It remarks on a worker that hangs without a fault, on a method of which most
    outcomes are unknown, and if faults of connections hit none. The verdict is unknown if faults were planned, and none
    could be injected.

    Cannot detect: why a worker hangs.

    Cost: O(n), and one pass over the faults for each call that timed out.

    Why it is sound: it accuses nobody.

    Args:
        patience_s: how long a call may take.
    """

    patience_s: float
    name = "outcomes"

    def check(self, history: History) -> Verdict:
        """Return the remarks as reasons."""
        troubled = [op for op in history.operations() if op.completion and op.completion.error]
        reasons = (*self._hangs(history, troubled), *_mostly_unknown(history, troubled), *_idle_links(history))
        if history.missed and not history.faults:
            return Verdict(
                status="unknown",
                reasons=("none of the planned faults could be injected", *reasons),
                cause=Cause.FAULT_MISSED,
            )
        return Verdict(status="valid", reasons=reasons, situations={"calls": len(history.columns)})

    def _hangs(self, history: History, troubled: Sequence[RecordedOperation]) -> Iterator[str]:
        """Yield a remark on the first call that timed out although no fault was active during its wait."""
        for op in troubled:
            assert op.completion is not None
            error = str(op.completion.error)
            end_ns = op.completion.time
            if error in _TIMEOUTS and not any(
                fault.inject_ns <= end_ns and end_ns - self.patience_s * 1e9 <= (fault.end_ns or NEVER_COMPLETES)
                for fault in history.faults
            ):
                what = op.invocation.f if error == TIMED_OUT else "the making of its object"
                yield f"{name_of(op)} hangs: {what} did not end within the patience of {self.patience_s:g} s"
                return


def _mostly_unknown(history: History, troubled: Sequence[RecordedOperation]) -> Iterator[str]:
    """Yield a remark on each method whose calls mostly ended with an unknown outcome, not counting timeouts."""
    for f, counts in op_table(history).items():
        unknown = [op for op in troubled if (op.invocation.f, op.outcome) == (f, "info")]
        errors = Counter(str(op.events[-1].error) for op in unknown if op.events[-1].error != TIMED_OUT)
        if counts.invoke >= CALLS_MIN and 2 * errors.total() > counts.invoke:
            error = errors.most_common(1)[0][0]
            first_ns = next(op.events[-1].time for op in unknown if op.events[-1].error == error)
            may_be_refusal = not _OF_CONNECTIONS.search(error) and all(
                first_ns < fault.inject_ns for fault in history.faults
            )
            advice = ": if the library refuses in this way, name it in refusals" if may_be_refusal else ""
            share = f"{errors.total():,} of {counts.invoke:,} calls of {f}"
            yield f"{share} have an unknown outcome, mostly after {error}{advice}"


def _idle_links(history: History) -> Iterator[str]:
    """Yield a remark if the run had connection faults, and none of them hit a connection."""
    heal_evidence = (
        op.value.get("evidence") for op in history.non_client_events if op.f == HEAL and isinstance(op.value, dict)
    )
    connections_hit = [
        evidence["connections"]
        for evidence in heal_evidence
        if isinstance(evidence, dict) and "connections" in evidence
    ]
    if connections_hit and not any(connections_hit):
        yield f"none of the {len(connections_hit)} faults of connections hit a connection of a worker"
