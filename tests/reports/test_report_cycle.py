"""Cycles of transactions as pictures."""

from __future__ import annotations

from itertools import pairwise

import pytest

from kingslayer.checkers.transactions.checker import ListAppend
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Link, OpCounts, Summary
from kingslayer.reports.cycle import draw_cycle
from kingslayer.reports.html import render
from kingslayer.reports.witness import Events


def skewed(count: int) -> History:
    """Return transactions at the same time. Each reads the key that the next one writes, and does not see the write."""
    events: list[Op] = []
    for kind in ("invoke", "ok"):
        for number in range(count):
            value = [["r", number, []], ["append", (number - 1) % count, 1]]
            events.append(Op(len(events), len(events), number, kind, "txn", value=value, node="n1"))
    return History(events)


@pytest.mark.parametrize("count", [2, 3, 8])
def test_a_cycle_has_a_box_for_each_transaction(count: int, wording) -> None:
    """The arrows tell why each comes before the next one. Nothing lies on something else."""
    history = skewed(count)
    (anomaly,) = ListAppend().check(history).anomalies
    picture = draw_cycle(anomaly.cycle or (), Events(history).spans(anomaly.witness))
    assert picture is not None
    assert [box.name for box in picture.boxes] == [f"T{number + 1}" for number in range(count)]
    assert picture.boxes[0].who == "process 0 n1"
    assert len(picture.arrows) == count - 1
    for key, arrow in enumerate(picture.arrows):
        wording(arrow.label, f"key {key}")
    wording(picture.back, f"key {count - 1}")
    parts = sorted(
        [(box.x, box.x + box.width) for box in picture.boxes]
        + [(arrow.x, arrow.x + arrow.width) for arrow in picture.arrows]
    )
    assert all(end <= start for (_, end), (start, _) in pairwise(parts))
    assert parts[-1][1] <= picture.width


def test_a_long_cycle_is_not_drawn(wording) -> None:
    """The sentence tells its first steps."""
    (anomaly,) = ListAppend().check(skewed(9)).anomalies
    assert not anomaly.cycle
    wording(anomaly.summary, 1)


def test_the_page_shows_it() -> None:
    """Words from the history are text there."""
    history = skewed(2)
    (anomaly,) = ListAppend().check(history).anomalies
    assert anomaly.cycle
    links = tuple(Link(link.source, link.target, "<b>") for link in anomaly.cycle)
    summary = Summary(verdict="invalid", anomalies=(anomaly.__replace__(cycle=links),), ops=OpCounts(), faults=())
    page = render(None, history, summary, {})
    assert '<figure class="cycle">' in page
    assert "&lt;b&gt;" in page
    assert "<b></text>" not in page
