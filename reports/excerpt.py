"""Chooses which operations and log lines of a long run go into its report, so that the file stays small."""

from __future__ import annotations

import base64
import gzip
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec
import numpy as np
from numpy.typing import NDArray

from kingslayer.history.history import NEVER, History
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Anomaly
from kingslayer.reports.anomalies import AnomalyView
from kingslayer.reports.logs import Line
from kingslayer.reports.operations import Rows, Table, describe, pack, tabulate

OPERATIONS_MAX: Final = 10_000
GUILTY_MAX: Final = 80_000
"""Operations on keys with an anomaly come on top of the others."""
LINES_MAX: Final = 4_000
_OPERATIONS_CHARS_MAX: Final = 3_000_000
_LINES_CHARS_MAX: Final = 600_000
_SERVE_HINT: Final = "The command “kingslayer serve” shows all of a run."


class Excerpt(NamedTuple):
    """Data for a page as gzip in base64, and what was left out, in words. `note` is empty if all is there."""

    packed: str
    note: str


def of_operations(history: History, anomalies: Sequence[Anomaly]) -> Excerpt:
    """Return the keys with anomalies in full, all operations around the anomalies, and a sample of the others."""
    table = tabulate(enumerate(history.events))
    in_witness = np.isin(table.event, [index for anomaly in anomalies for index in anomaly.witness])
    anomaly_keys = {freeze(anomaly.key) for anomaly in anomalies}
    key_codes = [code for code, key in enumerate(table.keys) if freeze(key) in anomaly_keys]
    anomaly_key_rows = np.flatnonzero(np.isin(table.key, [*key_codes, *table.key[in_witness]]))
    witness_times_s = table.start_s[in_witness]

    # Halve the number of rows until the packed data fits.
    divisor = 1
    while True:
        kept = anomaly_key_rows[_chosen(table.start_s[anomaly_key_rows], witness_times_s, GUILTY_MAX // divisor)]
        rows = np.union1d(kept, _chosen(table.start_s, witness_times_s, OPERATIONS_MAX // divisor))
        packed = _packed(pack(table, rows, _texts(history, table, rows)))
        if len(packed) <= _OPERATIONS_CHARS_MAX:
            break
        divisor *= 2

    selection = "an even sample"
    if len(anomaly_key_rows):
        whole = "all on the keys with an anomaly, " if len(kept) == len(anomaly_key_rows) else ""
        selection = f"{whole}those around each anomaly, and an even sample of the rest"
    note = f"This file has {len(rows):,} of {len(table):,} operations: {selection}. {_SERVE_HINT}"
    return Excerpt(packed, note if len(rows) < len(table) else "")


def of_logs(lines: Sequence[Line], anomalies: Sequence[AnomalyView]) -> Excerpt:
    """Return the lines around the anomalies and at the end, and a sample of the others."""
    times_s = np.array([line.time_s for line in lines], np.float64)
    anomaly_times_s = (step.time_ns / 1e9 for anomaly in anomalies for step in anomaly.steps)
    moments_s = np.array([*anomaly_times_s, *times_s[-1:]])
    lines_max = LINES_MAX
    while True:
        kept = [lines[row] for row in _chosen(times_s, moments_s, lines_max).tolist()]
        packed = _packed(msgspec.json.encode(kept))
        if len(packed) <= _LINES_CHARS_MAX:
            break
        lines_max //= 2
    note = f"This file has {len(kept):,} of {len(lines):,} lines. {_SERVE_HINT}"
    return Excerpt(packed, note if len(kept) < len(lines) else "")


def _chosen(times_s: NDArray[np.float64], moments_s: NDArray[np.float64], rows_max: int) -> Rows:
    """Return at most `rows_max` rows, in order: half of them are nearest to the moments, the others are a sample."""
    if len(times_s) <= rows_max:
        return np.arange(len(times_s))
    sample = np.random.default_rng(0).choice(len(times_s), rows_max, replace=False)
    if not len(moments_s):
        return np.sort(sample)

    padded_moments_s = np.concatenate([[-np.inf], np.sort(moments_s), [np.inf]])
    next_moment = np.searchsorted(padded_moments_s, times_s)
    distance_s = np.minimum(times_s - padded_moments_s[next_moment - 1], padded_moments_s[next_moment] - times_s)
    nearest = np.argpartition(distance_s, rows_max // 2)[: rows_max // 2]
    return np.union1d(nearest, sample[: rows_max // 2])


def _texts(history: History, table: Table, rows: Rows) -> list[str]:
    places = zip(table.invoke[rows].tolist(), table.complete[rows].tolist(), strict=True)
    return [describe(history.events[begin], None if end == NEVER else history.events[end]) for begin, end in places]


def _packed(data: bytes) -> str:
    return base64.b64encode(gzip.compress(data, 4, mtime=0)).decode()
