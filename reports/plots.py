"""The plots as plain data. templates/plot.js draws them, all on one time axis."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final, Literal

import msgspec
import numpy as np
from numpy.typing import NDArray

from kingslayer.history.history import FaultWindow
from kingslayer.history.roster import OPERATE
from kingslayer.reports import words
from kingslayer.reports.applied import Applied
from kingslayer.reports.clocks import Offsets, height
from kingslayer.reports.data import TINTS, FaultView, ReportData
from kingslayer.reports.faults import fault_text
from kingslayer.reports.lanes import CHANGING, DOWN, NO_MEMBER, SILENT, Lane, Segment
from kingslayer.reports.series import OUTCOMES, Series
from kingslayer.reports.steps import StepView
from kingslayer.units import SECOND_NS

_SHADES: Final = 4
_ROLES: Final = ("leader", "follower", "candidate", "learner", SILENT)
_LANE_PX: Final = 30
_TRACKS_MAX: Final = 3
_STEP_PX: Final = 22
_ABSENCE_COLOURS: Final = {DOWN: "down", NO_MEMBER: "outside", CHANGING: "role-3"}
_STEP_COLOURS: Final = {"done": "role-0", "failed": "fail", "unfinished": "info-bar"}


class Layer(msgspec.Struct, frozen=True):
    """Marks of one shape and colour.

    Attributes:
        shape: how they are drawn.
        name: in the legend.
        colour: name of a CSS variable, so that the light and the dark theme have one source.
        marks: a box is (start in s, y, end in s, other y), with a label and a hover text after it if it has them. A
            point is (time in s, y), with a hover text if it has one. A y of None is a gap in a line.
    """

    shape: Literal["boxes", "points", "rings", "crosses", "line", "dashes"]
    name: str
    colour: str
    marks: Sequence[Sequence[Any]]


class Figure(msgspec.Struct, frozen=True):
    """One plot: its height, the y of its lower and upper edge, labels of the y axis as (y, text), and its content."""

    height_px: int
    bottom: float
    top: float
    ticks: Sequence[tuple[float, str]]
    layers: Sequence[Layer]


def figures(data: ReportData) -> dict[str, Figure]:
    """Return the figures by the id of their place in the page. Figures without data are left out."""
    drawn = {}
    if data.steps:
        drawn["steps"] = steps(data.steps, data.series.duration_s)
    if any(lane.segments or lane.faults or lane.marks or lane.absences for lane in data.lanes):
        drawn["lanes"] = lanes(data.lanes, data.series.duration_s, data.faults)
    if data.applied:
        drawn["applied"] = applied(data.applied)
    if data.clock.unit and any(points.total for points in data.series.points):
        drawn["rate"] = rate(data.series)
        drawn["latency"] = latency(data.series)
    if data.clocks:
        drawn["clocks"] = clocks(data.clocks)
    return drawn


def band(fault: FaultWindow, tint: int, duration_s: float) -> tuple[float, float, str, int]:
    """Return the shaded area behind all plots that stands for a fault: start and end in s, name, and colour."""
    end_s = duration_s if fault.end_ns is None else _s(fault.end_ns)
    name = str(fault.params.get("step")) if fault.kind == OPERATE else fault.kind
    return _s(fault.inject_ns), end_s, f"#{fault.fault} {words.cut(name, 24)}", tint


def rate(series: Series) -> Figure:
    """Return the plot of replies per second, stacked by outcome."""
    tops = series.rates.cumsum(axis=0)
    half_s = series.bin_s / 2
    layers = []
    for outcome, rates, top in zip(OUTCOMES, series.rates, tops, strict=True):
        boxes = _marks(series.middles_s - half_s, top - rates, series.middles_s + half_s, top)
        # A box is (start, bottom, end, top), so its height is this outcome's rate.
        marks = [(*box, "", f"{box[3] - box[1]:,.0f} {outcome} per second") for box in boxes if box[3] > box[1]]
        layers.append(Layer("boxes", outcome, f"{outcome}-fill", marks))
    top_tick = float(f"{max(2.0, tops.max()):.1g}")  # rounded to one significant digit
    ticks = [(rate, f"{rate:,g}/s") for rate in (0, top_tick / 2, top_tick)]
    return Figure(110, 0, 1.1 * max(top_tick, float(tops.max())), ticks, layers)


def latency(series: Series) -> Figure:
    """Return the plot of latencies: points by operation and outcome, and lines for the quantiles of ok operations."""
    fs = list(dict.fromkeys(points.f for points in series.points))
    layers = [
        Layer(
            "points" if points.outcome == "ok" else "rings",
            f"{words.cut(points.f, 24)} {points.outcome} ({points.total:,})",
            f"{points.outcome}-{fs.index(points.f) % _SHADES}",
            _marks(points.time_s, np.log10(points.latency_ms, dtype=float).round(2)),
        )
        for points in sorted(series.points, key=lambda points: OUTCOMES.index(points.outcome))
    ]
    median, p99 = (_marks(series.middles_s, np.log10(line)) for line in series.quantiles_ms)
    layers += [Layer("line", "median of ok", "text", median), Layer("dashes", "99 % of ok", "text", p99)]

    # Each y is log10 of a latency in ms, so the ticks are powers of ten.
    exponents = [y for layer in layers for _, y in layer.marks if y is not None]
    low = math.floor(min(exponents, default=0))
    high = math.floor(max(exponents, default=0)) + 1
    ticks = [
        (power, f"{10.0**power:g} ms" if power < 3 else f"{10 ** (power - 3)} s") for power in range(low, high + 1)
    ]
    return Figure(190, low, high, ticks, layers)


def steps(rows: Sequence[StepView], duration_s: float) -> Figure:
    """Return the plot of the steps, with one row for each method. Most steps are too short to carry their names."""
    methods = [*dict.fromkeys(step.method for step in rows)]
    boxes: dict[str, list[Sequence[Any]]] = {}
    for step in rows:
        row = methods.index(step.method)
        # A step of a few milliseconds must still be seen.
        end_s = duration_s if step.end_ns is None else max(_s(step.end_ns), _s(step.begin_ns) + duration_s / 300)
        hover = words.cut_middle(": ".join(filter(None, (step.label, step.text, step.error))), 300)
        boxes.setdefault(step.status, []).append((_s(step.begin_ns), row - 0.4, end_s, row + 0.4, step.nodes, hover))

    layers = [Layer("boxes", status, _STEP_COLOURS[status], marks) for status, marks in boxes.items()]
    ticks = [(row, words.cut(method, 12)) for row, method in enumerate(methods)]
    return Figure(_STEP_PX * len(methods), len(methods) - 0.5, -0.5, ticks, layers)


def lanes(rows: Sequence[Lane], duration_s: float, faults: Sequence[FaultView]) -> Figure:
    """Return the plot of the nodes: role and term as a coloured bar, faults as thin lines below, marks as crosses."""
    boxes: dict[tuple[str, str], list[Sequence[Any]]] = {}
    absences: dict[str, list[Sequence[Any]]] = {}
    tints = {fault.kind: fault.tint for fault in faults}
    for row, lane in enumerate(rows):
        for segment in lane.segments:
            colour = f"role-{_ROLES.index(segment.role if segment.role in _ROLES else 'candidate')}"
            box = (_s(segment.start_ns), row - 0.32, _s(segment.end_ns), row + 0.25, *_told(lane.node, segment))
            boxes.setdefault((colour, segment.role), []).append(box)

        for absence in lane.absences:
            end_s = duration_s if absence.end_ns is None else _s(absence.end_ns)
            box = (_s(absence.start_ns), row - 0.32, end_s, row + 0.25, absence.why, f"{lane.node}: {absence.why}")
            absences.setdefault(absence.why, []).append(box)

        tracks = _tracks(lane.faults)
        for fault in lane.faults:
            start_s, end_s, _, tint = band(fault, tints[fault.kind], duration_s)
            y = row + 0.28 + 0.13 * tracks[fault.fault]
            box = (start_s, y, end_s, y + 0.12, "", f"#{fault.fault} {fault_text(fault)}")
            boxes.setdefault((f"tint-{tint}", fault.kind), []).append(box)

    layers = [Layer("boxes", words.cut(name), colour, boxes[colour, name]) for colour, name in sorted(boxes)]
    # These cover the statuses, because nobody expects an answer then.
    layers += [Layer("boxes", why, _ABSENCE_COLOURS[why], marks) for why, marks in absences.items()]
    for is_anomaly, name, colour in ((False, "server ended", "muted"), (True, "panic or crash", "invalid")):
        marks = [(row, mark) for row, lane in enumerate(rows) for mark in lane.marks if mark.is_anomaly == is_anomaly]
        points = [(_s(mark.time_ns), row, words.cut(mark.text, 160)) for row, mark in marks]
        layers += [Layer("crosses", name, colour, points)] if points else []
    return _by_node([lane.node for lane in rows], layers)


def _told(node: str, segment: Segment) -> tuple[str, str]:
    """Return the label and the hover text of a node's status."""
    label = words.cut(segment.role + ("" if segment.term is None else f", term {segment.term}"))
    if segment.leader:
        detail = f"; leader: {segment.leader}"
    elif segment.error:
        detail = f": {segment.error}"
    else:
        detail = ""
    return label, words.cut(f"{node}: {label}{detail}", 160)


