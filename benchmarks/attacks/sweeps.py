"""Sweep the numeric options, and the bugs of a system in which only the leader serves, in virtual time.

    python -m benchmarks.attacks.sweeps [numbers] [bugs]

It prints every run whose verdict is not the expected one, and fails if a correct system was accused or a bug passed.
A run that proves too little, and says so, is printed, but is no failure.
"""

from __future__ import annotations

import sys
import tempfile
from collections import Counter
from pathlib import Path

from kingslayer.clusters.systems.memory.bugs import BUGS_BY_FACET, NODE_BUGS
from kingslayer.options.config import RunConfig
from kingslayer.workloads import WORKLOADS
from tests.harness import virtual_runs

FAULTS = ("partition", "kill", "pause")
TIMES_S = (0.01, 0.1, 0.7, 1.667, 4, 5, 12, 60)
TIMED = {"lock": "ttl_s", "election": "ttl_s", "task-claim": "timeout"}
NEVER_ENDS = {"lock": "lock-never-expires", "election": "leader-never-ends", "task-claim": "endless-claims"}
EDGES = [{"nodes": 1}, {"nodes": 9}, {"concurrency": 1}, {"concurrency": 60}, {"rate": 2}, {"op_timeout_s": 0.02},
         {"op_timeout_s": 30}, {"interval_s": 0.2}]  # fmt: skip
WORKLOAD_OF = {"tasks": "task-claim", "leases": "lease", "transactions": "txn-append"}
OF_FOLLOWERS = {
    "stale-reads",
    "members-torn",
    "lock-blind-is-held",
    "stale-leader",
    "lease-followers-forget",
    "members-stale",
    "old-status",
}
"""Bugs in the answers of followers. Where followers give none, the system is correct."""


def numbers():
    """Yield the expected verdict and the settings of each run."""
    for workload, option in TIMED.items():
        for time_s in TIMES_S:
            settings = {"workload": workload, "time_limit_s": max(6, 8 * time_s), "rate": min(100, 40 / time_s)}
            for followers in ("forward", "refuse"):
                yield (
                    "valid",
                    settings | {"options": {option: str(time_s), "followers": followers}, "interval_s": max(2, time_s)},
                )
            yield "invalid", settings | {"options": {option: str(time_s), "bug": NEVER_ENDS[workload]}, "nemesis": ()}
    for workload in WORKLOADS:
        for at, edge in enumerate(EDGES):
            faults = FAULTS[1:] if edge.get("nodes") == 1 else FAULTS
            options = {"followers": ("forward", "redirect", "refuse")[(at + len(workload)) % 3]}
            yield "valid", {"workload": workload, "time_limit_s": 6, "nemesis": faults, "options": options} | edge


def bugs():
    """Yield the expected verdict and the settings of each run."""
    for facet, names in {**BUGS_BY_FACET, "nodes": NODE_BUGS}.items():
        workload = "register" if facet == "nodes" else WORKLOAD_OF.get(facet, facet)
        for bug in names:
            options = {"bug": bug, "followers": "redirect"}
            options |= {TIMED[workload]: "0.3" if facet == "tasks" else "1"} if workload in TIMED else {}
            faults = () if facet in ("tasks", "watch", "transactions", "keyspace", "membership") else FAULTS[:2]
            faults = () if facet == "leases" and bug != "lease-leader-forgets" else faults
            expected = "valid" if bug in OF_FOLLOWERS else "invalid"
            yield expected, {"workload": workload, "options": options, "nemesis": faults, "rate": 200}


def summary_of(settings, seed):
    """Do one run."""
    usual = {"nodes": 3, "concurrency": 12, "time_limit_s": 10, "interval_s": 2, "rate": 60, "nemesis": FAULTS}
    with tempfile.TemporaryDirectory() as folder:
        return virtual_runs.run(RunConfig(system="memory", seed=seed, **(usual | settings)), Path(folder))[0]


def main(names):
    """Do the sweeps with these names. A bug gets four seeds."""
    counts = Counter()
    for expected, settings in (run for name in names for run in {"numbers": numbers, "bugs": bugs}[name]()):
        for seed in range(1, 5 if expected == "invalid" else 2):
            if (summary := summary_of(settings, seed)).verdict == expected:
                break
        counts[expected, summary.verdict] += 1
        if summary.verdict != expected:
            why = summary.error or [each.summary for each in summary.anomalies][:1] or summary.reasons[:1]
            print(f"{summary.verdict}, not {expected}: {settings}: {why}", flush=True)
    print(", ".join(f"{count} {found} (expected: {expected})" for (expected, found), count in counts.items()))
    return int(counts["valid", "invalid"] + counts["invalid", "valid"] > 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or ["numbers", "bugs"]))
