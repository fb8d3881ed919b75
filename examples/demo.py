"""`make demo`: partitions, pauses, kills and skews the leader of five nodes, under registers, locks and task claims.

The nodes run etcd. If etcd cannot be fetched, they run the coordinator, which comes with kingslayer. If no backend
works, the coordinator is simulated. Arguments are passed on to pytest.
"""

import os
import shlex
import subprocess
import sys
from pathlib import Path

from rich.console import Console
from rich.table import Column, Table

from kingslayer import HarnessError, RunConfig, check_run, find_system, results_page

TESTS = [
    f"kingslayer.workloads.suite::test_scenario[leader-under-fire-{workload}]"
    for workload in ("register", "lock", "task-claim")
]
# These three episodes have each of the four basic faults, in half of the suite's time.
OPTIONS = ["--cluster=5", "--cluster-option=conditions=minority/paused/killed+ahead"]
LATEST_SESSION = Path("store/latest-session")


def run(system, *options):
    """Show the command, run it, and return its exit code."""
    words = [*OPTIONS, f"--cluster-system={system}", *options, *sys.argv[1:], "--pyargs", *TESTS]
    print(f"$ pytest {shlex.join(words)}", flush=True)
    without_project = ["--config-file", os.devnull, "--rootdir", ".", "--noconftest"]  # kingslayer's own settings
    earlier = LATEST_SESSION.resolve()
    code = subprocess.call([sys.executable, "-m", "pytest", *without_project, *words])
    if LATEST_SESSION.resolve() != earlier:
        print_grid(LATEST_SESSION)
    return code


def print_grid(folder):
    """Print the rows of the page's grid that have evidence or an anomaly."""
    console = Console(width=None if sys.stdout.isatty() else 120, markup=False)
    print("\nHow often each promise held under each fault:")
    for grid in results_page(folder).promises.values():
        for primitive, rows in grid.groups.items():
            table = Table(primitive, *(Column(fault, justify="right") for fault in grid.columns[primitive]), box=None)
            for row in rows:
                if row.cells:
                    table.add_row(f"  {row.sentences[0]}", *(cell.label.text for cell in row.cells))
            if table.rows:
                print()
                console.print(table)
    print(f"\nOn the page, each cell opens an example: {folder / 'results.html'}")


def main():
    try:
        check_run(RunConfig(system="etcd"))
    except HarnessError as error:
        print("This machine cannot start real nodes yet, so the demo simulates kingslayer's own Raft service.\n")
        code = run("coordinator", "--cluster-backend=simulated")
        print(f"\nThese nodes were simulated. To get real ones, fix this and run `make demo` again:\n{error}")
        return code
    etcd = find_system("etcd")()
    try:
        found = etcd.obtainable()
        _ = found.installed
    except HarnessError as error:
        print(f"{error}\n\nWithout etcd, the demo tests kingslayer's own Raft service.\n")
        return run("coordinator")
    return run("etcd" if found is etcd else f"etcd:{found.version}")


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
