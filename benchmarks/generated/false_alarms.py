"""Counts the sessions on correct servers that are not green, in virtual time.

    python -m benchmarks.generated.false_alarms [SESSIONS] [FIRST_SEED]

The servers of raft_service/ and the designs of designs.py take turns. Each third session has three or five nodes.
"""

import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path
from random import Random

from tests.support.generated import designs
from tests.support.generated.projects import Project, short_suite
from tests.support.generated.replicated import FORWARDING, LEADER_ONLY

FACETS = ("lock", "election", "leases", "tasks")
DESIGNED = """from tests.support.generated.designs import Designed, config

class Simulated(Designed):
    def __init__(self, version, options):
        super().__init__(version, dict(options) | config({name!r}, "restarts").options)
"""


def session(folder, seed):
    """Return the server of a seed, its exit code and its results."""
    random = Random(seed)
    nodes = random.choice([3, 3, 3, 5]) if seed % 3 == 1 else 1
    if seed % 2 == 0:
        name = random.choice(sorted(designs.DESIGNS))
        folder.mkdir()
        (folder / "system.py").write_text(DESIGNED.format(name=name))
        return (name, nodes), *short_suite(folder, nodes, seed)

    project = Project(random.choice([*FACETS, "seat"]))
    if nodes > 1:
        project = Project(random.choice(FACETS), nodes=nodes, design=random.choice([FORWARDING, LEADER_ONLY]))
    return project, *project.session(folder, seed)


def main(count="150", first_seed="1"):
    """Print each session, and keep the folders of those that are not green."""
    root = Path(tempfile.mkdtemp(prefix="false-alarms-"))
    totals = Counter()
    for seed in range(int(first_seed), int(first_seed) + int(count)):
        folder = root / str(seed)
        server, code, overview = session(folder, seed)
        if code == 0:
            outcome = "green"
            shutil.rmtree(folder)
        else:
            outcome = "accused" if overview.new else "not green"
        totals[outcome] += 1
        print(f"{folder}: {server}: {outcome}", flush=True)
    print(dict(totals))
    return totals.keys() != {"green"}


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
