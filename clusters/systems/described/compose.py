"""Builds a cluster from a Docker Compose file: its servers become nodes, and their dependencies shared services.

Docker Compose is used only to parse the file. The harness starts each service's image on a node, as it starts any other
server. So every fault works, and a server that is killed comes back with its address, its ports and its data.

A *one-shot* service, such as a migration, runs to its end before others start. A *supporting* service, such as a
database, keeps running on a machine that is not a node.

These keys of a service apply, besides its image, command, environment, `user`, `group_add` and `working_dir`:

- `healthcheck`: if a service waits for it with `service_healthy`, the check runs at its own times, or as soon as the
  service listens on a port. It waits at most 10 s between tries, gets at least 5 s for each, and may keep failing until
  `timeout_s`. A supporting service must become healthy even if it is optional, or if nothing waits for that.
- `depends_on` and `links` set the order of the start. A dependency with `required: false` is left out if its profile or
  its image is missing, and may fail if it is one-shot. With `services` in [server], any dependency is left out, with a
  warning, if its image is missing or it cannot have a machine of its own, unless it has a table.
- The names of services and containers, `hostname`, `domainname` and `aliases` resolve to the nodes' addresses, also as
  NAME.NETWORK. A name that replicas share resolves to the first replica. `extra_hosts` applies. A fixed IP address in a
  command, a variable or a config's `content` becomes the address of that service's node.
- COMPOSE_PROFILES selects the `profiles`. `services` in [server] may name a service of any profile.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, product
from pathlib import PurePath
from typing import Any, Final

import networkx as nx

from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Node
from kingslayer.clusters.packages.foreign_image import has_image
from kingslayer.clusters.systems.described.compose_tool import ComposeProject, with_override
from kingslayer.clusters.systems.described.compose_volumes import ComposeVolume, Service, grants_of, volumes_of
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.tables import require_known

SHARING_HINT: Final = "give each service its own volume, or mark a shared one as read-only with :ro"


class ComposeFile:
    """A parsed Compose file, with its services divided into cluster nodes, supporting services and one-shot jobs.

    Attributes:
        where: the description's key and the file, for messages.
        content: the whole project, as Compose prints it.
        services: the services that are nodes, by name, in node order.
        used: all services that run, by name.
        helpers: the (service, replica number) of each machine that is not a node, by machine name.
        before, after: the helpers and one-shot services that start before and after the nodes, in their order.
        replaced: the services that a [services.NAME] table overrides.
        project: the name with which Compose tags the images that it builds.
        networks: the engine's name of each network, by its key in the file.
        left_out: the dependencies of the nodes that cannot run here, each with the reason.
        skipped: the one-shot services that are not run, each with the reason.
        unneeded: the services that do not run because no node depends on them.
        candidates: the services among which the nodes are guessed, by name.
        preparers: the one-shot services that seem only to prepare files. The nodes may boot without them.

    Raises:
        UsageError: the file is wrong, or has something that a node cannot have.
        ClusterError: Compose is not installed.
    """

    def __init__(self, description: Description) -> None:
        self._project = _project(description)
        self.files = self._project.files
        self.path = self._project.files[0]
        self.where = self._project.where
        listed_nodes = description.server.services
        content = self._project.read(has_all_profiles=bool(listed_nodes))
        defined: dict[str, Service] = content.get("services") or {}
        for name in listed_nodes:
            require_known(name, defined, f"{self.where} has no service {name!r}")

        if not listed_nodes:
            defined = _active(content)
        ignored = description.server.ignore
        self._check_ignored(description, defined)

        # A migration stays a one-shot service even if only an ignored worker waits for it.
        one_shots = {
            name for service in defined.values() for name in _awaited(service, "service_completed_successfully")
        }
        defined = {name: service for name, service in defined.items() if name not in ignored}
        self.content = content
        self._definitions = defined
        self.replaced = [name for name, table in description.services.items() if not table.is_of_compose]
        self._of_replaced = {member for name in self.replaced for member in description.services[name].members(name)}
        self._check_service_tables(description)

        # Unless the description names the nodes, they are the replicated services, or else all long-running ones.
        servers = [name for name in sorted(defined.keys() - one_shots - {*description.services}) if self.replicas(name)]
        self.candidates = {name: defined[name] for name in servers}
        replicated = [name for name in servers if self.replicas(name) > 1]
        self.services = {name: defined[name] for name in listed_nodes or replicated or servers}
        self.project = content.get("name") or re.sub(r"[^-_a-z0-9]", "", self.path.parent.name.lower())
        self.left_out: dict[str, str] = {}
        self._leave_out(description.services, is_named=bool(listed_nodes))
        self._plan(description.services, one_shots)

        accounted_for = {*self.used, *self.left_out, *self.skipped, *self.replaced}
        # With listed nodes, the file was read with all profiles. Services of inactive profiles do not count.
        self.unneeded = [
            name for name in servers if name not in accounted_for and (not listed_nodes or _is_active(defined[name]))
        ]

        networks = {"default": None} | (content.get("networks") or {})
        self.networks = {
            key: (network or {}).get("name") or f"{self.project}_{key}" for key, network in networks.items()
        }
        if not any(map(self.replicas, self.services)):
            hint = (
                "add one service for each node; if the services have profiles, list them under `services` in [server]"
            )
            raise UsageError(f"{self.where} has no services", hint)
        self._refuse_sharing()
        self._refuse_pre_start()

    def _check_ignored(self, description: Description, defined: Mapping[str, Service]) -> None:
        """Raise UsageError if `ignore` in [server] lists an unknown service, or one that the description starts."""
        where = description.where("server", "ignore")
        for name in description.server.ignore:
            if name not in defined:  # it may belong to a profile that is not active
                of_all_profiles = self._project.read(has_all_profiles=True).get("services") or {}
                require_known(name, of_all_profiles, f"{where}: {self.path.name} has no service {name!r}")
            if name in description.server.services or name in description.services:
                raise UsageError(f"{where} lists {name}, which the description also starts", "remove one of them")

    def _check_service_tables(self, description: Description) -> None:
        """Raise UsageError if a [services.NAME] table names a node, or a service that nothing defines."""
        for name in description.services:
            where = description.where(f"services.{name}")
            if name in description.server.services:
                raise UsageError(f"{where} is also listed as a node under `services` in [server]", "remove one of them")
            if name not in self.replaced:
                require_known(name, self._definitions, f"{where}: {self.path.name} has no such service")

    def _leave_out(self, wanted: Iterable[str], *, is_named: bool) -> None:
        """Fill `left_out` with the dependencies that do not run. The `wanted` services always run.

        If the description lists the nodes (`is_named`), they may run without any dependency that is impossible here. If
        the nodes are guessed, only optional dependencies may be left out.
        """
        needed = self._with_dependencies(self.services)
        others = sorted(needed - {*self.services, *wanted})
        optional = [name for name in others if self.is_optional(name, needed)]
        if is_named and any(self._definitions[name].get("profiles") for name in optional):
            # The file was read with all profiles, to find the listed nodes. Compose would start fewer services.
            active = _active(self._project.read(has_all_profiles=False))
            profiles = {profile for name in self.services for profile in self._definitions[name].get("profiles") or ()}
            for name in optional:
                if name not in active and profiles.isdisjoint(self._definitions[name]["profiles"]):
                    self.left_out[name] = "it is optional, and its profile is not active"

        dispensable = others if is_named else optional
        for name in dispensable:
            if name in self.left_out:
                continue
            if reason := self._why_impossible(name):
                self.left_out[name] = reason

    def is_optional(self, name: str, among: Iterable[str]) -> bool:
        """Return whether a service has dependents in `among`, and all of them declare it with `required: false`."""
        declarations = [_needs(self._definitions[other]).get(name) for other in among]
        needs = [need for need in declarations if need is not None]
        return bool(needs) and not any(need.get("required", True) for need in needs)

    def is_awaited(self, name: str) -> bool:
        """Return whether any running service waits for the service `name` to become healthy."""
        return any(name in _awaited(service, "service_healthy") for service in self.used.values())

    def waves(self) -> Iterator[Sequence[str]]:
        """Yield the services that are nodes, each group after the nodes that it depends on."""
        return self._in_waves([*self.services])

    def _in_waves(self, names: Sequence[str]) -> Iterator[Sequence[str]]:
        """Yield these services in groups, each after those among them that it depends on, also indirectly."""
        graph = nx.DiGraph()
        graph.add_nodes_from(names)
        for name in names:
            dependencies = self._with_dependencies([name]).intersection(names) - {name}
            graph.add_edges_from((dependency, name) for dependency in dependencies)
        yield from nx.topological_generations(graph)

    def _why_impossible(self, name: str) -> str:
        """Return why a service cannot run on a machine of its own; "" if it can."""
        service = self._definitions[name]
        if not any(map(has_image, self.tags(name))):
            return f"the Docker engine has no image {self.tags(name)[-1]}"
        if re.fullmatch(r"n\d+", name):
            return "it has the name of a node"
        return next((f"`{key}` is not supported" for key in ("network_mode", "volumes_from") if service.get(key)), "")

    def tags(self, name: str) -> list[str]:
        """Return the names that a service's image may have. Compose 1 and 2 name the images of `build` differently."""
        service = self._definitions[name]
        return [service["image"]] if "image" in service else [f"{self.project}{separator}{name}" for separator in "_-"]

    def _plan(self, wanted: Iterable[str], one_shots: set[str]) -> None:
        """Select the supporting and one-shot services to run, and sort them by their dependencies.

        `wanted` are the services with a [services.NAME] table, which run even if no node depends on them.
        """
        non_nodes = self._with_dependencies([*self.services, *wanted]) - {*self.services, *self.replaced}
        long_running = [*self.services, *non_nodes - one_shots]
        self.skipped: dict[str, str] = {}
        self.preparers: set[str] = set()
        self.helpers: dict[str, tuple[str, int]] = {}
        self.before: list[str] = []
        self.after: list[str] = []

        for name in chain.from_iterable(self._in_waves(sorted(non_nodes))):
            depends_on_node = not self._with_dependencies([name]).isdisjoint(self.services)
            if re.fullmatch(r"n\d+", name):
                raise UsageError(f"{self.where}: {name} has the name of a node", "list it under `services` in [server]")
            if name not in one_shots:
                for number in range(1, self.replicas(name) + 1):
                    machine = name if number == 1 else f"{name}-{number}"
                    self.helpers[machine] = name, number
                    if depends_on_node:
                        self.after.append(machine)
                    else:
                        self.before.append(machine)
            elif depends_on_node:
                # A one-shot service borrows the first node and wipes it, so it can only run before the servers start.
                self.skipped[name] = "it waits for a node"
            elif self._with_dependencies([name]) <= one_shots and self._only_prepares_files(name, long_running):
                # This service needs no running service, so it is no migration, and the nodes may boot without it.
                if why := self._why_impossible(name):
                    self.skipped[name] = why
                else:
                    self.preparers.add(name)
                    self.before.append(name)
            else:
                self.before.append(name)

        self.used = {name: self._definitions[name] for name in (*self.services, *sorted(non_nodes - {*self.skipped}))}
        self._long_running = sorted(long_running)

    def _only_prepares_files(self, name: str, long_running: Sequence[str]) -> bool:
        """Guess whether a one-shot service only prepares files, rather than migrating a database.

        It does if the project has no supporting service, or if it shares a data volume with a long-running service.
        """
        data_sources = {
            volume.source
            for other in long_running
            for volume in self.volumes(other)
            if volume.source and volume.may_hold_data and not volume.has_files
        }
        has_database = self.replaced or len(long_running) > len(self.services)
        return not has_database or any(volume.source in data_sources for volume in self.volumes(name))

    def _with_dependencies(self, names: Iterable[str]) -> set[str]:
        """Return these services and their transitive dependencies."""
        may_run = self._definitions.keys() - self.left_out
        graph = nx.DiGraph()
        graph.add_nodes_from(self._definitions)
        for dependent, service in self._definitions.items():
            if dependent not in self.replaced:  # its table replaces its `depends_on` too
                graph.add_edges_from((dependent, name) for name in _needs(service) if name in may_run)

        defined = [name for name in names if name in self._definitions]
        return set(chain.from_iterable(nx.bfs_layers(graph, defined)))

    def replicas(self, name: str) -> int:
        """Return how many containers a service has."""
        service = self._definitions[name]
        deploy: Service = service.get("deploy") or {}
        return int(deploy.get("replicas", service.get("scale", 1)))

    @property
    def scales(self) -> bool:
        """Whether the nodes are replicas of one service, so that there can be any number of them."""
        name, *others = self.services
        # A lone container without a database is a single server: copies of it would share nothing.
        return not others and bool(self.replicas(name) > 1 or self.helpers or self.replaced)

    def assignments(self, machines: Sequence[Node]) -> dict[str, tuple[str, int]]:
        """Map each machine's name to the (service, replica number) that runs on it."""
        nodes = [node.name for node in machines if node.name not in (*self.helpers, *self.replaced, *self._of_replaced)]
        counts = {name: len(nodes) if self.scales else self.replicas(name) for name in self.services}
        replicas = [(name, number) for name, count in counts.items() for number in range(1, count + 1)]
        # Only now is the number of replicas known, and with it whether several of them would write to one volume.
        self._refuse_shared_volumes(counts)
        # A service that a table replaces must stay reachable under the names that the Compose file gives it.
        stand_ins = {name: (name, 1) for name in self.replaced if name in self._definitions}
        return dict(zip(nodes, replicas, strict=True)) | self.helpers | stand_ins

    def fixed_addresses(self, name: str) -> list[str]:
        """Return the static IPv4 addresses that the Compose file assigns to a service."""
        networks = filter(None, (self._definitions[name].get("networks") or {}).values())
        return [network["ipv4_address"] for network in networks if "ipv4_address" in network]

    def volumes(self, name: str) -> list[ComposeVolume]:
        """Return the volumes of a service, with the secrets and configs that are files.

        Raises:
            UsageError: a secret or a config is missing.
        """
        volumes = volumes_of(self._definitions[name])
        for grant in grants_of(self._definitions[name], self.content):
            # A grant is a secret or a config. Those that are not files on this host are left to `texts`.
            if grant.defined.keys().isdisjoint(("content", "environment")):
                file_name = grant.defined.get("file")
                file = self.path.parent / file_name if file_name else None
                if file is None or not file.exists():
                    what = f"{self.where}: {grant.name} among the `{grant.kind}` of the service {name} is not a file"
                    raise UsageError(what, "give it a `file` that exists")
                volumes.append(ComposeVolume(str(file), grant.target, is_read_only=True))
        return volumes

    def texts(self, name: str) -> dict[str, tuple[str, tuple[int, int, int]]]:
        """Return the content and the owner of a service's secrets and configs that are not files, by path.

        Raises:
            UsageError: the variable that holds one is not set.
        """
        texts = {}
        for grant in grants_of(self._definitions[name], self.content):
            if variable := grant.defined.get("environment"):
                texts[grant.target] = self._project.variable(variable, name), grant.owner
            elif "content" in grant.defined:
                texts[grant.target] = grant.defined["content"], grant.owner
        return texts

    def names_of(self, name: str, number: int = 1) -> Iterator[str]:
        """Yield the names by which the other services reach a replica of a service."""
        service = self._definitions[name]
        own_names = [name, service.get("hostname"), service.get("container_name")]
        # Compose 2 names a container project-service-1, and Compose 1 names it project_service_1.
        if not service.get("container_name"):
            own_names += [separator.join((self.project, name, str(number))) for separator in "-_"]
        if domain := service.get("domainname"):
            own_names.append(f"{service.get('hostname') or name}.{domain}")

        # Each name also resolves with the network's name as its domain.
        for key, network in (service.get("networks") or {"default": None}).items():
            for alias in filter(None, (*own_names, *(network or {}).get("aliases", ()))):
                yield from (alias, f"{alias}.{self.networks.get(key, key)}")

    def _refuse_sharing(self) -> None:
        """Raise UsageError if services use `network_mode`, `volumes_from` or a shared writable volume.

        Each service gets a machine of its own here, and machines share neither files nor a network stack.
        """
        for name, service in self.used.items():
            if mode := service.get("network_mode"):
                raise UsageError(
                    f"{self.where}: the service {name} has the unsupported network_mode {mode}", "remove that setting"
                )
            if service.get("volumes_from"):
                what = f"{self.where}: the service {name} uses `volumes_from`, which is not supported"
                raise UsageError(what, "mount each file as a read-only volume")
        self._refuse_shared_volumes({})

    def _refuse_pre_start(self) -> None:
        """Raise UsageError for `pre_start`. A service that starts without it may fail, and would be blamed for that."""
        for name, service in self.used.items():
            if service.get("pre_start"):
                raise UsageError(
                    f"{self.where}: the service {name} has `pre_start`, which kingslayer does not run",
                    "move these commands into the service's `command`, or into a one-shot service that it depends on",
                )

    def shared(self, counts: Mapping[str, int]) -> dict[tuple[str, ComposeVolume], str]:
        """Return the volumes that a service may write and another container mounts, by (writer, volume).

        Each value is a phrase for messages, such as "a and b both write".

        `counts` overrides the number of replicas of each service.
        """
        uses = [(name, volume) for name in self._long_running for volume in self.volumes(name) if volume.source]
        sharers: dict[tuple[str, ComposeVolume], str] = {}
        for (writer, written), (other, used) in product(uses, uses):
            # A volume is left out if it cannot be copied to the nodes, as a socket cannot.
            if not written.is_writable or written.is_left_out or written.source != used.source:
                continue
            if writer != other:
                who = f"{other} reads what {writer} writes" if used.is_read_only else f"{writer} and {other} both write"
                sharers.setdefault((writer, written), who)
            elif counts.get(writer, self.replicas(writer)) > 1:
                sharers.setdefault((writer, written), f"all replicas of {writer} write")
        return sharers

    def handed_over(self, name: str) -> list[ComposeVolume]:
        """Return the volumes in which a one-shot service can leave files for other services."""
        other_sources = [
            PurePath(volume.source)
            for other in self.used
            if other != name
            for volume in self.volumes(other)
            if volume.source
        ]
        handed_over = []
        for volume in self.volumes(name):
            own_source = PurePath(volume.source)
            overlaps = any(
                own_source.is_relative_to(source) or source.is_relative_to(own_source) for source in other_sources
            )
            if volume.source and volume.is_writable and overlaps:
                handed_over.append(volume)
        return handed_over

    def _refuse_shared_volumes(self, counts: Mapping[str, int]) -> None:
        """Raise UsageError for a shared volume that starts empty and is not for logs: it can only be for state."""
        for (_, volume), who in self.shared(counts).items():
            if not (volume.has_files or volume.is_for_logs):
                raise UsageError(f"{self.where}: {who} to the volume {volume.source}", SHARING_HINT)


