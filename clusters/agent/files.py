"""The commands that copy and damage the files of a server."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Any

from kingslayer.clusters.agent.folder import Folder
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.processes import AgentRefusal
from kingslayer.clusters.agent.rights import as_server


class Files(Part):
    """See kingslayer.api.parts.Files."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.folder = Folder(lambda: machine.folder)

    def do_copy(self, patterns: list[str]) -> None:
        with self._as_owner(patterns):
            self.folder.copy(patterns)

    def do_damage(self, how: str, patterns: list[str], share: float) -> dict[str, Any]:
        if self.machine.family():
            raise AgentRefusal("the server is running, but its files can be damaged only while it is down")
        with self._as_owner(patterns):
            return self.folder.damage(how, patterns, share)

    def _as_owner(self, patterns: list[str]) -> AbstractContextManager[None]:
        """Return a context in which the agent acts as the owner of the first matching file."""
        return as_server(next(iter(self.folder.matching(patterns)), ""))

    def heal(self) -> None:
        self.folder.copies = {}
