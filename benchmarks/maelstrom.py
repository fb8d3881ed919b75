"""How many messages the network of `kingslayer maelstrom test` carries: python -m benchmarks.maelstrom."""

from __future__ import annotations

import os
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.run import run
from kingslayer.harness.plugin.log import PytestLog

REAL = True
TINY = {"seconds": 0.5, "loads": [(1, 0)]}
LOADS = ((1, 0), (100, 0), (400, 10))
"""Messages that each node keeps circling, and the latency in ms."""


class _Meter(PytestLog):
    """Notes the clocks at the beginning of each phase, by its first word."""

    def __init__(self) -> None:
        super().__init__()
        self.marks: dict[str, tuple[float, float, float]] = {}

    def phase(self, text: str) -> None:
        self.marks[text.split()[0]] = (time.perf_counter(), time.process_time(), sum(os.times()[2:4]))


def main(seconds: float = 4, loads: Sequence[tuple[int, int]] = LOADS) -> None:
    """Print the figures, for five nodes in C."""
    with tempfile.TemporaryDirectory() as folder:
        node = f"{folder}/node"
        source = Path(__file__).with_name("maelstrom_node.c")
        subprocess.run(["cc", "-O2", "-o", node, source], check=True)  # noqa: S603, S607
        for circling, latency in loads:
            options = Options(
                bin=node,
                args=(str(circling),),
                workload="echo",
                node_count=5,
                time_limit=seconds,
                latency=latency,
                seed=0,
            )
            count = run(options, Path(folder), meter := _Meter()).statistics.messages
            wall_s, own_s, nodes_s = map(float.__sub__, meter.marks["checking"], meter.marks["starting"])
            print(
                f"{5 * circling} in flight, latency {latency} ms: {count / wall_s:,.0f} messages/s; CPU for each: "
                f"{1e6 * own_s / count:.1f} µs in the harness, {1e6 * nodes_s / count:.1f} µs in the nodes"
            )


if __name__ == "__main__":
    main()
