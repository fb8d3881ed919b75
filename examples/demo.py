"""`make demo`: tests five nodes under partitions, pauses and kills, as realistically as this machine allows.

That is etcd on real nodes. If etcd cannot be fetched, it is the coordinator, which comes with kingslayer. If no backend
works, the coordinator is simulated. Arguments are passed on to `kingslayer run`.
"""

import shlex
import subprocess
import sys
from pathlib import Path

from kingslayer import HarnessError, RunConfig
from kingslayer.harness.subjects.cluster.session import Session

OPTIONS = ["--nodes", "5", "--workload", "register", "--nemesis", "partition,pause,kill", "--time-limit", "30"]


def run(*system):
    """Show the command, run it, and return its exit code."""
    words = ["run", *system, *OPTIONS, *sys.argv[1:]]
    print(f"$ kingslayer {shlex.join(words)}", flush=True)
    return subprocess.call([Path(sys.executable).with_name("kingslayer"), *words])


def main():
    try:
        etcd = Session.find(RunConfig(system="etcd")).system
    except HarnessError as error:
        print("This machine cannot start real nodes yet, so the demo simulates kingslayer's own Raft service.\n")
        code = run("coordinator", "--backend", "simulated", "--rate", "100")
        print(f"\nThese nodes were simulated. To get real ones, fix this and run `make demo` again:\n{error}")
        return code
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