def applied(data: Applied) -> Figure:
    """Return the plot of the applied indexes: a line for each node, and a cross where replicas diverge."""
    layers = [
        Layer(
            "dashes" if at % 2 else "line", words.cut(node, 12), f"tint-{at % TINTS}", [(_s(ns), y) for ns, y in points]
        )
        for at, (node, points) in enumerate(data.lines.items())
    ]
    indexes = [y for layer in layers for _, y in layer.marks if y is not None]
    layers.append(Layer("crosses", "replicas part", "invalid", [(_s(ns), y, text) for ns, y, text in data.partings]))
    low = min(indexes)
    high = max(indexes)
    margin = max(1, high - low) / 12
    ticks = [(y, f"{y:,}" if y < 1e7 else f"{y:.2g}") for y in (low, high)]
    return Figure(130, low - margin, high + margin, ticks, layers)


def clocks(rows: Sequence[Offsets]) -> Figure:
    """Return the plot of the clocks: ahead is above the line of a node, behind is below, on a logarithmic scale."""
    most_ms = max((abs(offset_ms) for row in rows for _, offset_ms in (*row.planned, *row.measured)), default=1.0)
    planned: list[Sequence[Any]] = []
    measured: list[Sequence[Any]] = []
    for at, row in enumerate(rows):
        for marks, points in ((planned, row.planned), (measured, row.measured)):
            marks += [(_s(ns), round(at - 0.45 * height(ms, most_ms), 3), words.offset(ms)) for ns, ms in points]
        planned.append((0, None))  # a gap, so that the lines of two nodes are not joined
    layers = [Layer("line", "planned", "tint-3", planned), Layer("rings", "measured", "text", measured)]
    return _by_node([row.node for row in rows], layers)


