"""Draws a cycle of transactions, each of which must come before the next one, as plain shapes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.history.verdict import Link
from kingslayer.reports import words
from kingslayer.reports.drawing import CHAR_PX
from kingslayer.reports.witness import WitnessSpan

_TOP_PX: Final = 6.0
_BOX_PX: Final = 40.0
_PAD_PX: Final = 10.0
_RETURN_PX: Final = 34.0
"""How far below the boxes the last arrow leads back to the first one."""
_LABEL_CHARS: Final = 40


@dataclass(frozen=True, slots=True)
class Box:
    """A transaction."""

    x: float
    width: float
    name: str
    who: str


@dataclass(frozen=True, slots=True)
class Arrow:
    """A reason why the transaction on its left came before the one on its right."""

    x: float
    width: float
    label: str


@dataclass(frozen=True, slots=True)
class CycleDrawing:
    """A cycle, in pixels. The last arrow leads from the last box back to the first one, below all others.

    Attributes:
        width, height: the size of the whole picture.
        top, bottom: the y coordinates of the boxes.
        boxes: from left to right.
        arrows: between them.
        back: the label of the last arrow.
        back_y: where that arrow runs.
    """

    width: float
    height: float
    top: float
    bottom: float
    boxes: tuple[Box, ...]
    arrows: tuple[Arrow, ...]
    back: str
    back_y: float


def draw_cycle(links: Sequence[Link], spans: Sequence[WitnessSpan]) -> CycleDrawing | None:
    """Draw a cycle.

    Args:
        links: its steps, in their order.
        spans: the operations of the witness.

    Returns:
        None if there is no cycle.
    """
    client_by_event = {span.index: f"{span.process} {span.node}".strip() for span in spans}
    if not links or any(link.source not in client_by_event for link in links):
        return None

    labels = [words.cut(link.reason, _LABEL_CHARS) for link in links]
    boxes = []
    arrows = []
    x = 1.0
    for number, (link, label) in enumerate(zip(links, labels, strict=True), 1):
        width = CHAR_PX * len(client_by_event[link.source]) + 2 * _PAD_PX
        boxes.append(Box(x, width, f"T{number}", client_by_event[link.source]))
        x += width
        if number < len(links):
            arrows.append(Arrow(x, CHAR_PX * len(label) + 3 * _PAD_PX, label))
            x += arrows[-1].width

    bottom = _TOP_PX + _BOX_PX
    back_y = bottom + _RETURN_PX
    right = max(x, CHAR_PX * len(labels[-1]) + boxes[0].width)
    return CycleDrawing(right + 1, back_y + 6, _TOP_PX, bottom, tuple(boxes), tuple(arrows), labels[-1], back_y)
