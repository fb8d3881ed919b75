"""Messages in a report: a diagram as plain data, and the figures of a run in words."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from kingslayer.history.traffic import Message, Statistics
from kingslayer.reports import words
from kingslayer.units import SECOND_NS

ROW: Final = 22
COLUMN: Final = 88
LEFT: Final = 120
LABEL_CHARS: Final = 64
LABEL_WIDTH: Final = 480
TYPES_SHOWN: Final = 6


class MessageArrow(NamedTuple):
    """A message from (x1, y1) to (x2, y2). `style` is "lost", "wrong" or ""; `label` is the beginning of `text`."""

    x1: float
    y1: float
    x2: float
    y2: float
    style: str
    time: str
    label: str
    text: str


class Diagram(NamedTuple):
    """A sequence diagram, in pixels. `columns` has the x of each client, node and service. Time runs downwards."""

    width: int
    height: int
    label_x: int
    columns: dict[str, int]
    arrows: tuple[MessageArrow, ...]


def draw_messages(messages: Sequence[Message]) -> Diagram | None:
    """Return the diagram of messages that are in the order of their sending; None if there are none.

    Each message leaves in a row of its own. It arrives below all messages that were sent before its arrival.
    """
    if not messages:
        return None
    names = dict.fromkeys(name for message in messages for name in (message.sender, message.receiver))
    clients_first = sorted(names, key=lambda name: (not re.match(r"process |c\d+$", name), len(name), name))
    columns = {name: LEFT + COLUMN * at for at, name in enumerate(clients_first)}

    arrows = []
    for row, message in enumerate(messages):
        rows_in_flight = sum(other.sent_ns < message.arrived_ns for other in messages[row + 1 :])
        x = columns[message.sender]
        y = ROW * (row + 2)
        drawn_fraction = 0.8 if message.lost else 1
        end = (x + (columns[message.receiver] - x) * drawn_fraction, y + ROW * (rows_in_flight + 0.4) * drawn_fraction)
        if message.lost:
            style = "lost"
        elif message.wrong:
            style = "wrong"
        else:
            style = ""
        text = f"lost on the way to {message.receiver}: {message.text}" if message.lost else message.text
        arrows.append(
            MessageArrow(x, y, *end, style, f"{message.sent_ns / SECOND_NS:.4f} s", words.cut(text, LABEL_CHARS), text)
        )

    label_x = max(columns.values()) + COLUMN // 3
    return Diagram(label_x + LABEL_WIDTH, ROW * (len(messages) + 2), label_x, columns, tuple(arrows))


def figures(found: Statistics) -> list[tuple[str, str, str]]:
    """Return the figures of a run as (name, number, note)."""
    latencies = {"latency": found.latencies_ms, "stable latency": found.stable_latencies_ms}
    types = [f"{words.cut(name, 30)} {count:,}" for name, count in found.messages_by_type.items()]
    return [
        ("messages", f"{found.messages:,}", f"{found.server_messages:,} of servers, {found.lost_messages:,} lost"),
        *([("message types", str(len(types)), ", ".join(types[:TYPES_SHOWN]))] if types else []),
        ("msgs-per-op", f"{found.server_msgs_per_op:.2f}", f"of servers; {found.msgs_per_op:.2f} with clients"),
        ("availability", f"{found.ok_fraction:.5g}", "share of ok operations"),
        *(
            (name, f"{ms.median:,.1f} ms", f"median; p95 {ms.p95:,.1f}, p99 {ms.p99:,.1f}, max {ms.max:,.1f}")
            for name, ms in latencies.items()
            if ms is not None
        ),
    ]
