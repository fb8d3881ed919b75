"""What the engine says about containers, and which of them a user means. `choose` does no I/O."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from kingslayer.api.errors import ClusterError, FaultError, UsageError
from kingslayer.clusters.backends import engine, engine_runs

PROJECT: Final = "com.docker.compose.project"
SERVICE: Final = "com.docker.compose.service"
ONE_OFF: Final = "com.docker.compose.oneoff"
SHORT_ID: Final = 12
"""A shorter word is never taken for an id: an id may begin with "db"."""


@dataclass(frozen=True, slots=True)
class Container:
    """A container at one moment.

    Attributes:
        state: such as running, paused or exited.
        started: when it was last started.
        addresses: its IPv4 addresses, by network.
        ipv6: whether it has an IPv6 address on one of its networks.
        network_mode: "host" or "container:ID" if it has no network of its own.
        pid_mode: the same for its processes.
        auto_remove: whether the engine removes it when it ends.
        published: its ports that the host has, too: the inner one, such as "6379/tcp", and the host's.
    """

    id: str
    name: str
    state: str = "running"
    started: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    addresses: Mapping[str, str] = field(default_factory=dict)
    ipv6: bool = False
    network_mode: str = ""
    pid_mode: str = ""
    auto_remove: bool = False
    published: tuple[tuple[str, int], ...] = ()

    @classmethod
    def of(cls, inspected: Mapping[str, Any]) -> Container:
        """Return the container that `docker inspect` describes."""
        host = inspected["HostConfig"]
        networks = inspected["NetworkSettings"]["Networks"] or {}
        ports = inspected["NetworkSettings"].get("Ports") or {}
        return cls(
            id=inspected["Id"],
            name=inspected["Name"].lstrip("/"),
            state=inspected["State"]["Status"],
            started=inspected["State"]["StartedAt"],
            labels=inspected["Config"]["Labels"] or {},
            addresses={name: network["IPAddress"] for name, network in networks.items() if network.get("IPAddress")},
            ipv6=any(network.get("GlobalIPv6Address") for network in networks.values()),
            network_mode=host["NetworkMode"],
            pid_mode=host["PidMode"],
            auto_remove=host["AutoRemove"],
            published=tuple(
                (inner, int(binding["HostPort"])) for inner, outer in ports.items() for binding in outer or ()
            ),
        )

    def is_called(self, word: str) -> bool:
        """Return whether a word is the container's name, or at least the first SHORT_ID characters of its id."""
        return word == self.name or (len(word) >= SHORT_ID and self.id.startswith(word))


def look(**filters: list[str]) -> list[Container]:
    """Return the containers that pass these Docker filters, sorted by name. Without filters, those that are up."""
    from docker.errors import NotFound

    found = []
    with engine.connect() as client:
        for row in client.api.containers(all=bool(filters), filters=filters):
            with contextlib.suppress(NotFound):  # it has just been removed
                found.append(Container.of(client.api.inspect_container(row["Id"])))
    return sorted(found, key=lambda container: container.name)


def look_at(containers: Sequence[Container]) -> list[Container]:
    """Return these containers as they are now."""
    now = {container.id: container for container in look(id=[container.id for container in containers])}
    return [now.get(container.id, Container(container.id, container.name, "removed")) for container in containers]


def running_now(names: Sequence[str], project: str = "", label: str = "") -> list[Container]:
    """Return what `choose` chooses of the containers that are up.

    Raises:
        ClusterError: the Docker engine cannot be used.
    """
    if not isinstance(probe := engine.look(), str):  # a string means that the engine works
        raise ClusterError(probe.reason, probe.remedy)
    return choose(look(), names, project, label)


def choose(up: Sequence[Container], names: Sequence[str], project: str, label: str) -> list[Container]:
    """Return the containers that have one of the names, the project and the label. An empty argument matches all.

    Raises:
        UsageError: nothing is given, nothing fits, or a name has several meanings.
    """
    if not (names or project or label):
        raise UsageError(
            "containers() needs a name, a project or a label", 'write, for example, containers("db", "api")'
        )

    # kingslayer's own containers are never chosen.
    up = [container for container in up if engine_runs.LABEL not in container.labels]
    labels = filter(None, [project and f"{PROJECT}={project}", label])
    fitting = up
    for key, has_value, value in (label.partition("=") for label in labels):
        fitting = [
            container
            for container in fitting
            if key in container.labels and (not has_value or container.labels[key] == value)
        ]

    where = (project and f" in the project {project!r}") + (label and f" with the label {label!r}")
    hint = (
        f"start the container, or choose a running one: {_list(up)}"
        if up
        else "start your containers first; none is running"
    )
    # Containers of `compose run` are chosen only by their name or id.
    regular = [container for container in fitting if container.labels.get(ONE_OFF) != "True"]
    if not names:
        if not regular:
            raise UsageError(f"no container is running{where}", hint)
        return regular

    chosen: dict[str, Container] = {}
    for name in names:
        matches = {container.id: container for container in fitting if container.is_called(name)}
        matches |= {container.id: container for container in regular if container.labels.get(SERVICE) == name}
        if not matches:
            raise UsageError(f"no container or compose service {name!r} is running{where}", hint)
        services = {(container.labels.get(PROJECT), container.labels.get(SERVICE)) for container in matches.values()}
        if len(services) > 1:
            raise UsageError(
                f"{name!r} is ambiguous, because it matches several containers: {_list([*matches.values()])}",
                "add project=… to choose a compose project, or give a container id",
            )
        chosen |= matches
    return list(chosen.values())


def _list(containers: Sequence[Container]) -> str:
    return ", ".join(
        f"{container.name} (service {container.labels[SERVICE]} of project {container.labels.get(PROJECT)})"
        if SERVICE in container.labels
        else container.name
        for container in containers
    )


def running(containers: list[Container]) -> list[Container]:
    """Return these containers, after checking that each is running.

    Raises:
        FaultError: one of them does not run.
    """
    for container in containers:
        if container.state != "running":
            hint = (
                "to combine faults, start the others before pause() or kill(); if the container has crashed, see "
                f"`docker logs {container.name}`"
            )
            raise FaultError(f"{container.name} is {container.state}, and a fault needs a running container", hint)
    return containers


def same_start(before: Container, now: Container) -> bool:
    """Return whether a container still has the network and the processes that it had before."""
    return now.state in ("running", "paused") and now.started == before.started


def require_same_start(before: Sequence[Container], now: Sequence[Container]) -> None:
    """Raise FaultError if a container has ended meanwhile. Its fault has ended with it."""
    for old, new in zip(before, now, strict=True):
        if not same_start(old, new):
            raise FaultError(
                f"the fault did not last until the end of its `with` block, because {old.name} has exited or restarted",
                f"see `docker logs {old.name}`",
            )
