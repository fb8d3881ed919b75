"""Calculates the figures of a run."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from kingslayer.addons.maelstrom.network import MaelstromNetwork
from kingslayer.history.history import History
from kingslayer.history.traffic import Quantiles, Statistics
from kingslayer.reports.words import cut

STORM_MESSAGES: Final = 10_000
STORM_PER_OPERATION: Final = 200


def statistics(history: History, network: MaelstromNetwork, stable_latencies_ns: Iterable[int]) -> Statistics:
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
        messages_by_type=dict(network.sent_by_type.most_common()),
    )


def storm(figures: Statistics) -> str:
    """Return a sentence if the nodes have sent each other far more messages than any workload needs, else ""."""
    if figures.server_messages < STORM_MESSAGES or figures.server_msgs_per_op < STORM_PER_OPERATION:
        return ""
    return (
        f"a storm of messages: the nodes exchanged {figures.server_messages:,}, {figures.server_msgs_per_op:,.0f} "
        f'for each operation, mostly "{cut(next(iter(figures.messages_by_type)), 40)}". That delays all answers. '
        "Does a node pass on a message that it has seen before?"
    )


def _quantiles_ms(times_ns: Iterable[int]) -> Quantiles | None:
    if not (times_ms := sorted(round(time_ns / 1e6, 3) for time_ns in times_ns)):
        return None
    median, p95, p99 = (times_ms[int(len(times_ms) * share)] for share in (0.5, 0.95, 0.99))
    return Quantiles(median, p95, p99, times_ms[-1])
