"""The interface of a sandbox, and the job that it runs."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import msgspec

from kingslayer.api.protocols import Backend
from kingslayer.clusters.backends.programs import Program
from kingslayer.options.config import RunConfig


class SandboxJob(msgspec.Struct, frozen=True):
    """One run for a sandbox. Its files have the same absolute paths there as here, so no option is rewritten.

    Attributes:
        config: with all defaults filled in.
        folder, cache: the caller's current folder, and its XDG_CACHE_HOME.
        server_files: the files and folders that the nodes must be able to read.
        user_files: those that the harness needs besides, such as a description and its client programs.
        parts: the parts that the nodes must have for the faults, see parts.Parts.
        answers: see clusters/packages/answers.py.
        services: the names of the machines besides the nodes.
        known: the caller's value of the variable KNOWN_BUGS. An exact run never ends early, and needs none.
        fault_files: those of `user_files` that have the functions of own faults.
    """

    config: RunConfig
    folder: str
    cache: str
    server_files: tuple[str, ...]
    user_files: tuple[str, ...]
    parts: tuple[str, ...]
    answers: bytes
    services: tuple[str, ...] = ()
    known: str | msgspec.UnsetType = msgspec.UNSET
    fault_files: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET


class Sandbox(ABC):
    """An environment that shares no files and no network with this process. It is made anew for each run.

    Attributes:
        backend: stands for the backend inside while the run is planned. Only its `name` and `lacks` are used.
        hint: says what the sandbox lacks. It is added to errors that the user's files cause there.
    """

    backend: Backend
    hint = ""

    @abstractmethod
    def describe(self) -> str:
        """Return one line for people, as Backend.describe does."""

    def enter(self) -> None:  # noqa: B027 - it may need nothing
        """Fetch or build what all runs need, such as an image. It blocks, and logs its progress."""

    def announce(self, paths: Sequence[Path], parts: Collection[str]) -> None:  # noqa: B027 - it may take no right
        """Before a run starts, log the extra capabilities that nodes with these files and parts get."""

    @abstractmethod
    def started(self, job: SandboxJob) -> AbstractAsyncContextManager[Program]:
        """Start a sandbox that has the job's files and runs `inside.serve`. Remove the sandbox after the block.

        The program's output is what `serve` sends. Its input gets the lines messages.STOP, KEEP and DONE.

        Raises:
            HarnessError: the sandbox does not start.
        """
