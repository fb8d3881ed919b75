"""The commands that copy and damage the files of a server."""

from __future__ import annotations

from typing import Any

from kingslayer.clusters.agent.folder import Folder
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.processes import Refused
from kingslayer.clusters.agent.rights import as_server


class Files(Part):
    """See kingslayer.api.parts.Files."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.folder = Folder(lambda: machine.folder)

    @as_server()
    def do_copy(self, patterns: list[str]) -> None:
        self.folder.copy(patterns)

    @as_server()
    def do_damage(self, how: str, patterns: list[str], share: float) -> dict[str, Any]:
        if self.machine.family():
            raise Refused("the server is running, but its files can be damaged only while it is down")
        return self.folder.damage(how, patterns, share)

    def heal(self) -> None:
        self.folder.copies = {}
