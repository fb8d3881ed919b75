"""Does one known bug hide another? python -m benchmarks.generated.pairs [PAIRS] [SEED] [PYTHON OF ANOTHER RELEASE]

Each pair is two bugs of one facet: planted ones, or wrong cells of one generated server. A session finds the first bug,
and `triage` marks it. A session with both bugs should then be red, and one with the first bug and a fresh seed green.
A session has the suite's tests of that workload, without the scenarios, and the cases that `triage` wrote.
"""

import json
import shutil
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from pathlib import Path
from random import Random

from kingslayer.clusters.systems.memory.bugs import BUGS_BY_FACET
from kingslayer.harness.run.store import RunFolder
from kingslayer.promises.standing import PromiseRun, promise_broken_by
from tests.support.generated.cases import cases
from tests.support.generated.servers import WORKLOADS

PLANTED_WORKLOADS = {**WORKLOADS, "transactions": "txn-append"}


def groups():
    """Return the bugs that can be in one build, by system, workload and description. Each bug has its build."""
    found = defaultdict(dict)
    for facet, bugs in BUGS_BY_FACET.items():
        found["Planted", PLANTED_WORKLOADS.get(facet, facet), ""] = {name: [name] for name in bugs}
    for name, case in cases()[1].items():
        found["Tabled", WORKLOADS[case["facet"]], json.dumps(case["features"])][name] = case
    return found


def cell_of(name):
    return " ".join(name.partition(": ")[2].split()[:2]) or name


def drawn(random):
    """Yield pairs for ever: system, workload, both names, and the builds with the first bug, the second, and both."""
    every = [(key, bugs, name) for key, bugs in groups().items() for name in bugs]
    while True:
        (system, workload, _), bugs, first = random.choice(every)
        second = random.choice([name for name in bugs if cell_of(name) != cell_of(first)])
        both = [first, second]
        if system == "Tabled":
            cell = cell_of(second)
            both = bugs[first] | {"table": bugs[first]["table"] | {cell: bugs[second]["table"][cell]}}
        yield f"tests.support.generated.builds:{system}", workload, (first, second), (bugs[first], bugs[second], both)


class Release:
    """One installation of kingslayer, with a project folder for each pair."""

    def __init__(self, python, folder):
        self.folder = folder
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.process = subprocess.Popen([python, "-m", "benchmarks.generated.sessions"], **pipes)

    def call(self, project, *words):
        print(json.dumps([str(self.folder / project), words]), file=self.process.stdin, flush=True)
        return int(self.process.stdout.readline())

    def session(self, project, system, workload, build, seed, *more):
        """Return pytest's exit code, and the promises that the session's anomalies break."""
        folder = self.folder / project
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "pytest.ini").touch()
        (folder / "build.json").write_text(json.dumps(build))
        shutil.rmtree(folder / "store", ignore_errors=True)
        tests = f"test_life_cycles[{workload}] or test_workload[{workload}] or .case.toml"
        cluster = ("--cluster=3", f"--cluster-system={system}", f"--cluster-seed={seed}", "--cluster-jobs=1")
        code = self.call(project, "pytest", "-q", "--tb=line", *cluster, "-k", tests, *more)

        summaries = [RunFolder(path.parent).summary() for path in folder.glob("store/*/*/verdict.json")]
        runs = [PromiseRun(workload, summary) for summary in summaries]
        return code, {promise_broken_by(anomaly, run).name for run in runs for anomaly in run.summary.anomalies}

    def scores(self, project, system, workload, builds, seed):
        """Mark what the last session found. Return the exit codes with both bugs, and with the first alone."""
        assert self.call(project, "kingslayer", "triage", "--yes", "store/latest-session") == 0
        both, _ = self.session(project, system, workload, builds[2], seed + 1, "-x")
        alone, _ = self.session(project, system, workload, builds[0], seed + 2, "-x")
        return both, alone


def main(count="100", seed="1", other=""):
    """Print each pair's exit codes, and the totals. A pair is drawn again unless the suite finds each bug alone."""
    folder = Path(tempfile.mkdtemp(prefix="pairs-"))
    present = Release(sys.executable, folder / "present")
    earlier = Release(other, folder / "other") if other else None
    print(f"logs: {folder}")
    totals = Counter()
    is_missed = set()
    for number, (system, workload, names, builds) in enumerate(drawn(Random(seed))):
        if totals["all", "pairs"] == int(count):
            break
        project = (str(number), system, workload)
        first_seed = 10_000 * int(seed) + 3 * number
        broken = []
        for which, more in ((1, ["-x"]), (0, [])):
            if is_missed.isdisjoint(names):
                code, promises = present.session(*project, builds[which], first_seed + which, *more)
                broken.append(promises)
                if code != 1 or not promises:
                    is_missed.add(names[which])
        if not is_missed.isdisjoint(names):
            continue

        codes = {"present": present.scores(*project, builds, first_seed)}
        if earlier:
            earlier.session(*project, builds[0], first_seed)
            codes["other"] = earlier.scores(*project, builds, first_seed)
        sorts = ["all", "same promise"] if broken[0] & broken[1] else ["all"]
        print(number, names, sorts[-1], codes, flush=True)
        for sort in sorts:
            totals[sort, "pairs"] += 1
            for release, (both, alone) in codes.items():
                totals[sort, f"{release}: red with both"] += both == 1
                totals[sort, f"{release}: green with the first"] += alone == 0
    for (sort, what), total in sorted(totals.items()):
        print(f"{total:4}  {sort}, {what}")


if __name__ == "__main__":
    main(*sys.argv[1:])
