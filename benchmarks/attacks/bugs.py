"""Measure how soon the general workloads find each deliberate bug, and write docs/reference/bugs.md.

    python -m benchmarks.attacks.bugs [BUG …]

It searches five times for each bug. A search does a few runs, until one is invalid. Each result is printed and stored
as soon as it is known, so the command can be interrupted: it measures the bugs that have none. With names, it
measures those again. All bugs take some four hours on two cores, and those of the system `memory` a few minutes.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from kingslayer.api.errors import ContractError
from kingslayer.clusters.systems.memory.bugs.election import ELECTION_BUGS
from kingslayer.clusters.systems.memory.bugs.keyspace import KEYSPACE_BUGS
from kingslayer.clusters.systems.memory.bugs.leases import LEASE_BUGS
from kingslayer.clusters.systems.memory.bugs.lock import LOCK_BUGS
from kingslayer.clusters.systems.memory.bugs.membership import MEMBER_BUGS
from kingslayer.clusters.systems.memory.bugs.nodes import NODE_BUGS
from kingslayer.clusters.systems.memory.bugs.register import REGISTER_BUGS
from kingslayer.clusters.systems.memory.bugs.tasks import TASK_BUGS
from kingslayer.clusters.systems.memory.bugs.transactions import TRANSACTION_BUGS
from kingslayer.clusters.systems.memory.bugs.watch import WATCH_BUGS
from kingslayer.harness.cli import run as cli
from kingslayer.harness.cluster import testbeds
from tests.harness import virtual_runs
from tests.harness.silent import Silent

SEARCHES: Final = 5
JOBS: Final = 2
PAGE: Final = Path(__file__).parents[2] / "docs" / "reference/bugs.md"

MEASURED: Final = Path(__file__).with_suffix(".jsonl")
"""One line for each bug of each target: how many searches found it, their median time, and the anomalies."""

HEAD: Final = """# Deliberate bugs

The systems `coordinator` and `memory` have bugs that `--option bug=NAME` switches on, one at a time.
`kingslayer systems memory` and `kingslayer systems coordinator` say what each does. No check was written for a single
bug.

Use them to see what an anomaly looks like, or to try a test of your own. The tables give a workload and faults that
were chosen for each bug. Some bugs need several seeds. `python -m benchmarks.attacks.bugs` measures how many, and
writes this page. `python -m benchmarks.attacks.suite` measures which of the coordinator's bugs the short suite finds.
"""
COLUMNS: Final = "| `--workload` | `--nemesis`, and more options | bugs |\n|---|---|---|\n"


class Target(NamedTuple):
    """A system with bugs.

    Attributes:
        words: the arguments of `kingslayer run` for all bugs.
        run_s: how long each run lasts.
        about: what the page says before the table.
        plans: by bug, the workload and the faults that find it, with further options.
        runs: how many a search does at most.
    """

    words: str
    run_s: int
    about: str
    plans: Mapping[str, tuple[str, str]]
    runs: int = 4


COORDINATOR: Final = Target(
    "coordinator --backend netns --nodes 3 --interval 2",
    30,
    """Whole runs do not find three bugs of the [coordinator](../addons/coordinator.md): `vote-forgotten`,
