"""Turns the services of a Compose file into the commands that start them on nodes.

A prepared file is (content in base64, user, group, mode).
"""

from __future__ import annotations

import logging
import re
import shlex
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path, PurePath

from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Node, Root
from kingslayer.clusters.packages.foreign_image import Image, unpack_image
from kingslayer.clusters.systems.described.compose import ComposeFile
from kingslayer.clusters.systems.described.compose_doubts import doubts_of
from kingslayer.clusters.systems.described.compose_keys import not_applied
from kingslayer.clusters.systems.described.compose_volumes import Service
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.health_checks import HealthCheck, health_check
from kingslayer.clusters.systems.described.servers import ContainerSettings, Launch
from kingslayer.clusters.systems.described.templates import Values

_log = logging.getLogger(__name__)


class ComposeServers:
    """Builds the commands that launch the services of a Compose file on the cluster's nodes. Implements Servers.

    Attributes:
        doubts: what the description leaves open about the file.
        prepared: the files that this boot's one-shot services have left, by their path below a volume's source.
    """

    def __init__(self, file: ComposeFile, description: Description) -> None:
        self.file = file
        self._services = file.used
        self._images = {name: _image(file, name) for name in file.used}
        self._volumes = {name: file.volumes(name) for name in file.used}
        self._texts = {name: file.texts(name) for name in file.used}
        sources = [Path(volume.source) for volumes in self._volumes.values() for volume in volumes if volume.is_mounted]
        self.paths = [*dict.fromkeys([*(image.folder for image in self._images.values()), *sources])]
        self.builds = {f"image of {name}": image.id for name, image in self._images.items()}
        self.prepared: dict[PurePath, tuple[str, int, int, int]] = {}
        self.doubts = list(doubts_of(file, description))
        # A doubt without a kind is the guess of the nodes. Show it now: a wrong guess ends the boot before any verdict.
        guesses = [doubt.text for doubt in self.doubts if not doubt.kind]
        for warning in (*guesses, *_warnings(file)):
            _log.warning("%s: %s", file.where, warning)

    def launch(self, values: Values, nodes: Sequence[Node]) -> Launch:
        """Return the command, environment and root file system of a node's service."""
        service_and_replica = self.file.assignments(nodes)[values["name"]]
        return self._launch(*service_and_replica, nodes)

    def launch_once(self, name: str, machines: Sequence[Node]) -> Launch:
        """Return the command, environment and root file system of a one-shot service.

        A failed one-shot service is retried only if it has a restart policy. For a server, `depends_on` suffices.
        """
        has_restart_policy = self._services[name].get("restart", "no") != "no"
        return self._launch(name, 1, machines)._replace(restarts=has_restart_policy)

    def health_check(self, name: str) -> HealthCheck | None:
        """Return the health check of a service, from the file or from its image."""
        return health_check(self._images[name].health_check, self._services[name].get("healthcheck") or {})

    def _launch(self, name: str, number: int, machines: Sequence[Node]) -> Launch:
        """Build the Launch of one replica, mapping service names and static IPs to the machines' addresses."""
        addresses = {node.name: node.ip for node in machines}
        hosts = {replaced: addresses[replaced] for replaced in self.file.replaced}
        actual_addresses: dict[str, str] = {}
        assignments = self.file.assignments(machines)
        for machine, (service_name, replica) in assignments.items():
            # A name that several replicas share resolves to the first one.
            hosts = dict.fromkeys(self.file.names_of(service_name, replica), addresses[machine]) | hosts
            actual_addresses |= dict.fromkeys(self.file.fixed_addresses(service_name), addresses[machine])

        def with_actual_addresses(text: object) -> str:
            # The file's static IP addresses do not exist here. Each becomes the address of its machine.
            return re.sub(r"\d+(\.\d+){3}", lambda match: actual_addresses.get(match[0], match[0]), str(text))

        service = self._services[name]
        image = self._images[name]

        environment = {
            key: with_actual_addresses(text)
            for key, text in (service.get("environment") or {}).items()
            if text is not None
        }
        # Replicas need distinct host names, because servers often use the host name as their id.
        is_replicated = (name, 2) in assignments.values()
        default_hostname = f"{self.file.project}-{name}-{number}" if is_replicated else name
        hostname = service.get("hostname") or default_hostname
        workdir = service.get("working_dir") or image.workdir

        # A link has the form "service:alias".
        links = (link.partition(":") for link in service.get("links") or ())
        hosts |= {alias: hosts[other] for other, _, alias in links if alias and other in hosts}
        hosts |= {host: with_actual_addresses(address) for host, address in _extra_hosts(service)}

        mounted = [volume for volume in self._volumes[name] if volume.is_mounted]
        mounts = {volume.target: volume.source for volume in mounted}
        tmpfs = [volume.target for volume in self._volumes[name] if volume.is_tmpfs]
        volumes = {*image.volumes, *(volume.target for volume in self._volumes[name])} - {*mounts, *tmpfs}
        prepared = self._prepared_for(name)
        # A volume is a folder, so none may take the place of a prepared file.
        volumes -= {path for path, (*_, mode) in prepared.items() if not stat.S_ISDIR(mode)}
        read_only = [volume.target for volume in mounted if volume.is_read_only]
        texts = {path: (with_actual_addresses(text), *owner) for path, (text, owner) in self._texts[name].items()}
        data_folders = [volume.target for volume in mounted if volume.may_hold_data]

        # As in Docker, a variable that is listed without a value removes that of the image.
        unset = [key for key in service.get("environment") or () if key not in environment and key in image.environment]
        user = str(service.get("user") or image.user)
        groups = service.get("group_add") or ()
        return Launch(
            argv=[with_actual_addresses(word) for word in _command_line(service, image)],
            env={**image.environment, "HOSTNAME": hostname, **environment},
            root=Root(
                str(image.folder),
                workdir,
                hostname,
                hosts,
                mounts,
                sorted(volumes),
                tmpfs,
                read_only,
                texts,
                prepared=prepared,
            ),
            container=ContainerSettings(image.folder, user, groups, data_folders, unset),
            # A server with dependencies may exit because they do not serve yet, so the boot starts it again.
            restarts=bool(service.get("depends_on")) or service.get("restart", "no") != "no",
        )

    def _prepared_for(self, name: str) -> dict[str, tuple[str, int, int, int]]:
        """Return the prepared files that a service mounts, by their path in its image."""
        files = {}
        for volume in self._volumes[name]:
            for path, file in self.prepared.items():
                if volume.source and path.is_relative_to(volume.source):
                    files[str(volume.target / path.relative_to(volume.source))] = file
        return files


