"""The containers of one run, as the caller starts and removes them."""

from __future__ import annotations

import asyncio
import secrets
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends import docker, engine, engine_runs, leftovers
from kingslayer.clusters.backends.active_runs import ActiveRun
from kingslayer.clusters.backends.agent_connection import CLOSE_TIMEOUT_S, HELLO_TIMEOUT_S, OVERLOADED
from kingslayer.clusters.backends.programs import LocalProgram
from kingslayer.clusters.packages import images
from kingslayer.clusters.packages.archives import copy_into
from kingslayer.harness.sandboxes.engine import node
from kingslayer.harness.sandboxes.engine.image import MAIN
from kingslayer.harness.sandboxes.sandbox import SandboxJob

_REMOVER: Final = """
import sys
sys.stdin.read()
from kingslayer.clusters.backends import leftovers
leftovers.remove_killed(sys.argv[1])
"""
"""Waits for the death of the caller. The containers end by themselves then, but a network does not."""


class StartedNodes(msgspec.Struct, frozen=True):
    """What the caller has started: the address of each node by its name, and the backend's description and `lacks`."""

    addresses: dict[str, str]
    description: str
    lacks: dict[str, str]


class JobContainers:
    """The network, the harness and the nodes of a job. Call `remove` in any case, also if `start` was cancelled.

    Args:
        job: is done there.
        image: the container image of the harness.
    """

    def __init__(self, job: SandboxJob, image: str) -> None:
        self._job = job
        self._image = image
        self._id = secrets.token_hex(4)
        self._name = f"kingslayer-{self._id}"
        self._programs: list[LocalProgram] = []
        self._run = ActiveRun(self._id)
        quiet = subprocess.DEVNULL
        # This process cleans up if we are killed, which it sees by the end of its stdin.
        self._remover = subprocess.Popen(  # noqa: S603
            [sys.executable, "-P", "-c", _REMOVER, self._id],
            stdin=subprocess.PIPE,
            stdout=quiet,
            stderr=quiet,
            start_new_session=True,
        )
        self._creating = asyncio.ensure_future(asyncio.to_thread(self._create))

    async def start(self, description: str, lacks: Mapping[str, str]) -> LocalProgram:
        """Start the containers, and return the main process of the harness.

        The harness gets its job first, and the addresses of the nodes once they have started.

        Raises:
            ClusterError: the engine refuses a container, or a container exits at once.
        """
        await asyncio.shield(self._creating)
        harness = await self._attach(["start", "--attach", "--interactive", f"{self._name}-harness"])
        harness.write(msgspec.json.encode(self._job) + b"\n")
        await _first_line("the harness", harness)

        source = Path(node.__file__).read_text()
        paths = self._job.server_files
        options = [f"--volumes-from={self._name}-harness:ro", f"--volume={docker.FOLDER}"]
        options += docker.rights([*map(Path, paths)], self._job.parts)
        nodes = {}
        for name in (*self._job.config.machine_names(), *self._job.services):
            command = [images.node_tag(), "python3", "-ISc", source, name, *paths]
            nodes[name] = await self._attach(["run", *self._options(name), *options, *command])

        addresses = {name: await _first_line(name, program) for name, program in nodes.items()}
        harness.write(msgspec.json.encode(StartedNodes(addresses, description, dict(lacks))) + b"\n")
        return harness

    async def remove(self) -> None:
        """End all containers, and remove them with their volumes and their network."""
        await asyncio.gather(self._creating, return_exceptions=True)
        await asyncio.gather(*(program.close(CLOSE_TIMEOUT_S) for program in self._programs))
        with self._remover:  # if the removal fails, the remover process tries again
            await asyncio.to_thread(engine_runs.remove, self._id)
            self._run.end()
            self._remover.kill()

    async def _attach(self, words: Sequence[str]) -> LocalProgram:
        """Start a `docker` command, and keep its process so that `remove` ends it."""
        self._programs.append(await LocalProgram.start(["docker", *words]))
        return self._programs[-1]

    def _options(self, name: str) -> list[str]:
        return [*docker.container_options(self._id, name), f"--network={self._name}"]

    def _create(self) -> None:
        """Create the network, and the harness's container with the files of the job. This blocks."""
        job = self._job
        name = f"{self._name}-harness"
        leftovers.sweep(docker=True)
        engine_runs.create_network(self._id, self._name)
        volume = f"--mount=type=volume,target={node.VOLUME},volume-label={engine_runs.LABEL}={self._id}"
        engine.command("create", *self._options("harness"), volume, self._image, "python3", "-P", "-m", MAIN)
        copy_into(name, node.VOLUME, job.server_files)

        # The user's files are also copied to their own paths. Links into the volume would resolve to other paths.
        user_server_files = [path for path in job.server_files if not path.startswith(f"{job.cache}/kingslayer/")]
        copy_into(name, "/", [*job.user_files, *user_server_files])


async def _first_line(who: str, program: LocalProgram) -> str:
    """Return the line by which a container says that it runs."""
    try:
        async with asyncio.timeout(HELLO_TIMEOUT_S):
            line = await program.readline()
    except TimeoutError:
        raise ClusterError(f"{who}: the container did not start within {HELLO_TIMEOUT_S:g} s", OVERLOADED) from None
    if not line:
        await program.close(CLOSE_TIMEOUT_S)
        error = engine.explain(program.last_words())
        raise ClusterError(f"{who}: the container did not start: {error.message}", error.hint)
    return line.decode().strip()
