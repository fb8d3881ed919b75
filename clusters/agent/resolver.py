"""The names of the machines, as this node resolves them: by /etc/hosts, which is changed in place."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping

from kingslayer.clusters.agent import identity, image_root
from kingslayer.clusters.agent.machine import Machine, Part

RESOLVER_SETTINGS = "/etc/resolv.conf"
NO_NAME_SERVER = "nameserver 127.0.0.1\n"
"""Nothing listens there, so a question fails at once."""


class Resolver(Part):
    """See kingslayer.api.parts.Resolver."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.engine_settings: str | None = None
        machine.when_moved.append(self._follow)

    def do_mislead(self, names: list[str], to: str) -> None:
        # Docker's name server knows each container by its host name, and would answer for a name that has vanished.
        # It stays off until the node is wiped, because Go reads this file only every 5 s.
        if self.machine.is_container and self.engine_settings is None:
            self.engine_settings = identity.read(RESOLVER_SETTINGS)
            identity.overwrite(RESOLVER_SETTINGS, NO_NAME_SERVER)
        self.machine.misled.update(dict.fromkeys(names, to))
        self._write()

    def do_restore(self, names: list[str]) -> None:
        for name in names:
            self.machine.misled.pop(name, None)
        self._write()

    def do_misled(self) -> dict[str, str]:
        return self.machine.misled

    def do_look_up(self, names: list[str]) -> dict[str, str]:
        return {name: identity.address_of(name) for name in names}

    def heal(self) -> None:
        if self.machine.misled:
            self.do_restore(list(self.machine.misled))
        if self.engine_settings is not None:
            identity.overwrite(RESOLVER_SETTINGS, self.engine_settings)
            self.engine_settings = None

    def condition(self) -> dict[str, list[str]]:
        return {"names": [f"{name} leads to {to or 'no node'}" for name, to in sorted(self.machine.misled.items())]}

    def _follow(self, moves: Mapping[str, str]) -> None:
        self._write()

    def _write(self) -> None:
        """Write the present answers to the node's /etc/hosts, and to that of a server that runs in an image."""
        machine = self.machine
        identity.rewrite_hosts(machine.name, machine.answers(), is_container=machine.is_container)
        if not (machine.image and machine.family()):
            return  # the next start writes the file

        with contextlib.ExitStack() as stack:
            # The server may have put links there, which must not lead the agent out of the image.
            folder = os.open("etc", os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=machine.image[0])
            stack.callback(os.close, folder)
            descriptor = os.open("hosts", os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)
            stack.callback(os.close, descriptor)
            identity.write_in_place(descriptor, image_root.hosts_text(machine))
