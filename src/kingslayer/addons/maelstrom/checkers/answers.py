"""The checkers of single answers: an echo is the same, and enough requests succeed."""

from __future__ import annotations

from typing import Any

from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.linearizability.operations import require_known
from kingslayer.checkers.words import show
from kingslayer.history.failures import was_held_back
from kingslayer.history.history import History
from kingslayer.history.stalls import stalls
from kingslayer.history.verdict import Verdict


class EchoChecker:
    """Each `echo` returns the text that it sent.

    Detects: "wrong echo".

    Cannot detect: requests without an answer. Availability counts them.

    Cost: one pass over the operations.

    Why it is sound: it compares the two texts, and the promise is about nothing else.
    """

    name = "echo"

    def __init__(self, **_: object) -> None:
        """Ignore the search limits: this checker does not search."""

    def check(self, history: History) -> Verdict:
        """Compare each answer with its request.

        Raises:
            UsageError: there is another operation.
        """
        require_known(history, self.name, ["echo"])
        findings = [
            Finding("wrong echo", f"{op.who} sent {show(sent)} and got back {show(echo)}", op.events)
            for op in history.operations(["echo"])
            if op.answer and (echo := _echoed(op.answer.value)) != (sent := op.invocation.value)
        ]
        proved = "Each echo returned what was sent."
        situations = {"echoes": history.counts().ok}
        return verdict_of(self.name, findings, engine=self.name, proved=proved, situations=situations)


def _echoed(answer: Any) -> Any:
    """Return the text of an answer. Maelstrom records the whole body of the reply."""
    return answer.get(":echo", answer.get("echo", answer)) if isinstance(answer, dict) else answer


class SuccessShare:
    """A certain share of all operations succeeds.

    Detects: "unavailable": too many operations were refused, or had no answer in time.

    Cannot detect: answers that are slow, but come before the timeout.

    Cost: the operations that did not succeed, times the stalls.

    Why it is sound: the share is promised. Operations that the end of the run cut off do not count. If the share is
    missed only because of unknown outcomes during a stall of the machine, the verdict is unknown.

    Args:
        share: from 0 to 1.
    """

    name = "availability"

    def __init__(self, share: float) -> None:
        self._share = share

    def check(self, history: History) -> Verdict:
        """Count the operations that did not succeed."""
        ended = [(op, end) for op in history.operations() if (end := op.completion) and not was_held_back(end)]
        failed = [(op, end) for op, end in ended if end.type != "ok"]
        ok = len(ended) - len(failed)
        if not failed or ok / len(ended) >= self._share:
            return Verdict(status="valid", situations={"requests": len(ended)})

        stalled = stalls(history)
        unexcused = [
            (op, end)
            for op, end in failed
            if end.type == "fail"
            or not any(
                op.begin_ns <= stall_end_ns and stall_begin_ns <= end.time
                for stall_begin_ns, stall_end_ns, _ in stalled
            )
        ]
        summary = f"{ok:,} of {len(ended):,} operations succeeded, and {100 * self._share:g} % must"
        if (len(ended) - len(unexcused)) / len(ended) >= self._share:
            return Verdict(status="unknown", reasons=(f"{summary}, but the machine stalled meanwhile",))

        op, end = unexcused[0]
        summary += f". The first that did not succeed, of {op.who}, ended with: {end.error}"
        return verdict_of(self.name, [Finding("unavailable", summary, op.events)])