def _by_node(nodes: Sequence[str], layers: Sequence[Layer]) -> Figure:
    """Return a figure with one row for each node. The first node is at the top, with y = 0."""
    ticks = [(row, words.cut(node, 12)) for row, node in enumerate(nodes)]
    height_px = _LANE_PX * len(nodes)
    return Figure(height_px, len(nodes) - 0.35, -0.5, ticks, layers)


def _tracks(faults: Sequence[FaultWindow]) -> dict[int, int]:
    """Map each fault's number to a line below the node, so that overlapping faults get different lines if possible."""
    ends_ns: list[float] = []  # end of the latest fault on each line
    track_by_fault = {}
    for fault in sorted(faults, key=lambda fault: fault.inject_ns):
        free_tracks = (track for track, end_ns in enumerate(ends_ns) if end_ns <= fault.inject_ns)
        track = next(free_tracks, len(ends_ns))
        # The slice assignment appends a line if none was free.
        ends_ns[track : track + 1] = [math.inf if fault.end_ns is None else fault.end_ns]
        track_by_fault[fault.fault] = min(track, _TRACKS_MAX - 1)
    return track_by_fault


def _marks(*columns: NDArray[Any]) -> list[list[Any]]:
    """Return columns as rows of short numbers, with None for NaN."""
    rows = np.stack(columns, axis=1).astype(float).round(4).tolist()
    return [[None if math.isnan(number) else number for number in row] for row in rows]


def _s(time_ns: int) -> float:
    return round(time_ns / SECOND_NS, 6)
