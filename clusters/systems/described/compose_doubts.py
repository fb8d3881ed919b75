"""Finds what a description leaves open about its Compose file, each with the line that settles it.

The user sees each doubt as advice. A doubt with a kind also withholds the anomalies that it could explain, such as a
task that no reaper handed out again.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from kingslayer.clusters.systems.described.compose import ComposeFile
from kingslayer.clusters.systems.described.compose_volumes import Service
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.ports import port_in
from kingslayer.history.doubts import MISSING_SERVICE, OLD_DATA, Doubt

_OWN_PORTS: Final = ("ports", "expose", "healthcheck")
"""The keys in which a service names its own port. Its command and variables may name the port of another service."""


def doubts_of(file: ComposeFile, description: Description) -> Iterator[Doubt]:
    """Yield the doubts about the nodes, the services that do not run, and the mounted folders."""
    likely = [] if description.server.services else _likelier_nodes(file, description)
    if likely:
        yield Doubt(
            f"the nodes are a guess: {', '.join(file.services)}. Name the services that serve your clients in "
            f"[server], perhaps as `services = {json.dumps(likely)}`"
        )

    for name in (*file.unneeded, *file.left_out):
        if not file.is_optional(name, file.used):
            ignored = json.dumps([*description.server.ignore, name])
            yield Doubt(
                f"the compose service {name} was not started. If the servers need it, as they need a reaper, add the "
                f"line `[services.{name}]` to {description.file}. If not, write `ignore = {ignored}` in [server]",
                MISSING_SERVICE,
            )

    volumes = [volume for name in file.used for volume in file.volumes(name)]
    folders = {volume.source for volume in volumes if volume.may_hold_data and volume.has_files}
    # For unprivileged servers, such folders start empty.
    if folders and not description.server.unprivileged:
        yield Doubt(
            f"the servers started with the files in {', '.join(sorted(folders))}, which may be old data. Remove that "
            "data, or mount the folder with :ro if it has none",
            OLD_DATA,
        )


def _likelier_nodes(file: ComposeFile, description: Description) -> list[str]:
    """Return the services that look more like the nodes than the guessed ones; empty if the guess looks right."""
    port = description.client.port or port_in(description.server.ready)
    serving = [name for name, service in file.candidates.items() if _names_port(service, str(port))]

    by_program = defaultdict(list)
    for name, service in file.candidates.items():
        by_program[_program(service)].append(name)
    groups = list(by_program.values())
    if serving:  # often only one node of a cluster publishes its port
        groups = [group for group in groups if not set(group).isdisjoint(serving)]
    # The largest group of containers that run the same program is most likely the cluster.
    likely = max(groups, key=lambda group: sum(map(file.replicas, group)))
    return [] if set(likely) == set(file.services) else likely


def _names_port(service: Service, port: str) -> bool:
    """Return whether a service publishes, exposes or health-checks a port, and so probably listens on it."""
    return any(port in re.findall(r"\d+", str(service.get(key))) for key in _OWN_PORTS)


def _program(service: Service) -> str:
    """Return what the nodes of a cluster have in common: the image, and the program with its script or subcommand."""
    command = service.get("command") or []
    words = command.split() if isinstance(command, str) else command
    names = []
    for word in map(str, words[:2]):
        if word.startswith("-"):
            break
        # Nodes often differ only in a number, as in node1.sh and node2.sh.
        names.append(re.sub(r"\d+", "", word))
    return repr((service.get("image") or service.get("build"), service.get("entrypoint"), names))
