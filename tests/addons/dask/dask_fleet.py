"""A dask scheduler and its workers: in one process, in several, or in containers that see this machine's Python."""

from __future__ import annotations

import os
import secrets
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import distributed

from kingslayer.clusters.packages import images
from kingslayer.harness.session.builds.inputs import PACKAGE
from kingslayer.harness.session.pool.children import ending_with_us
from tests.source import ROOT
from tests.support.real.waiting import until_now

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


class Loopback:
    """A scheduler on loopback, whose workers are processes. Each has its name in the variable WORKER."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._stack = stack

        file = folder / "scheduler.json"
        self._start("scheduler", ["scheduler", "--port=0", f"--scheduler-file={file}"], {})
        until_now(file.exists, "the scheduler listens", 120)
        self._client = stack.enter_context(distributed.Client(scheduler_file=str(file), set_as_default=False))
        self.address: str = self._client.scheduler.address

    def start_worker(self, name: str, **variables: str) -> None:
        """Start a worker with one thread, in the folder of this name."""
        self._start(name, ["worker", self.address, f"--name={name}", "--nthreads=1", "--no-nanny"], variables)

    def await_worker(self, name: str) -> str:
        """Wait until a worker has joined, and return its address."""
        until_now(lambda: bool(self._address_of(name)), f"the worker {name} joins", 300)
        return self._address_of(name)

    def _address_of(self, name: str) -> str:
        return self._client.run_on_scheduler(lambda dask_scheduler: dask_scheduler.aliases.get(name, ""))

    def _start(self, name: str, words: list[str], variables: dict[str, str]) -> None:
        (self.folder / name).mkdir(parents=True, exist_ok=True)
        local = ["--host=127.0.0.1", "--no-dashboard", "--dashboard-address=127.0.0.1:0"]
        variables = {"WORKER": name, "DASK_TEMPORARY_DIRECTORY": str(self.folder), **variables}
        with (self.folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", "dask", *words, *local],
                cwd=self.folder / name,
                env=os.environ | variables,
                stdout=log,
                stderr=log,
                preexec_fn=ending_with_us(),
            )
        self.processes[name] = self._stack.enter_context(process)
        self._stack.callback(process.kill)


@contextmanager
def loopback(folder: Path) -> Iterator[Loopback]:
    """Start a scheduler without workers. The end of the block kills it, and all its workers."""
    with ExitStack() as stack:
        yield Loopback(folder, stack)


def other_kingslayer(folder: Path) -> str:
    """Copy kingslayer with the same version and one more line in the system `memory`. Return its PYTHONPATH."""
    shutil.copytree(PACKAGE, folder / "kingslayer")
    with (folder / "kingslayer/clusters/systems/memory/system.py").open("a") as file:
        file.write("YESTERDAY = True\n")
    return str(folder)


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
