"""A dask scheduler and its workers: in one process, or in containers that see this machine's Python and the project."""

from __future__ import annotations

import secrets
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import distributed

from kingslayer.clusters.packages import images
from tests.real.waiting import until_now
from tests.source import ROOT

_RIGHTS = ("--cap-add=SYS_ADMIN", "--cap-add=NET_ADMIN", "--security-opt=apparmor=unconfined")
_UNTIL_STDIN_ENDS = 'cd /tmp; exec 3<&0; cat <&3 >/dev/null & "$@" & wait -n'
"""So the containers end with this process, also after kill -9."""
_LOCAL = """
import sys, distributed
options = dict(processes=False, protocol="tcp", host="127.0.0.1", dashboard_address=None, local_directory=".")
with distributed.LocalCluster(n_workers=1, threads_per_worker=1, **options) as cluster:
    print(cluster.scheduler_address, flush=True)
    sys.stdin.read()
"""


@contextmanager
def local_scheduler(folder: Path) -> Iterator[str]:
    """Start a scheduler with one worker, and yield its address."""
    argv = [sys.executable, "-c", _LOCAL]
    with subprocess.Popen(argv, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        yield child.stdout.readline().strip()


class Fleet(NamedTuple):
    """The address of the scheduler, and the names of the containers: the scheduler's first."""

    address: str
    containers: list[str]

    def kill(self, number: int) -> None:
        """Kill a container. If it is a worker's, wait until the scheduler misses it."""
        subprocess.run(["docker", "kill", self.containers[number]], capture_output=True, check=True)
        if number:
            with distributed.Client(self.address) as client:
                until_now(lambda: len(client.nthreads()) < len(self.containers) - 1, "the worker is missed", 400)


@contextmanager
def fleet(workers: int) -> Iterator[Fleet]:
    """Start a scheduler, and workers that do one run at a time in network namespaces."""
    images.ensure()
    names = [f"dask-test-{secrets.token_hex(4)}" for _ in range(workers + 1)]
    shown = {
        "/usr",
        "/etc/alternatives",
        sys.prefix,
        sys.base_prefix,
        str(ROOT),
        str(Path(distributed.__file__).parents[1]),
    }
    docker = ["docker", "run", "--rm", "-i", *_RIGHTS, *(f"--volume={path}:{path}:ro" for path in shown)]
    with ExitStack() as stack:

        def start(name: str, words: str, awaited: str) -> str:
            dask = [sys.executable, "-m", "dask", *words.split(), "--no-dashboard"]
            argv = [
                *docker,
                "--name",
                name,
                "--entrypoint=bash",
                images.node_tag(),
                "-c",
                _UNTIL_STDIN_ENDS,
                "-",
                *dask,
            ]
            child = stack.enter_context(
                subprocess.Popen(argv, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            )
            stack.callback(subprocess.run, ["docker", "rm", "--force", name], capture_output=True)
            assert child.stderr
            said = ""
            while awaited not in (line := child.stderr.readline()):
                assert line, said
                said += line
            return line.split()[-1]

        address = start(names[0], "scheduler", "Scheduler at:")
        for name in names[1:]:
            start(name, f"worker {address} --nthreads 1 --no-nanny", "Registered to:")
        yield Fleet(address, names)
