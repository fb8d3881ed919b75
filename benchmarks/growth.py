"""Measure how much memory and disk each node of the coordinator needs during a long run.

    python -m benchmarks.growth [MINUTES]

Five nodes in network namespaces, and 500 operations a second without faults. Writes a plot to store/growth.html.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import plotly.graph_objects as go
from plotly.subplots import make_subplots

from kingslayer.clusters.agent.processes import descendants, parents

REAL = True
TINY = {"minutes": 0.03, "nodes": 1}
MINUTES = 1.0
SAMPLES = 240
RATE = 500
MIB = 1 << 20
PLOT = Path("store/growth.html")


class Sample(NamedTuple):
    """What a node needs: the memory of its process, and the blocks of its data on the disk, in MiB."""

    minute: float
    memory: float
    disk: float


def servers(run: int) -> Iterator[tuple[str, int, Path]]:
    """Yield the name, the pid and the data folder of each node of a run."""
    for pid in descendants(run, parents()):
        try:
            words = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
        except OSError:  # it has ended
            continue
        data = [word.partition("=")[2] for word in words if word.startswith("--data=")]
        if data:
            yield Path(data[0]).parent.name, pid, Path(data[0])


def sample(begin_s: float, pid: int, data: Path) -> Sample:
    """Measure one node."""
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    blocks = sum(path.stat().st_blocks for path in data.rglob("*") if path.is_file())
    return Sample((time.monotonic() - begin_s) / 60, pages * 4096 / MIB, blocks * 512 / MIB)


def draw(found: dict[str, list[Sample]]) -> None:
    """Write the plot."""
    figure = make_subplots(
        rows=2, shared_xaxes=True, subplot_titles=("memory of each node, MiB", "disk of each node, MiB")
    )
    for name, samples in sorted(found.items()):
        for row, field in enumerate(("memory", "disk"), 1):
            times = [sample.minute for sample in samples]
            values = [getattr(sample, field) for sample in samples]
            figure.add_trace(go.Scatter(x=times, y=values, name=name, showlegend=row == 1), row=row, col=1)
    figure.update_yaxes(rangemode="tozero")
    figure.update_xaxes(title_text="minutes", row=2)
    PLOT.parent.mkdir(exist_ok=True)
    figure.write_html(PLOT, include_plotlyjs=True)


def main(minutes: float = MINUTES, nodes: int = 5) -> None:
    """Run the cluster, and print the range of both figures in each tenth of the run."""
    words = ["coordinator", "--backend", "netns", "--nemesis", "none", "--nodes", str(nodes), "--rate", str(RATE)]
    argv = [Path(sys.executable).with_name("kingslayer"), "run", *words, "--time-limit", str(60 * minutes)]
    found: dict[str, list[Sample]] = defaultdict(list)
    begin_s = time.monotonic()
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as run:  # noqa: S603
        while run.poll() is None:
            for name, pid, data in servers(run.pid):
                try:
                    found[name].append(sample(begin_s, pid, data))
                except OSError:  # it has ended, or has just removed a file
                    continue
            time.sleep(max(0.2, 60 * minutes / SAMPLES))
        assert run.stdout
        print(run.stdout.read().strip().splitlines()[0])
    assert run.returncode != 1, "the run found an anomaly"
    assert found, "no server was found"
    minutes = (time.monotonic() - begin_s) / 60  # with the start and the end of the run
    for tenth in range(10):
        now = [sample for samples in found.values() for sample in samples if int(10 * sample.minute / minutes) == tenth]
        if not now:
            continue
        memory = [sample.memory for sample in now]
        disk = [sample.disk for sample in now]
        print(f"until minute {minutes * (tenth + 1) / 10:4.1f}: memory {min(memory):.0f} to {max(memory):.0f} MiB, "
              f"disk {min(disk):.0f} to {max(disk):.0f} MiB")  # fmt: skip
    draw(found)
    print(f"plot: {PLOT}")


if __name__ == "__main__":
    main(*map(float, sys.argv[1:]))
