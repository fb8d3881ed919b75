"""The sandbox whose harness is in a container of the Docker engine."""

from __future__ import annotations

import functools
import logging
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends import docker, engine
from kingslayer.clusters.backends.programs import Program
from kingslayer.harness.run.signals.interrupt import certainly
from kingslayer.harness.sandboxes.engine import image
from kingslayer.harness.sandboxes.engine.containers import JobContainers
from kingslayer.harness.sandboxes.sandbox import Sandbox, SandboxJob

NO_DISK: Final = "disk faults need a loop device, which a rootless Docker engine cannot give to its containers"

_log = logging.getLogger(__name__)


class EngineSandbox(Sandbox):
    """A container of the engine, beside those of the nodes."""

    hint = (
        "The clients ran in a container of Debian 12, which has Python and the files beside the system's own, but "
        "nothing else of this machine"
    )

    def __init__(self) -> None:
        planned = docker.DockerBackend("0")
        self.backend = planned
        planned.lacks = {**planned.lacks, **({"disk": NO_DISK} if engine.is_rootless() else {})}
        self._image = ""

    def describe(self) -> str:
        return f"docker {engine.fact('ServerVersion')}, with the harness in a container"

    def enter(self) -> None:
        self._image = image.ensure()

    def announce(self, paths: Sequence[Path], parts: Collection[str]) -> None:
        _say_once(f"the nodes' containers get these extra capabilities: {docker.rights_in_words(paths, parts)}")

    @asynccontextmanager
    async def started(self, job: SandboxJob) -> AsyncIterator[Program]:
        containers = JobContainers(job, self._image)
        try:
            yield await containers.start(self.describe(), self.backend.lacks)
        finally:
            try:
                await certainly(containers.remove())
            except ClusterError as error:  # it must not hide the verdict, or an earlier error
                _log.warning("the containers were not removed; `kingslayer clean` removes them: %s", error)


@functools.cache
def _say_once(text: str) -> None:
    _log.warning(text)  # sessions show no lower level