def _project(description: Description) -> ComposeProject:
    """Return the files that `compose` in [server] means.

    Raises:
        UsageError: one does not exist.
    """
    setting = description.server.compose
    key = description.where("server", "compose")
    names = [setting] if isinstance(setting, str) else setting or [""]
    for name in names:
        if not (description.folder / name).is_file():
            raise UsageError(f"{key}: {name} does not exist", f"paths are relative to {description.folder}")
    files = [description.folder / name for name in names]
    # As in Compose, a single default file brings its override file along, and an explicit list does not.
    if isinstance(setting, str):
        files = with_override(files[0])
    overrides = [file.name for file in files[len(names) :]]
    return ComposeProject(files, f"{key}: {' with '.join([*names, *overrides])}")


def _active(content: Mapping[str, Any]) -> dict[str, Service]:
    """Return the services of the active profiles.

    Compose 2 prints only those. Compose 1 prints all services, and is recognized by the missing project `name`.
    """
    services = content.get("services") or {}
    return {name: service for name, service in services.items() if "name" in content or _is_active(service)}


def _is_active(service: Service) -> bool:
    """Return whether Compose would start a service: it has no profile, or one that COMPOSE_PROFILES lists."""
    active = set(os.environ.get("COMPOSE_PROFILES", "").split(","))
    return not service.get("profiles") or not active.isdisjoint(service["profiles"])


def _needs(service: Service) -> dict[str, Mapping[str, Any]]:
    """Return what a service depends on, each with its conditions."""
    depends_on = service.get("depends_on") or ()
    names = [*depends_on, *(link.partition(":")[0] for link in service.get("links") or ())]
    return {name: depends_on.get(name, {}) if isinstance(depends_on, dict) else {} for name in names}


def _awaited(service: Service, condition: str) -> list[str]:
    """Return the services that must meet a condition before this one starts."""
    return [name for name, need in _needs(service).items() if need.get("condition") == condition]
