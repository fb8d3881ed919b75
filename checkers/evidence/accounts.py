"""Accounts for each answer that contradicts the sentence of a promise.

Such an answer is one of three things:

- Part of an anomaly, because a rule has found one on its key. The promise is broken, and the anomaly is still one bug.
- Excused, by a line of `without` or by an `Allowance`. The row of the promise counts it.
- Neither. Then the promise and the run are unknown.

Detects: a promise that would count as held, although an answer contradicts it and no rule has said so.
Cannot detect: a missing answer, such as a task that never comes back. Only the rules judge those.
Cost: for each contradiction, linear in the holds of its key.
Why it is sound: it never accuses; it only withholds the verdict valid.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.checkers.evidence.pieces import Contradicts
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.premises import forbidden
from kingslayer.checkers.words import seconds, show
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history import checks
from kingslayer.history.evidence import Contradictions, merged
from kingslayer.history.history import History
from kingslayer.history.kinds import Freedom, about
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Anomaly, Premise, Verdict
from kingslayer.promises.row import Promise
from kingslayer.release import REPORT_IT

NAME: Final = "sentences"


class Accounts:
    """The contradictions of one run. `verdict` is that of its checkers."""

    def __init__(self, history: History, verdict: Verdict) -> None:
        self._history = history
        self._freedoms = freedoms_of(history)
        self._of_checkers = verdict.contradictions
        # A checker reports only some of its anomalies. A reported one of the same kind stands for each of the others.
        self._kinds_by_key: dict[Any, set[str]] = defaultdict(set)
        for anomaly in (*verdict.anomalies, *verdict.unreported):
            self._kinds_by_key[freeze(anomaly.key)].add(anomaly.kind)

        self._broken_by_key: dict[Any, dict[str, None]] = defaultdict(dict)
        self._excused: dict[str, Counter[str]] = defaultdict(Counter)
        self._unexplained: dict[Promise, list[Contradicts]] = defaultdict(list)

    def add(self, promise: Promise, found: Contradicts, holds: Sequence[Hold]) -> None:
        """Account for one contradiction. `holds` are those of its key."""
        if self._freedoms.contract.withdrawing(promise.name, None):
            return
        key = freeze(found.key)
        if excuse := found.allowance or self._line_that_allows(promise, found, holds):
            self._excused[promise.name][str(excuse)] += 1
        elif key in self._kinds_by_key:
            self._broken_by_key[key][promise.name] = None
        else:
            self._unexplained[promise].append(found)

    def _line_that_allows(self, promise: Promise, found: Contradicts, holds: Sequence[Hold]) -> str:
        """Return the entry of `without` that allows a contradiction, in words; empty if there is none."""
        if not self._freedoms.contract.withdrawals:
            return ""
        freedoms = {freedom for kind in promise.broken_by for freedom in about(kind).freedoms}
        if found.rests_on_exclusion or not promise.broken_by:
            freedoms |= {Freedom.ENDS_EARLY, Freedom.LOSES_STATE}
        made_ns = min(found.state.begin_ns, found.answer.begin_ns)
        premise = Premise(made_ns, found.answer.events[-1].time, tuple(sorted(freedoms)))

        events = events_of(found.state, found.answer)
        finding = Finding(promise.name, promise.sentence, events, found.key, promise=promise, premise=premise)
        if forbidden(self._history, [finding], holds):
            return ""
        return f'"{self._freedoms.used[-1].entry}" in `without`'

    def contradictions(self) -> dict[str, Contradictions]:
        """Return the excused and the unexplained contradictions, by promise."""
        by_promise = {name: Contradictions(dict(counts)) for name, counts in self._excused.items()}
        for promise, found in self._unexplained.items():
            excused = dict(self._excused.get(promise.name, {}))
            by_promise[promise.name] = Contradictions(excused, len(found), _why(promise, found[0]))
        return merged([by_promise, self._of_checkers])

    def verdict(self) -> Verdict | None:
        """Return an unknown verdict if a contradiction is unexplained."""
        whys = tuple(_why(promise, found[0]) for promise, found in self._unexplained.items())
        missing = tuple(checks.not_checked(NAME, why) for why in whys)
        return Verdict(status="unknown", reasons=whys, checks=missing) if whys else None

    def with_broken_promises(self, anomalies: Iterable[Anomaly]) -> tuple[Anomaly, ...]:
        """Return the reported anomalies, each with the promises that the answers on its key contradict."""
        reported = [*anomalies]
        by_key: dict[Any, int] = {}
        by_kind: dict[str, int] = {}
        for position, anomaly in enumerate(reported):
            by_key.setdefault(freeze(anomaly.key), position)
            by_kind.setdefault(anomaly.kind, position)

        broken: dict[int, dict[str, None]] = defaultdict(dict)
        for key, promises in self._broken_by_key.items():
            alike = [by_kind[kind] for kind in self._kinds_by_key[key] if kind in by_kind]
            broken[by_key.get(key, min(alike, default=0))] |= promises
        for position, promises in broken.items():
            reported[position] = replace(reported[position], contradicts=tuple(promises))
        return tuple(reported)


def _why(promise: Promise, found: Contradicts) -> str:
    """Return what is wrong with an answer that no rule has judged, and what the user can do."""
    answer = found.answer
    (at,) = seconds(answer.events[-1].time)
    seen = f"the answer to `{answer.invocation.f}` of {answer.who} on {show(found.key)} at {at}"
    advice = found.line or f"that is a gap in kingslayer, so {REPORT_IT}"
    return f'{seen} contradicts "{promise.sentence}" ({promise.name}), but no rule proves an anomaly; {advice}'
