"""Runs the default suite on mechanical mutants of the coordinator's Raft core and storage, in virtual time.

    python -m benchmarks.yardstick.raft draw
    python -m benchmarks.yardstick.raft tuning|held-out [SEED…]

raft.toml lists mutants that pass a run without faults. Changes of kingslayer may be tried on those under `tuning`; the
20 under `held-out` are for the score. Once that score has been seen, `draw` moves them to `tuning`, and draws new ones.
A session ends at its first invalid run, and only such a run counts as a find. Mutants that raft.toml labels as harmless
are skipped, because each of them costs a whole session.
"""

import importlib
import json
import signal
import sys
import tempfile
import tomllib
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from itertools import islice, repeat
from pathlib import Path
from random import Random

from benchmarks.attacks.suite import JOBS, first_find
from benchmarks.yardstick.mutation import HARMLESS, mutants
from kingslayer import RunConfig
from kingslayer.harness.cluster import testbeds

MODULES = (
    *("raft.core", "raft.log", "raft.reads", "raft.replication", "raft.stored", "raft.votes"),
    *("node.disk", "node.recovery"),
)
DRAWN = Path(__file__).with_suffix(".toml")
COUNT = 20
RUN_S, SESSION_S = 20, 600
"""After so many CPU seconds, a mutant is taken to hang."""


@cache
def everything():
    """Return the mutants by name."""
    modules = {name: importlib.import_module(f"kingslayer.coordinator.{name}") for name in MODULES}
    return {each.name: each for name, module in modules.items() for each in mutants(module, name)[1:]}


def _limit_time(seconds):
    signal.signal(signal.SIGVTALRM, signal.default_int_handler)
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds, 1)  # a run that is told to stop can hang again


def passes_without_faults(name):
    """Return whether a short run with snapshots is valid."""
    everything()[name].plant()
    config = RunConfig(
        system="coordinator", backend="simulated", nemesis=(), options={"entries": "20"}, seed=1, rate=100.0,
        time_limit_s=2.0,
    )  # fmt: skip
    _limit_time(RUN_S)
    with tempfile.TemporaryDirectory() as folder:
        try:
            return testbeds.run(config, Path(folder), has_report=False).summary.verdict == "valid"
        except (Exception, KeyboardInterrupt):
            return False


def draw():
    """Replace the held-out mutants by new ones, which have no labels yet."""
    text = DRAWN.read_text().replace("\n[held-out]\n", "")
    names = Random(1).sample([*everything()], len(everything()))
    names = names[1 + max(map(names.index, tomllib.loads(text)["tuning"])) :]
    with ProcessPoolExecutor(JOBS, max_tasks_per_child=1) as pool:
        passing = (name for name, passes in zip(names, pool.map(passes_without_faults, names), strict=True) if passes)
        drawn = [f'{json.dumps(name, ensure_ascii=False)} = ""\n' for name in islice(passing, COUNT)]
        pool.shutdown(cancel_futures=True)
    DRAWN.write_text(f"{text}\n[held-out]\n{''.join(drawn)}")


def found_by(name, seed):
    """Return the test that finds a mutant; empty if none does."""
    everything()[name].plant()
    _limit_time(SESSION_S)
    try:
        return first_find("simulated", seed)
    except AssertionError:  # pytest was interrupted
        return ""


def main(half="held-out", *seeds):
    """Print the test that finds each mutant of one half, and the score."""
    labels = tomllib.loads(DRAWN.read_text())[half]
    reasons = {name: why for name, why in labels.items() if not why.startswith(HARMLESS)}
    for seed in map(int, seeds or (1, 2)):
        with ProcessPoolExecutor(JOBS, max_tasks_per_child=1) as pool:
            count = 0
            for name, test in zip(reasons, pool.map(found_by, reasons, repeat(seed)), strict=True):
                count += bool(test)
                print(f"{name}\n    {test or 'not found: ' + reasons[name]}", flush=True)
        print(f"{half}, seed {seed}: {count} of {len(reasons)}")


if __name__ == "__main__":
    if sys.argv[1:] == ["draw"]:
        draw()
    else:
        main(*sys.argv[1:])
