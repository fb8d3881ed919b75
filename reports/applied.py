"""Each node's applied index over time, and the points at which replicas parted."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.history.history import History
from kingslayer.history.op import APPLIED, CATCH_UP, DIGEST, STATUS
from kingslayer.history.verdict import Anomaly
from kingslayer.reports import words

POINTS_MAX: Final = 400


@dataclass(frozen=True, slots=True)
class Applied:
    """The data of the plot.

    Attributes:
        lines: by node, pairs of a time in ns and an index. The index is None while the node does not answer.
        partings: the time, the index and the text of each mark.
    """

    lines: Mapping[str, Sequence[tuple[int, int | None]]]
    partings: Sequence[tuple[int, int, str]]


def applied(history: History, anomalies: Iterable[Anomaly]) -> Applied | None:
    """Return each node's applied index over time; None if no node has reported one.

    A status request without an answer interrupts the node's line. A digest or a catch-up that is part of an anomaly's
    witness gets a mark.
    """
    lines: dict[str, list[tuple[int, int | None]]] = defaultdict(list)
    last_applied: dict[str, int] = {}
    anomaly_by_event = {index: anomaly for anomaly in anomalies for index in anomaly.witness}
    partings = []
    for op in history.non_client_events:
        node = op.node or ""
        index = op.value.get("revision") if op.f == STATUS and isinstance(op.value, dict) else op.value
        if op.f in (STATUS, APPLIED) and type(index) is int and abs(index) < 1 << 63:
            lines[node].append((op.time, index))
            last_applied[node] = index
        elif (op.f, op.type) == (STATUS, "info") and node in last_applied:
            lines[node].append((op.time, None))
        elif op.f in (DIGEST, CATCH_UP) and op.index in anomaly_by_event and node in last_applied:
            partings.append(
                (op.time, last_applied[node], words.cut(f"{node}: {anomaly_by_event[op.index].summary}", 200))
            )

    thinned = {node: points[:: 1 + len(points) // POINTS_MAX] for node, points in sorted(lines.items())}
    return Applied(thinned, partings) if thinned else None
