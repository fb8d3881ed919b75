"""The proof of an anomaly as steps: one plain sentence for each operation, in the order of their answers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from kingslayer.clock import Clock
from kingslayer.reports import words
from kingslayer.reports.witness import Moment, Span
from kingslayer.verdict import Anomaly


@dataclass(frozen=True, slots=True)
class Step:
    """One step of a proof.

    Attributes:
        event: index of the operation's invocation.
        time_ns: when its answer came.
        text: what happened.
        objection: why this answer cannot be; empty for all steps but the guilty one.
    """

    event: int
    time_ns: int
    text: str
    objection: str


def guilty(anomaly: Anomaly, spans: Sequence[Span]) -> Span | None:
    """Return the operation that the checker blames, or else the one whose answer completed the contradiction."""
    blamed = [span for span in spans if anomaly.blame and span.index == anomaly.blame.event]
    answered = [span for span in spans if span.outcome != "info"]
    return max(blamed or answered or spans, key=_order, default=None)


def mismatch(anomaly: Anomaly) -> str:
    """Return "got 44, expected 47"; nothing if the checker names no such values."""
    blame = anomaly.blame
    return f"got {blame.got}, expected {blame.expected}" if blame and blame.expected else ""


def steps(anomaly: Anomaly, spans: Sequence[Span], clock: Clock) -> tuple[Step, ...]:
    """Return the steps of a proof.

    Args:
        anomaly: that is proved.
        spans: the operations of its witness.
        clock: of the history.
    """
    wrong, ordered = guilty(anomaly, spans), sorted(spans, key=_order)
    found = []
    for last, span in zip([None, *ordered], ordered, strict=False):
        before = None if anomaly.holds else last  # a reader compares each time with the end of a hold
        text = (
            f"At first the value was {span.asked}." if span.is_initial else f"{_when(before, span, clock)} {span.did}."
        )
        for held in anomaly.holds or ():
            if held.event == span.index and span is not wrong:
                text += f" It certainly {held.what} until {words.moment(held.end_ns, clock)}."
        objection = _objection(anomaly, span, spans) if span is wrong else ""
        found.append(Step(span.index, _order(span)[0], text, objection))
    return tuple(found)


def _order(span: Span) -> Moment:
    """Return when an operation told its client something. One of unknown outcome counts from its start."""
    return span.begins if span.outcome == "info" else span.ends


def _when(before: Span | None, span: Span, clock: Clock) -> str:
    """Return the first words of a step. "Later" means that it began after the step before had ended."""
    at = f"At {words.moment(_order(span)[0], clock)}," if clock.unit else ""
    if before is None or before.is_initial:
        return at or "First,"
    if span.begins < _order(before):
        return f"Meanwhile, {at.lower()}".strip()
    gap_ns = span.start_ns - _order(before)[0]
    return f"{words.duration(gap_ns)} later," if clock.unit and gap_ns else "After that,"


def _objection(anomaly: Anomaly, span: Span, spans: Sequence[Span]) -> str:
    if anomaly.blame and anomaly.blame.expected:
        expected = anomaly.blame.expected
        return f"But before it asked, the value had become {expected}. It had to see {expected} or something newer."
    holders = {each.index: each.process for each in spans if each is not span}
    for held in anomaly.holds or ():
        if held.event in holders:
            return f"But at this moment {holders[held.event]} still {held.what}."
    if anomaly.cycle:
        return "But then each of these transactions comes before the next one, in a circle. None of them can be first."
    return "Together with the other steps, this breaks the rule." if len(spans) > 1 else "This breaks the rule."