`commit-on-fewer` and `members-not-rolled-back`. `tests/coordinator/` shows them.
Only [simulated](#simulated) runs find `append-truncates`.
Only a simulated quorum walk with `membership` has found `two-changes-at-once`, and it seldom does.""",
    {
        "vote-not-kept": ("register", "benchmarks/attacks/voter-dies.toml --rate 50"),
        "vote-forgotten": ("register", "partition,pause"),
        "votes-counted-by-number": ("register", "partition --nodes 5 --rate 50"),
        "vote-by-length": ("register", "benchmarks/attacks/successor-dies.toml --rate 200"),
        "commit-of-old-term": ("register", "partition,kill"),
        "commit-unchecked": ("register", "partition"),
        "tail-kept": ("register", "partition --rate 50 --option entries=20"),
        "append-truncates": ("append", "packets,partition"),
        "learner-elected": ("register", "benchmarks/attacks/joiner-cut-off.toml --nodes 4 --rate 50"),
        "snapshot-without-members": ("membership", "membership,kill --option entries=200"),
        "answer-by-index": ("register", "partition"),
        "ack-before-flush": ("register", "power"),
        "damage-taken-for-the-end": ("register", "benchmarks/attacks/damage-after-partition.toml --rate 200"),
        "snapshot-goes-back": ("register", "benchmarks/attacks/slow-follower.toml --option entries=20"),
        "snapshot-merges": ("lease", "pause,partition --interval 6 --concurrency 60 --option entries=200"),
        "snapshot-without-leases": ("lease", "partition,kill --option entries=200"),
        "forwarded-twice": ("register", "partition,kill --concurrency 60 --rate 1500"),
        "read-by-belief": ("register", "partition,pause --op-timeout 0.3"),
        "read-too-early": ("register", "kill,pause"),
        "read-by-lease": ("register", "benchmarks/attacks/leader-wakes-alone.toml --op-timeout 0.3"),
        "lease-by-wall-clock": ("lease", "clock"),
        "leases-end-on-waking": ("lease", "pause --interval 6"),
        "new-leader-new-time": ("lease", "partition,pause"),
        "status-from-memory": ("election", "partition"),
        "watch-from-here": ("watch", "partition,pause"),
        "grant-to-the-dead": ("lock", "none"),
        "tokens-by-leader": ("lock", "kill --option entries=200"),
        "order-by-hash": ("task-claim", "none"),
    },
)

SIMULATED: Final = Target(
    "coordinator --backend simulated --nodes 3 --interval 2 --rate 100",
    15,
    """Most of these bugs need clients and services, so the simulation of Raft alone does not find them.""",
    {
        "commit-of-old-term": ("register", "partition,kill"),
        "tail-kept": ("register", "benchmarks/attacks/old-leader-returns.toml --rate 200 --op-timeout 0.1"),
        "append-truncates": ("register", "benchmarks/attacks/late-packets.toml"),
        "answer-by-index": ("register", "partition"),
        "damage-taken-for-the-end": ("register", "benchmarks/attacks/damage-after-partition.toml"),
        "snapshot-goes-back": ("register", "benchmarks/attacks/short-stalls.toml --rate 200 --option entries=20"),
        "snapshot-merges": ("lease", "kill,partition --interval 6 --rate 500 --concurrency 60 --option entries=200"),
        "snapshot-without-leases": ("lock", "kill --option entries=20"),
        "forwarded-twice": ("register", "partition,kill --op-timeout 3"),
        "read-by-belief": ("register", "partition --op-timeout 0.3"),
        "read-too-early": ("register", "kill,pause"),
        "read-by-lease": ("register", "benchmarks/attacks/leader-wakes-alone.toml --op-timeout 0.3"),
        "lease-by-wall-clock": ("lease", "clock"),
        "leases-end-on-waking": ("lease", "pause --interval 6"),
        "new-leader-new-time": ("lease", "partition,pause"),
        "watch-from-here": ("watch", "partition,pause"),
        "tokens-by-leader": ("lock", "kill --option entries=200"),
    },
    runs=30,
)

_MEMORY_PLANS: Final[Mapping[tuple[str, str], Iterable[str]]] = {
    ("register", "partition"): REGISTER_BUGS,
    ("lock", "partition,kill --option ttl_s=1"): LOCK_BUGS,
    ("lease", "none"): LEASE_BUGS.keys() - {"lease-leader-forgets"},
    ("lease", "partition"): ["lease-leader-forgets"],
    ("election", "partition,kill --option ttl_s=1"): ELECTION_BUGS,
    ("task-claim", "none --option timeout=0.3"): TASK_BUGS,
    ("watch", "none"): WATCH_BUGS,
    ("membership", "none --rate 200"): MEMBER_BUGS,
    ("register", "partition --rate 50"): NODE_BUGS,
    ("txn-append", "none"): TRANSACTION_BUGS,
    ("keyspace", "none"): KEYSPACE_BUGS,
}
MEMORY: Final = Target(
    "memory --nodes 5 --interval 2",
    10,
    """The nodes of `memory` are objects in one process. They cannot leave, so `membership` tests only the list.""",
    {bug: plan for plan, bugs in _MEMORY_PLANS.items() for bug in sorted(bugs)},
)
TARGETS: Final = {"coordinator": COORDINATOR, "simulated": SIMULATED, "memory": MEMORY}


class Search(NamedTuple):
    """One search.

    Attributes:
        seconds: how long its runs lasted until the bug was found; None: it was not found.
        anomalies: the kinds that the invalid run had.
    """

    seconds: int | None
    anomalies: Sequence[str]


def search(name: str, bug: str, first_seed: int) -> Search:
    """Do runs of a system until one is invalid."""
    target = TARGETS[name]
    workload, faults = target.plans[bug]
    run = {"memory": run_in_virtual_time, "simulated": run_simulated}.get(name, run_command)
    for number in range(target.runs):
        words = f"{target.words} --workload {workload} --nemesis {faults} --option bug={bug}"
        words += f" --time-limit {target.run_s} --seed {first_seed + number}"
        with tempfile.TemporaryDirectory() as folder:
            if anomalies := run(words.split(), folder):
                return Search((number + 1) * target.run_s, anomalies)
    return Search(None, ())


def run_command(words: Sequence[str], folder: str) -> Sequence[str]:
    """Call `kingslayer run`, and return the kinds of the anomalies."""
    command = [str(Path(sys.executable).with_name("kingslayer")), "run", *words, "--json", "--store", folder]
    output = subprocess.run(command, capture_output=True, text=True).stdout
    return sorted({anomaly["kind"] for anomaly in json.loads(output)["anomalies"]})


def run_in_virtual_time(words: Sequence[str], folder: str) -> Sequence[str]:
    """Do the same in this process, in a tenth of the time."""
    flags = cli.run.make_context("run", list(words)).params
    summary, _ = virtual_runs.run(cli.config(flags["system"], flags), Path(folder))
    return sorted({anomaly.kind for anomaly in summary.anomalies})


def run_simulated(words: Sequence[str], folder: str) -> Sequence[str]:
    """Do the same in this process, with simulated programs."""
    flags = cli.run.make_context("run", list(words)).params
    try:
        summary = testbeds.run(cli.config(flags["system"], flags), Path(folder), Silent(), has_report=False).summary
    except ContractError:  # the bug looks like a mistake in the facet, so this run proves nothing
        return ()
    return sorted({anomaly.kind for anomaly in summary.anomalies})


def measure(name: str, bug: str) -> dict[str, Any]:
    """Search for a bug of a system, and return its line of MEASURED."""
    with ProcessPoolExecutor(JOBS) as pool:
        searches = list(pool.map(partial(search, name, bug), range(0, 100 * SEARCHES, 100)))
    times = sorted(one.seconds for one in searches if one.seconds is not None)
    median_s = times[SEARCHES // 2] if 2 * len(times) > SEARCHES else None  # searches in vain are the longest
    kinds = [kind for kind, _ in Counter(kind for one in searches for kind in one.anomalies).most_common(3)]
    return {"target": name, "bug": bug, "found": len(times), "median_s": median_s, "anomalies": kinds}


def measured() -> dict[tuple[str, str], dict[str, Any]]:
    """Return the lines of MEASURED, by target and bug."""
    return {(line["target"], line["bug"]): line for line in map(json.loads, MEASURED.read_text().splitlines())}


def page() -> str:
    """Return the page. Bugs that the same run finds share a row."""
    parts = [HEAD]
    for name, target in TARGETS.items():
        rows: dict[tuple[str, str], list[str]] = {}
        for bug, plan in target.plans.items():
            rows.setdefault(plan, []).append(f"`{bug}`")
        table = "".join(f"| {workload} | {faults} | {', '.join(bugs)} |\n" for (workload, faults), bugs in rows.items())
        command = (
            f"A search has up to {target.runs} runs of `kingslayer run {target.words} --time-limit {target.run_s}`."
        )
        parts.append(f"## {name}\n\n{command}\n{target.about}\n\n{COLUMNS}{table}")
    return "\n".join(parts)


def main(bugs: Sequence[str]) -> None:
    """Measure these bugs, or without names those that have no result."""
    PAGE.write_text(page())
    lines = measured()
    for name, target in TARGETS.items():
        for bug in target.plans:
            if bug in bugs or (not bugs and (name, bug) not in lines):
                lines[name, bug] = measure(name, bug)
                print(lines[name, bug], flush=True)
                MEASURED.write_text("".join(f"{json.dumps(line)}\n" for line in lines.values()))


if __name__ == "__main__":
    main(sys.argv[1:])
