"""Calculates the figures of a run."""

from __future__ import annotations

from collections.abc import Iterable

from kingslayer.harness.maelstrom.network import Network
from kingslayer.history import History
from kingslayer.traffic import Quantiles, Statistics


def statistics(history: History, network: Network, stable_latencies_ns: Iterable[int]) -> Statistics:
    """Return the figures of a finished run."""
    counts = history.counts()
    operations = max(1, counts.invoke)
    return Statistics(
        messages=network.sent,
        server_messages=network.sent_by_servers,
        lost_messages=network.lost,
        msgs_per_op=network.sent / operations,
        server_msgs_per_op=network.sent_by_servers / operations,
        ok_fraction=counts.ok / operations,
        latencies_ms=_quantiles_ms(op.end_ns - op.begin_ns for op in history.operations() if op.answer),
        stable_latencies_ms=_quantiles_ms(stable_latencies_ns),
    )


def _quantiles_ms(times_ns: Iterable[int]) -> Quantiles | None:
    if not (times_ms := sorted(round(each / 1e6, 3) for each in times_ns)):
        return None
    median, p95, p99 = (times_ms[int(len(times_ms) * share)] for share in (0.5, 0.95, 0.99))
    return Quantiles(median, p95, p99, times_ms[-1])
