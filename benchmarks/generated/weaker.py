"""Tests the advice for designs that keep fewer promises on purpose, in virtual time.

    python -m benchmarks.generated.weaker [SEEDS] [REGEX]

One session prints a line of `without`. With that line, further sessions must be green, and one with a bug red.
"""

import re
import sys
import tempfile
import tomllib
from pathlib import Path

from tests.support.generated.projects import Project

DESIGNS = {
    "locks expire by the time of day": (Project("lock", "time-of-day"), "frees-at-restart"),
    "a queue has no fsync": (Project("tasks", "no-fsync"), "drops-at-restart"),
    "an election is in memory": (Project("election", "in-memory"), "time-of-day"),
    "a restart frees all claims": (Project("tasks", "frees-at-restart"), "drops-at-restart"),
    "locks are replicated asynchronously": (Project("lock", "asynchronous", nodes=3), "no-timers-at-takeover"),
    "claims expire by the time of day": (Project("tasks", "time-of-day"), "drops-at-restart"),
    "a pause ends all leases": (Project("leases", "frees-at-pause"), "no-fsync"),
    "a user's primitive has no fsync": (Project("seat", "no-fsync"), "frees-at-restart"),
}
"""Each design, and a bug that has nothing to do with it."""


def entries_in(advice):
    """Return what a sentence of advice would withdraw. If several faults fit, it offers nothing to paste."""
    return tomllib.loads(advice.partition("declare it: ")[2]).get("without", [])


def is_advised_well(project, bug, folder, seeds):
    """Print the sessions of one design, and return whether all ended as they should."""
    _, first = project.session(folder / "first", seed=1)
    without = entries_in(first.by_design)
    print(f"  without = {without}", flush=True)

    codes = []
    for seed in range(2, 2 + seeds):
        code, results = project.session(folder / str(seed), seed, without)
        print(f"  seed {seed}: exit code {code} {results.by_design}", flush=True)
        codes.append(code)

    broken = project._replace(traits=f"{project.traits}+{bug}")
    _, results = broken.session(folder / "bug", 1, without, ["-x"])
    print(f"  with {bug}: {[str(found.bug) for found in results.results.new]}", flush=True)
    return bool(without and results.results.new) and not any(codes)


def main(seeds="5", pattern=""):
    folder = Path(tempfile.mkdtemp(prefix="weaker-"))
    outcomes = []
    for number, (name, (project, bug)) in enumerate(DESIGNS.items()):
        if re.search(pattern, name):
            print(f"{name} ({folder / str(number)})", flush=True)
            outcomes.append(is_advised_well(project, bug, folder / str(number), int(seeds)))
    print(f"{sum(outcomes)} of {len(outcomes)} designs are advised well")
    return not all(outcomes)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
