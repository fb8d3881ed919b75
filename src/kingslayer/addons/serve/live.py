"""The state of a run in progress, from the events so far. It keeps counts, and no operations."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

import numpy as np

from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import END, NEMESIS, RUN, STATUS, Op
from kingslayer.options.config import RunRecord
from kingslayer.reports import plots, words
from kingslayer.reports.data import tints_of
from kingslayer.reports.faults import fault_text
from kingslayer.reports.pages import page
from kingslayer.reports.series import OUTCOMES, Series
from kingslayer.units import SECOND_NS

_BINS: Final = 256
_CLASSES_PER_DECADE: Final = 20
_CLASSES: Final = 9 * _CLASSES_PER_DECADE
"""Latencies are counted in classes from 1 µs to 1000 s. Each is 12 % wide."""
_RADIUS_PX: Final = 150
_STATES: Final = {Effect.PAUSES: "paused", Effect.KILLS: "dead"}


class RingNode(NamedTuple):
    """A node in the ring. Its role is what it reported, or else "paused", "dead" or "silent"."""

    name: str
    role: str
    term: str
    x: float
    y: float


class LiveRun:
    """A run in progress."""

    def __init__(self, record: RunRecord) -> None:
        self._record = record
        self._now_s = 0.0
        self._bin_s = 0.5
        self._counts = np.zeros((_BINS, len(OUTCOMES) + _CLASSES), np.int64)
        self._began_ns: dict[int, int] = {}
        self._statuses: dict[str | None, Any] = {}
        self._nemesis: list[Op] = []
        self._has_ended = False

    def add(self, events: Iterable[Op]) -> None:
        """Count the next events. When the time bins run out, merge them in pairs."""
        for op in events:
            self._now_s = max(self._now_s, op.time / SECOND_NS)
            while self._now_s >= _BINS * self._bin_s:
                merged = self._counts[::2] + self._counts[1::2]
                self._counts = np.concatenate([merged, np.zeros_like(merged)])
                self._bin_s = 2 * self._bin_s
            if isinstance(op.process, int):
                self._count(op.process, op)
            elif op.process == NEMESIS:
                self._nemesis.append(op)
            elif op.f == STATUS and op.type != "invoke":
                self._statuses[op.node] = op.value if isinstance(op.value, dict) else {"role": "silent"}
            self._has_ended = (op.process, op.f) == (RUN, END)

    def _count(self, process: int, op: Op) -> None:
        """Count a client's completion in the current time bin: by outcome and, if it is ok, by latency class."""
        if op.type == "invoke":
            self._began_ns[process] = op.time
            return
        counts = self._counts[int(self._now_s / self._bin_s)]
        counts[OUTCOMES.index(op.type)] += 1
        latency_us = max(1.0, (op.time - self._began_ns.pop(process, op.time)) / 1e3)
        if op.type == "ok":
            latency_class = min(int(math.log10(latency_us) * _CLASSES_PER_DECADE), _CLASSES - 1)
            counts[len(OUTCOMES) + latency_class] += 1

    def state(self) -> dict[str, Any]:
        """Return what live.js shows: a sentence, the ring of nodes as HTML, and the plots.

        Raises:
            HistoryError: an event of the nemesis does not name its fault.
        """
        faults = History(self._nemesis).faults
        series = self._series()
        active = [fault for fault in faults if fault.end_ns is None]
        tints = tints_of(faults)
        scene = {
            "duration_s": max(self._now_s, min(self._record.config.time_limit_s, 60)),
            "unit": "s",
            "unit_s": 1,
            "figures": {"rate": plots.rate(series), "latency": plots.latency(series)},
            "bands": [plots.band(fault, tints[fault.kind], self._now_s) for fault in faults],
            "anomalies": [],
        }
        return {"status": self._status(active), "ring": self._ring(active), "scene": scene}

    def _status(self, active: Sequence[FaultWindow]) -> str:
        counts = ", ".join(f"{self._counts[:, at].sum():,} {name}" for at, name in enumerate(OUTCOMES))
        faults = f"Active: {'; '.join(map(fault_text, active))}." if active else "No fault is active."
        now = "The clients are done." if self._has_ended else faults
        return f"{self._now_s:.1f} s of {self._record.config.time_limit_s:g} s: {counts}. {now}"

    def _series(self) -> Series:
        """Return the rates of each time bin, and its median and p99 latency as estimated from the latency classes."""
        counts = self._counts[: max(1, int(self._now_s / self._bin_s))]  # the last bin is not full yet

        # A row has the count of each outcome, and then a latency histogram. A quantile lies in the first class at
        # which the running sum reaches that share of the row's total.
        cumulative = counts[:, len(OUTCOMES) :].cumsum(axis=1)
        quantile_classes = np.array(
            [(cumulative >= share * cumulative[:, -1:]).argmax(axis=1) for share in (0.5, 0.99)]
        )
        # Take the middle of each class. The 3 in the exponent converts µs to ms.
        quantiles_ms = np.where(
            cumulative[:, -1] > 0, 10 ** ((quantile_classes + 0.5) / _CLASSES_PER_DECADE - 3), np.nan
        )
        middles_s = ((np.arange(len(counts)) + 0.5) * self._bin_s).astype(np.float32)
        rates = (counts[:, : len(OUTCOMES)].T / self._bin_s).astype(np.float32)
        return Series(self._now_s, self._bin_s, middles_s, rates, quantiles_ms, (), 0)

    def _ring(self, active: Sequence[FaultWindow]) -> str:
        """Return the HTML that shows the nodes on a circle, with their roles and the links that are cut."""
        names = [*self._record.nodes]
        stopped = {
            name: state
            for fault in active
            for effect, state in _STATES.items()
            if fault.has(effect)
            for name in fault.nodes_hit(names)
        }

        nodes = []
        for at, name in enumerate(names):
            status = {"role": stopped[name]} if name in stopped else self._statuses.get(name, {})
            term = "" if status.get("term") is None else words.cut(f"term {status['term']}", 12)
            angle = 2 * math.pi * at / len(names)
            x = _RADIUS_PX * math.sin(angle)
            y = -_RADIUS_PX * math.cos(angle)
            nodes.append(RingNode(name, words.cut(str(status.get("role", "")), 12), term, x, y))

        unheard = [link for fault in active for link in fault.links("unheard").items()]
        cut_links = {frozenset((name, source)) for name, sources in unheard for source in sources}
        links = [
            (node, other, frozenset((node.name, other.name)) in cut_links) for node, other in combinations(nodes, 2)
        ]
        return page("ring.html", nodes=nodes, links=links)
