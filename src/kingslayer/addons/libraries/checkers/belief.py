"""The checker of libraries that elect by callbacks: a leader that has a successor is told so in time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.addons.libraries.checkers.workers import name_of
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.words import seconds
from kingslayer.history.causes import Cause
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.verdict import Held, Verdict

GAP_NS: Final = 600_000_000
"""A worker that takes longer for two answers was paused, or the machine stalled."""


@dataclass(slots=True)
class _Reign:
    """An unbroken series of answers in which one worker says that it leads one term."""

    first: RecordedOperation
    last: RecordedOperation

    def held(self) -> Held:
        return Held(self.first.invocation.index, "believes that it leads", self.first.end_ns, self.last.begin_ns)


@dataclass(frozen=True, slots=True)
class OneBeliever:
    """No two workers believe for longer than a deadline that they both lead.

    An operation `lead` asks a worker what its callbacks said last. It succeeds if the worker leads, and its value
    counts the worker's terms.

    Detects: "two leaders at once".

    Cannot detect: two leaders for less than the deadline and GAP_NS; or for longer, if one of them is paused meanwhile.

    Cost: O(n), and one pass over the reigns that overlap for each reign.

    Why it is sound: at each instant, one of the two has lost the leadership, and the library promises to tell it within
    the deadline. Two answers with the same term prove that the worker was not told between them. A worker that does not
    run cannot be told, so the time begins again after a gap in its answers. GAP_NS is added for a stall that is too
    short to show as a gap.

    Args:
        deadline_s: how long an old leader may go on after another one has started.
    """

    deadline_s: float
    name = "one leader"

    def check(self, history: History) -> Verdict:
        """Report the first overlap that is too long. The verdict is unknown unless two workers have led."""
        reigns = _reigns(history)
        finding = next(self._overlaps(reigns), None)
        leaders = {reign.first.who for reign in reigns}
        if finding is None and len(leaders) < 2:
            reason = f"{'only one' if leaders else 'no'} worker was told that it leads, and a verdict needs 2"
            return Verdict(status="unknown", reasons=(reason,), cause=Cause.TOO_FEW_OPERATIONS)
        limit_s = self.deadline_s + GAP_NS / 1e9
        proved = f"{len(leaders)} workers led, and no two of them at once for more than {limit_s:g} s."
        return verdict_of(self.name, filter(None, [finding]), proved=proved, situations={"leaders": len(leaders)})

    def _overlaps(self, reigns: Sequence[_Reign]) -> Iterator[Finding]:
        """Yield a finding for each two reigns that overlap for longer than the deadline plus GAP_NS."""
        active: list[_Reign] = []
        for new in sorted(reigns, key=lambda reign: reign.first.end_ns):
            deadline_ns = new.first.end_ns + int(self.deadline_s * 1e9) + GAP_NS
            active = [old for old in active if old.last.begin_ns > deadline_ns]
            if new.last.begin_ns > deadline_ns:
                yield from (self._finding(old, new) for old in active)
                active.append(new)

    def _finding(self, old: _Reign, new: _Reign) -> Finding:
        """Return the anomaly of two workers that both believed for too long that they led."""
        overlap_ns = min(old.last.begin_ns, new.last.begin_ns) - new.first.end_ns
        since, begin, length = seconds(old.first.end_ns, new.first.end_ns, overlap_ns)
        why = f"neither was told to stop within the deadline of {self.deadline_s:g} s"
        summary = (
            f"{name_of(old.first)} led from {since}, and {name_of(new.first)} from {begin}. Both went on for "
            f"{length}: {why}"
        )
        events = events_of(old.first, new.first, old.last, new.last)
        return Finding(
            "two leaders at once", summary, events, wrong=old.last, why=f"But {why}.", holds=(old.held(), new.held())
        )


def _reigns(history: History) -> list[_Reign]:
    """Group each worker's successful `lead` calls. Any other call, a new term or a long gap ends a reign."""
    reigns: list[_Reign] = []
    reign_by_worker: dict[str, _Reign] = {}
    for operation in history.operations():
        reign = reign_by_worker.pop(operation.who, None)
        answer = operation.answer
        if operation.invocation.f != "lead" or not answer:
            continue
        is_same_term = reign and reign.last.answer and reign.last.answer.value == answer.value
        if reign is None or not is_same_term or operation.end_ns - reign.last.begin_ns > GAP_NS:
            reign = _Reign(operation, operation)
            reigns.append(reign)
        reign.last = operation
        reign_by_worker[operation.who] = reign
    return reigns
