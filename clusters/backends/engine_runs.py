"""What runs have in the Docker engine: containers and a network, with the run's id as a label."""

from __future__ import annotations

import functools
import os
import secrets
import socket
import time
from datetime import datetime
from ipaddress import IPv4Network
from typing import Final, NamedTuple

from kingslayer.api.errors import ClusterError
from kingslayer.api.protocols import Unavailable
from kingslayer.clusters.backends import engine
from kingslayer.clusters.backends.engine import connect
from kingslayer.platforms import IS_LINUX

LABEL: Final = "kingslayer.run"
IDLE: Final = ("created", "exited", "dead", "removing")
"""The states of containers that do not run."""

REMOVAL_LIMIT_S: Final = 10.0
RETRY_S: Final = 0.05


class Resource(NamedTuple):
    """A container or a network.

    Attributes:
        run_id: the id of its run.
        name: its kind and name.
        created_s: when it was created, in seconds since 1970.
        running: whether it is a running container.
    """

    run_id: str
    name: str
    created_s: float
    running: bool


def create_network(
    run_id: str, name: str, subnet: IPv4Network | None = None, gateway: str = "", *, is_internal: bool = False
) -> str:
    """Create the network of a run, and return its id. Without a subnet, the engine chooses one.

    The containers of an internal network reach only each other and this machine.

    Raises:
        ClusterError: the engine refuses it, for example since another network overlaps.
    """
    with connect() as client:
        from docker.types import IPAMConfig, IPAMPool

        ipam = subnet and IPAMConfig(pool_configs=[IPAMPool(subnet=str(subnet), gateway=gateway)])
        return str(client.api.create_network(name, ipam=ipam, internal=is_internal, labels={LABEL: run_id})["Id"])


def is_apart() -> bool:
    """Return whether a Docker engine answers, but its containers share no network or no folders with this process."""
    return isinstance(engine.look(), str) and why_apart() is not None


def why_apart() -> Unavailable | None:
    """Return why this process cannot use the engine's containers as nodes by itself; None if it can."""
    if reason := engine.why_unreachable():
        return reason
    if not IS_LINUX:
        return engine.unreachable("runs in a virtual machine")
    is_default_engine = not os.environ.get("DOCKER_HOST") and engine.fact("Context") in ("", "default")
    # Skip the test with a new network if the default bridge is visible. Skip it for Podman too, which reports no
    # DockerRootDir and uses other names.
    if (is_default_engine and _has_link("docker0")) or not engine.fact("DockerRootDir"):
        return None
    return None if _shows_its_bridges(engine.fact("ID")) else engine.unreachable("has a network namespace of its own")


@functools.cache
def _shows_its_bridges(engine_id: str) -> bool:
    """Create a network, and return whether its bridge appears in this process's network namespace.

    `docker info` does not tell that. `engine_id` is only the key of the cache.
    """
    run_id = secrets.token_hex(4)
    try:
        network = create_network(run_id, f"kingslayer-{run_id}")
    except ClusterError:  # let the run itself report this error
        return True
    try:
        return _has_link(f"br-{network[:12]}")
    finally:
        remove(run_id)


def _has_link(name: str) -> bool:
    return any(name == interface for _, interface in socket.if_nameindex())


def resources() -> list[Resource]:
    """Return the containers and networks of all runs."""
    label_filter = {"label": LABEL}
    with connect() as client:
        containers = client.api.containers(all=True, filters=label_filter)
        networks = client.api.networks(filters=label_filter)
    listed = []
    for row in containers:
        name = (row["Names"] or [row["Id"]])[0].lstrip("/")  # it has lost its name if it is being removed
        listed.append(Resource(row["Labels"][LABEL], f"container {name}", row["Created"], row["State"] not in IDLE))
    for row in networks:
        created_s = datetime.fromisoformat(row["Created"]).timestamp()
        listed.append(Resource(row["Labels"][LABEL], f"network {row['Name']}", created_s, running=False))
    return listed


def remove(run_id: str) -> None:
    """Remove the containers, the volume and the network of a run, whether they are in use or not.

    Another process may be removing them, too. Then the engine refuses, and the next try finds less to remove.

    Raises:
        ClusterError: they cannot be removed.
    """
    label_filter = {"label": f"{LABEL}={run_id}"}
    deadline = time.monotonic() + REMOVAL_LIMIT_S
    while True:
        try:
            with connect() as client:
                for container in client.api.containers(all=True, filters=label_filter):
                    client.api.remove_container(container["Id"], force=True, v=True)
                for volume in client.api.volumes(filters=label_filter)["Volumes"] or ():
                    client.api.remove_volume(volume["Name"])
                # Remove the network last: as long as it exists, it shows that the run has left something.
                for network in client.api.networks(filters=label_filter):
                    client.api.remove_network(network["Id"])
        except ClusterError:
            if time.monotonic() > deadline:
                raise
            time.sleep(RETRY_S)
        else:
            return
