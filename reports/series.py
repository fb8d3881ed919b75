"""Latency and rate over time, reduced to as many numbers as a browser draws quickly."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from kingslayer.history.history import NEVER, OK, History
from kingslayer.history.op import INITIAL

OUTCOMES: Final = ("ok", "fail", "info")
"""In the order of the codes OK, FAIL and INFO in kingslayer.history.columns."""

POINTS_MAX: Final = 4_000
_BINS_MAX: Final = 150
_WIDTHS_S: Final = (0.01, 0.02, 0.05, 0.1, 0.2, 0.25, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600)
_IN_BIN_MIN: Final = 5  # a quantile of fewer latencies is noise


@dataclass(frozen=True, slots=True)
class LatencyPoints:
    """The drawn latencies of the operations with one name and one outcome, out of `total`."""

    f: str
    outcome: str
    time_s: NDArray[np.float32]
    latency_ms: NDArray[np.float32]
    total: int


@dataclass(frozen=True, slots=True)
class Series:
    """Latency and rate.

    Attributes:
        duration_s: from the run's start to the last event.
        bin_s: width of a bin of `rates` and `quantiles`.
        middles_s: float32[bins], the bins' middles.
        rates: float32[3, bins], completions per second by outcome (ok, fail, info).
        quantiles_ms: float32[2, bins], median and 99th percentile of the latency of ok operations; NaN for too few.
        points: for each operation name and outcome.
        unfinished: number of operations without a completion; they are in no plot.
    """

    duration_s: float
    bin_s: float
    middles_s: NDArray[np.float32]
    rates: NDArray[np.float32]
    quantiles_ms: NDArray[np.float32]
    points: tuple[LatencyPoints, ...]
    unfinished: int


def series(history: History) -> Series:
    """Return latency and rate of the clients' operations over time."""
    columns = history.columns
    times_s = np.fromiter((op.time for op in history.events), np.int64, len(history)) / 1e9
    duration_s = float(times_s.max()) if len(times_s) else 0.0
    is_client_op = columns.process != INITIAL
    is_completed = is_client_op & (columns.complete != NEVER)
    start_s = times_s[columns.invoke[is_completed]]
    end_s = times_s[columns.complete[is_completed]]
    latency_ms = np.maximum((end_s - start_s) * 1e3, 1e-3)
    outcome = columns.outcome[is_completed]
    f = columns.f[is_completed]

    bin_s = next((width for width in _WIDTHS_S if duration_s / width <= _BINS_MAX), duration_s / _BINS_MAX)
    bins = max(1, int(np.ceil(duration_s / bin_s)))
    bin_of = np.minimum((end_s / bin_s).astype(np.int64), bins - 1)
    rates = np.stack([np.bincount(bin_of[outcome == code], minlength=bins) / bin_s for code in range(len(OUTCOMES))])
    return Series(
        duration_s=duration_s,
        bin_s=bin_s,
        middles_s=((np.arange(bins) + 0.5) * bin_s).astype(np.float32),
        rates=rates.astype(np.float32),
        quantiles_ms=_quantiles(bin_of[outcome == OK], latency_ms[outcome == OK], bins),
        points=_points(columns.fs, f, outcome, end_s, latency_ms, duration_s),
        unfinished=int(np.count_nonzero(is_client_op & ~is_completed)),
    )


def _quantiles(bin_of: NDArray[np.int64], latency_ms: NDArray[np.float64], bins: int) -> NDArray[np.float32]:
    """Return the median and the p99 latency of each time bin, as two rows. A bin with too few latencies has NaN."""
    order = np.lexsort((latency_ms, bin_of))
    sorted_ms = latency_ms[order]
    bin_starts = np.searchsorted(bin_of[order], np.arange(bins + 1))
    sizes = np.diff(bin_starts)

    quantiles_ms = np.full((2, bins), np.nan, np.float32)
    has_enough = sizes >= _IN_BIN_MIN
    for line, share in enumerate((0.5, 0.99)):
        rank = np.ceil(share * sizes[has_enough]).astype(np.int64) - 1
        quantiles_ms[line, has_enough] = sorted_ms[bin_starts[:-1][has_enough] + rank]
    return quantiles_ms


def _points(
    fs: tuple[str, ...],
    f: NDArray[np.int16],
    outcome: NDArray[np.int8],
    end_s: NDArray[np.float64],
    latency_ms: NDArray[np.float64],
    duration_s: float,
) -> tuple[LatencyPoints, ...]:
    """Return the thinned-out latencies for each pair of operation name and outcome."""
    # Encode each pair as one number.
    group = f.astype(np.int64) * len(OUTCOMES) + outcome
    kept = _thin(group, end_s, np.log10(latency_ms), duration_s)
    points = []
    for code in np.unique(group):
        name = fs[code // len(OUTCOMES)]
        outcome_name = OUTCOMES[code % len(OUTCOMES)]
        rows = kept[group[kept] == code]
        time_s = end_s[rows].astype(np.float32)
        drawn_ms = latency_ms[rows].astype(np.float32)
        total = int(np.count_nonzero(group == code))
        points.append(LatencyPoints(name, outcome_name, time_s, drawn_ms, total))
    return tuple(points)


def _thin(
    group: NDArray[np.int64], x: NDArray[np.float64], y: NDArray[np.float64], duration_s: float
) -> NDArray[np.int64]:
    """Return the rows to draw: one for each group and cell of a grid, so fine that at most POINTS_MAX remain.

    Outliers are alone in their cells, so they stay. The points that go are covered by others.
    """
    # A random point of each cell remains: with the first ones, the grid would be visible.
    kept = np.random.default_rng(0).permutation(len(x))
    grid_width = 2400
    while len(kept) > POINTS_MAX:
        cell_x = (x[kept] / max(duration_s, 1e-9) * grid_width).astype(np.int64)
        # y is a logarithm and may be negative. The offset makes it positive, so that the three parts pack into one id.
        cell_y = (y[kept] * grid_width / 16).astype(np.int64) + 16 * grid_width
        cell_ids = (group[kept] << 44) + (cell_x << 24) + cell_y
        _, first = np.unique(cell_ids, return_index=True)
        kept = kept[first]
        grid_width = grid_width * 9 // 10
    return np.sort(kept)
