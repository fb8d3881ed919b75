"""Measure how long five nodes take from nothing to healthy on hosts over SSH, and in containers.

    python -m benchmarks.ssh

The hosts are containers with an SSH server, as in the tests. The two backends take turns.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.run import show
from tests.addons.ssh.ssh_hosts import ssh_hosts

REAL = True
LONG = True
TINY = {"rounds": 1, "nodes": 1}
ROUNDS = 5


def healthy_s(home: str, *where: str) -> float:
    """Return after how many seconds the command says that its clients begin."""
    words = ["run", "etcd", "--nemesis", "none", "--time-limit", "1", "--rate", "100", "--store", home, *where]
    argv = [Path(sys.executable).with_name("kingslayer"), *words]
    cache = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
    environment = os.environ | {"HOME": home, "XDG_CACHE_HOME": cache}
    start = time.perf_counter()
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, env=environment) as run:  # noqa: S603
        said = [(line, time.perf_counter() - start) for line in run.stderr]
    found = [seconds for line, seconds in said if line.startswith("running ")]
    assert found, "".join(line for line, _ in said)
    return found[0]


def main(rounds: int = ROUNDS, nodes: int = 5) -> None:
    """Measure both backends. The first round also copies the server to the hosts, and is shown alone."""
    names = [f"lab{number}" for number in range(1, nodes + 1)]
    with tempfile.TemporaryDirectory() as home, ssh_hosts(names, Path(home)):
        backends = {"ssh": ("--hosts", ",".join(names)), "docker": ("--backend", "docker", "--nodes", str(nodes))}
        found = [{name: healthy_s(home, *where) for name, where in backends.items()} for _ in range(1 + rounds)]
    for name in backends:
        show(f"{name}, first run", [found[0][name]], "s")
        show(f"{name}, later runs", [times[name] for times in found[1:]], "s")


if __name__ == "__main__":
    main()
