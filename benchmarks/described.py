"""Compare the clients of a described system with the Python facet: python -m benchmarks.described.

All of them talk to one cluster of the coordinator, in turns, because the speed of a machine changes. The client program
is examples/described/client.rs, so this needs rustc.
"""

from __future__ import annotations

import asyncio
import shutil
import statistics
import subprocess
import tempfile
from collections import defaultdict
from pathlib import Path

from benchmarks.run import Silent, half_puts, in_own_process, rate, show
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.registry import make_system
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.options.config import RunConfig

REAL = True
TINY = {"nodes": 1, "rounds": 1, "seconds": 0.5}
EXAMPLE = Path(__file__).parents[1] / "examples" / "described"
PYTHON = "Python facet"


def measure(files: dict[str, Path], nodes: int, rounds: int, seconds: float) -> dict[str, list[float]]:
    """Return the rates of each kind of client. The backend netns changes the process that calls this."""
    config = RunConfig(system="coordinator", backend="netns", nodes=nodes, seed=1)
    session = Testbed.open(config, Silent())
    systems = {PYTHON: session.system} | {name: make_system(str(file), "", {}) for name, file in files.items()}

    async def turns(folder: Path) -> dict[str, list[float]]:
        rates = defaultdict(list)
        cluster = Cluster(session.backend, session.system, config.node_names())
        try:
            await cluster.up(session.paths)
            await cluster.boot()
            for name, system in [*systems.items()] * rounds:
                cluster.system = system
                system.nodes = list(cluster.nodes.values())
                rates[name].append(await rate(cluster, folder, half_puts(), seconds, connect_s=seconds / 2))
        finally:
            await cluster.down()
        return rates

    with tempfile.TemporaryDirectory() as folder:
        return asyncio.run(turns(Path(folder)))


def main(nodes: int = 3, rounds: int = 3, seconds: float = 5.0) -> None:
    """Print the rates, and each one's median ratio to the Python facet of the same round."""
    with tempfile.TemporaryDirectory() as folder:
        files = {"HTTP requests": EXAMPLE / "kingslayer.toml"}
        if rustc := shutil.which("rustc"):
            subprocess.run([rustc, "--edition=2024", "-O", EXAMPLE / "client.rs"], cwd=folder, check=True)  # noqa: S603
            files["client program"] = Path(shutil.copy(EXAMPLE / "by_program.toml", folder))
        else:
            print("no client program: rustc is not installed")
        rates = in_own_process(measure, files, nodes, rounds, seconds)
    for name, values in rates.items():
        show(name, values, "ops/s")
    for name in files:
        ratios = [own / python for own, python in zip(rates[name], rates[PYTHON], strict=True) if python]
        print(f"{name}: {statistics.median(ratios or [0]):.2f} times the rate of the {PYTHON}")


if __name__ == "__main__":
    main()
