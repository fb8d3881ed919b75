"""Withholds the anomalies that an open question about the set-up could explain. Such a run is UNKNOWN.

The run records each such question as a doubt. For example, a compose service that was not started may be the reaper
that would have redelivered a task.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.doubts import Doubt
from kingslayer.history.history import History
from kingslayer.history.op import DOUBT, RUN
from kingslayer.history.verdict import Verdict


def with_doubts(verdicts: Sequence[Verdict], history: History) -> list[Verdict]:
    """Return the checkers' verdicts without what the run's doubts explain, and one more that names the doubts."""
    doubts = [history.value(op, Doubt) for op in history.non_client_events if (op.process, op.f) == (RUN, DOUBT)]
    result = list(verdicts)
    for doubt in doubts:
        result = [_without_explained(verdict, doubt) for verdict in result]

    # Some doubts are listed as gaps even if they explain no anomaly. A doubt about old data is not, because it is
    # rarely justified.
    shown = tuple(doubt.text for doubt in doubts if doubt.is_always_shown)
    if shown:
        gaps = tuple(checks.gap("set-up", text) for text in shown)
        result.append(Verdict(status="valid", reasons=shown, checks=gaps))
    return result


def _without_explained(verdict: Verdict, doubt: Doubt) -> Verdict:
    """Replace the anomalies that a doubt explains by a missing check, so that they neither accuse nor pass."""
    explained = [anomaly for anomaly in verdict.anomalies if doubt.explains(anomaly.kind)]
    if not explained:
        return verdict

    first = explained[0]
    why = f"{first.summary.rstrip('.')}. That is no proof: {doubt.text}"
    remaining = tuple(anomaly for anomaly in verdict.anomalies if not doubt.explains(anomaly.kind))
    # The failed checks may name the explained anomalies, so one for the remaining anomalies replaces them.
    listed = [check for check in verdict.checks if check.result is not checks.CheckResult.FAILED]
    listed.append(checks.not_checked(first.checker, why))
    if remaining:
        listed.append(checks.failed(first.checker, (anomaly.kind for anomaly in remaining)))
    else:
        verdict = replace(verdict, status="unknown", cause=Cause.UNDECIDED)
    unreported = tuple(anomaly for anomaly in verdict.unreported if not doubt.explains(anomaly.kind))
    reasons = (why, *verdict.reasons)
    return replace(verdict, anomalies=remaining, unreported=unreported, checks=tuple(listed), reasons=reasons)