def _command_line(service: Service, image: Image) -> list[str]:
    """Return what a container runs. As in Docker, a service's own entrypoint also discards the image's command."""
    entrypoint = _words(service.get("entrypoint"))
    command = _words(service.get("command"))
    if entrypoint is None:
        entrypoint = image.entrypoint
        if command is None:
            command = image.command
    return [*entrypoint, *(command or ())]


def _warnings(file: ComposeFile) -> Iterator[str]:
    """Yield what differs from `docker compose up`."""
    for name, why in file.left_out.items():
        yield f"the nodes start without their dependency {name}, because {why}"
    for name, why in file.skipped.items():
        yield (
            f"the one-shot service {name} is not run, because {why}; if it initializes the cluster, "
            "do that with `setup` in [server]"
        )
    if keys := not_applied(file.used, file.content):
        yield f"not applied: {'; '.join(f'{key} ({_comma_separated(names)})' for key, names in keys.items())}"
    folders = [volume.source for _, volume in file.shared({}) if volume.may_hold_data]
    if shared := dict.fromkeys(folders):
        yield f"each container has its own copy of {', '.join(shared)}, and does not see what others write there"


def _comma_separated(words: Sequence[str]) -> str:
    return ", ".join(words)


def _image(file: ComposeFile, name: str) -> Image:
    """Unpack a service's image, trying each name that Compose may have given it."""
    service = file.used[name]
    *others, last = file.tags(name)
    for tag in (*others, last):
        try:
            return unpack_image(tag)
        except UsageError as error:
            if tag == last:
                hint = "run docker compose build" if "build" in service else error.hint
                raise UsageError(f"{file.where}: {name}: {error.message}", hint) from None
    raise AssertionError("unreachable: the last tag returns or raises")


def _extra_hosts(service: Service) -> list[tuple[str, str]]:
    """Return the (name, address) pairs in `extra_hosts`, without `host-gateway` entries, which nodes do not support."""
    entries = service.get("extra_hosts") or ()
    pairs = entries.items() if isinstance(entries, dict) else (re.split("[=:]", entry, maxsplit=1) for entry in entries)
    return [(name, str(address).strip("[]")) for name, address in pairs if address != "host-gateway"]


def _words(command: str | list[str] | None) -> Sequence[str] | None:
    """Return the arguments of a Compose command, which is a string or a list; None if it is not set."""
    return shlex.split(command) if isinstance(command, str) else command
