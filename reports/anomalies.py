"""The anomalies of a report as plain data, grouped by their kind."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kingslayer.history.history import FaultWindow, History
from kingslayer.history.kinds import AnomalyKind, about
from kingslayer.history.verdict import Anomaly
from kingslayer.reports import proof, words
from kingslayer.reports.clues import LOST, clues, is_alarm
from kingslayer.reports.cycle import CycleDrawing, draw_cycle
from kingslayer.reports.drawing import SPANS_MAX, Drawing, Marks, draw
from kingslayer.reports.logs import Line
from kingslayer.reports.messages import Diagram, draw_messages
from kingslayer.reports.story import naming_lines
from kingslayer.reports.witness import Events, WitnessSpan, latest


@dataclass(frozen=True, slots=True)
class AnomalyView:
    """An anomaly with its witness: as steps, as drawings and as a table.

    Attributes:
        number: from 1, in the order of the verdict.
        spans: the operations of the witness, but for `left_out` earlier ones.
        circle: for a dependency cycle, why each transaction comes before the next one.
        clues, is_lost: as in clues.Clues.
        is_alarm: it is a line in the log of a server, or its end.
    """

    number: int
    kind: str
    checker: str
    summary: str
    key: str | None
    spans: tuple[WitnessSpan, ...]
    left_out: int
    steps: tuple[proof.ProofStep, ...]
    circle: tuple[str, ...]
    drawing: Drawing | None
    cycle: CycleDrawing | None
    messages: Diagram | None
    clues: tuple[str, ...]
    is_lost: bool
    is_alarm: bool


@dataclass(frozen=True, slots=True)
class AnomalyGroup:
    """The anomalies of one kind, with a title such as "stale read, 9 keys"."""

    title: str
    about: AnomalyKind
    anomalies: tuple[AnomalyView, ...]


def views(
    anomalies: Sequence[Anomaly],
    history: History,
    faults: Sequence[FaultWindow],
    tints: Mapping[str, int],
    lines: Sequence[Line] = (),
) -> tuple[AnomalyView, ...]:
    """Return what a report shows of each anomaly.

    Args:
        faults: all faults of the run.
        tints: number of the colour of each kind of fault.
        lines: the logs of the nodes.
    """
    events = Events(history)
    anomaly_views = []
    for number, anomaly in enumerate(anomalies, 1):
        anomaly_clues = clues(anomaly, history, events, faults)
        all_spans = anomaly_clues.spans
        wrong_span = proof.guilty(anomaly, all_spans)
        shown = {wrong_span, *latest([span for span in all_spans if span is not wrong_span], SPANS_MAX - 1)}
        spans = tuple(span for span in all_spans if span in shown)
        marks = Marks(wrong_span, words.cut(proof.mismatch(anomaly), 70), anomaly.holds or ())
        anomaly_views.append(
            AnomalyView(
                number=number,
                kind=words.cut(anomaly.kind),
                checker=anomaly.checker,
                summary=words.cut(words.sentence(anomaly.summary), 4000),
                key=None if anomaly.key is None else words.key_text(anomaly.key),
                spans=spans,
                left_out=len(all_spans) - len(spans),
                steps=proof.steps(anomaly, spans, history.clock),
                circle=proof.circle(anomaly, all_spans),
                drawing=draw(spans, anomaly_clues.faults, tints, history.clock, marks),
                cycle=draw_cycle(anomaly.cycle or (), all_spans),
                messages=draw_messages(anomaly.messages or ()),
                clues=(
                    *anomaly_clues.sentences,
                    *anomaly_clues.story,
                    *naming_lines(anomaly, all_spans, history, lines),
                ),
                is_lost=anomaly_clues.is_lost,
                is_alarm=is_alarm(anomaly, history),
            )
        )
    return tuple(anomaly_views)


def groups(anomalies: Sequence[AnomalyView], of_workers: bool = False) -> tuple[AnomalyGroup, ...]:
    """Return one group for each kind, in the order of their first anomalies."""
    by_kind: dict[str, list[AnomalyView]] = {}
    for anomaly in anomalies:
        by_kind.setdefault(anomaly.kind, []).append(anomaly)
    return tuple(
        AnomalyGroup(_title(kind, of_kind), about(kind, of_workers), tuple(of_kind))
        for kind, of_kind in by_kind.items()
    )


def _title(kind: str, anomalies: Sequence[AnomalyView]) -> str:
    """Return the heading for the anomalies of one kind, such as "stale read, 3 keys"."""
    title = kind
    if len(anomalies) != 1:
        have_distinct_keys = len({anomaly.key for anomaly in anomalies}) == len(anomalies)
        unit = "keys" if have_distinct_keys else "times"
        title += f", {len(anomalies)} {unit}"
    if any(anomaly.is_lost for anomaly in anomalies):
        title += LOST
    return title
