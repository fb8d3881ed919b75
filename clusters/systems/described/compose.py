"""Builds a cluster from a Docker Compose file: its servers become nodes, and their dependencies shared services.

Docker Compose is used only to parse the file. The harness starts each service's image on a node, as it starts any other
server. So every fault works, and a server that is killed comes back with its address, its ports and its data.
"""

from __future__ import annotations

import logging
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Mapping, Sequence
from graphlib import TopologicalSorter
from itertools import product
from pathlib import Path, PurePosixPath
from typing import Any, Final, NamedTuple

import yaml

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.nodes import Node, Root
from kingslayer.clusters.packages.answers import answered_by_caller
from kingslayer.clusters.packages.foreign_image import Image, has_image, unpack_image
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.servers import Launch
from kingslayer.clusters.systems.described.tables import require_known
from kingslayer.clusters.systems.described.templates import Values

LIMIT_S: Final = 60.0
SCHEMAS: Final = "/docker-entrypoint-initdb.d"
"""The folder of a database image's init scripts. It counts as read-only, even without :ro."""

Service = Mapping[str, Any]
"""A service as `docker compose config` prints it."""

_log = logging.getLogger(__name__)


class _Volume(NamedTuple):
    """A volume of a service. An anonymous one has no source."""

    source: str
    target: str
    is_read_only: bool = False
    is_tmpfs: bool = False

    @property
    def is_mounted(self) -> bool:
        """Whether the volume is configuration that is mounted from this host. Data volumes start empty."""
        path = Path(self.source)
        return path.is_absolute() and (
            path.is_file() or ((self.is_read_only or self.target.rstrip("/") == SCHEMAS) and path.is_dir())
        )


class _Loader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML has no types
    """A YAML loader that reads a bare `=` as a string, as YAML 1.2 does. PyYAML follows YAML 1.1, which reserves it."""


_Loader.add_constructor("tag:yaml.org,2002:value", _Loader.construct_yaml_str)


class ComposeFile:
    """A parsed Compose file, with its services divided into cluster nodes, supporting services and one-shot jobs.

    Attributes:
        where: the description's key and the file, for messages.
        services: the services that are nodes, by name, in node order.
        used: all services that run, by name.
        helpers: the (service, replica number) of each machine that is not a node, by machine name.
        before, after: the helpers and one-shot services that start before and after the nodes, in their order.
        replaced: the services that a [services.NAME] table overrides.
        project: the name with which Compose tags the images that it builds.
        networks: the engine's name of each network, by its key in the file.
        left_out: the dependencies of the nodes that cannot run here, each with the reason.
        skipped: the one-shot services that are not run, each with the reason.

    Raises:
        UsageError: the file is wrong, or has something that a node cannot have.
        ClusterError: Compose is not installed.
    """

    def __init__(self, description: Description) -> None:
        self.path = description.folder / (description.server.compose or "")
        self.where = f"{description.where('server', 'compose')}: {description.server.compose}"
        if not self.path.is_file():
            raise UsageError(f"{self.where} does not exist", f"paths are relative to {description.folder}")
        named = description.server.services
        content = self._resolved(["--profile", "*"] if named else [])
        found: dict[str, Service] = content.get("services") or {}
        for name in named:
            require_known(name, found, f"{self.where} has no service {name!r}")
        if not named and "name" not in content:  # Compose 1 also prints the services of inactive profiles
            active = set(os.environ.get("COMPOSE_PROFILES", "").split(","))
            found = {
                name: service
                for name, service in found.items()
                if active.intersection(service.get("profiles") or active)
            }
        self._content, self._found = content, found
        self.replaced = [name for name, table in description.services.items() if not table.is_of_compose]
        for name in description.services:
            where = description.where(f"services.{name}")
            if name in named:
                raise UsageError(f"{where} is also listed as a node under `services` in [server]", "remove one of them")
            if name not in self.replaced:
                require_known(name, found, f"{where}: {description.server.compose} has no such service")
        one_shots = {name for service in found.values() for name in _one_shot_dependencies(service)}
        servers = [name for name in sorted(found.keys() - one_shots - {*description.services}) if self.replicas(name)]
        replicated = [name for name in servers if self.replicas(name) > 1]
        self.services = {name: found[name] for name in named or replicated or servers}
        self.project = content.get("name") or re.sub(r"[^-_a-z0-9]", "", self.path.parent.name.lower())
        self.left_out: dict[str, str] = {}
        if named:  # such a list need not be complete: its nodes may run without what they depend on
            for name in sorted(self._with_dependencies(named) - {*named, *description.services}):
                if why := self._why_impossible(name):
                    self.left_out[name] = why
        self._plan(description.services, one_shots)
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

    def _why_impossible(self, name: str) -> str:
        """Return why a service cannot run on a machine of its own; "" if it can."""
        service = self._found[name]
        if not any(map(has_image, self.tags(name))):
            return f"the Docker engine has no image {self.tags(name)[-1]}"
        if re.fullmatch(r"n\d+", name):
            return "it has the name of a node"
        return next((f"`{key}` is not supported" for key in ("network_mode", "volumes_from") if service.get(key)), "")

    def tags(self, name: str) -> list[str]:
        """Return the names that a service's image may have. Compose 1 and 2 name the images of `build` differently."""
        service = self._found[name]
        return [service["image"]] if "image" in service else [f"{self.project}{sign}{name}" for sign in "_-"]

    def _plan(self, wanted: Iterable[str], one_shots: set[str]) -> None:
        """Select the supporting and one-shot services to run, and sort them by their dependencies."""
        others = self._with_dependencies([*self.services, *wanted]) - {*self.services, *self.replaced}
        lasting = [*self.services, *others - one_shots]
        self.skipped: dict[str, str] = {}
        self.helpers: dict[str, tuple[str, int]] = {}
        self.before: list[str] = []
        self.after: list[str] = []
        graph = {name: sorted(self._with_dependencies([name]) & others - {name}) for name in sorted(others)}
        for name in TopologicalSorter(graph).static_order():
            is_late = not self._with_dependencies([name]).isdisjoint(self.services)
            if re.fullmatch(r"n\d+", name):
                raise UsageError(f"{self.where}: {name} has the name of a node", "list it under `services` in [server]")
            if name not in one_shots:
                for number in range(1, self.replicas(name) + 1):
                    self.helpers[machine := name if number == 1 else f"{name}-{number}"] = name, number
                    (self.after if is_late else self.before).append(machine)
            elif is_late or (self._with_dependencies([name]) <= one_shots and self._only_prepares_files(name, lasting)):
                self.skipped[name] = "it waits for a node" if is_late else "it could only prepare files for the others"
            else:
                self.before.append(name)
        self.used = {name: self._found[name] for name in (*self.services, *sorted(others - {*self.skipped}))}
        self._lasting = sorted(lasting)

    def _only_prepares_files(self, name: str, lasting: Sequence[str]) -> bool:
        """Guess whether a one-shot service only prepares files, rather than migrating a database.

        It does if the project has no supporting service, or if it shares a data volume with a long-running service.
        """
        theirs = {
            volume.source
            for other in lasting
            for volume in self.volumes(other)
            if volume.source and not volume.is_mounted
        }
        has_database = self.replaced or len(lasting) > len(self.services)
        return not has_database or any(volume.source in theirs for volume in self.volumes(name))

    def _with_dependencies(self, names: Iterable[str]) -> set[str]:
        """Return these services and their transitive dependencies."""
        found = [name for name in names if name in self._found]
        for service in (self._found[name] for name in found if name not in self.replaced):
            needs = [*(service.get("depends_on") or ()), *(it.partition(":")[0] for it in service.get("links") or ())]
            found += [name for name in needs if name in self._found and name not in (*found, *self.left_out)]
        return set(found)

    def replicas(self, name: str) -> int:
        """Return how many containers a service has."""
        service = self._found[name]
        deploy: Service = service.get("deploy") or {}
        return int(deploy.get("replicas", service.get("scale", 1)))

    @property
    def scales(self) -> bool:
        """Whether the nodes are replicas of one service, so that there can be any number of them."""
        name, *others = self.services
        return not others and bool(self.replicas(name) > 1 or self.helpers or self.replaced)

    def assignments(self, machines: Sequence[Node]) -> dict[str, tuple[str, int]]:
        """Map each machine's name to the (service, replica number) that runs on it."""
        nodes = [node.name for node in machines if node.name not in (*self.helpers, *self.replaced)]
        counts = {name: len(nodes) if self.scales else self.replicas(name) for name in self.services}
        replicas = [(name, at + 1) for name, count in counts.items() for at in range(count)]
        self._refuse_shared_volumes(counts)
        stand_ins = {name: (name, 1) for name in self.replaced if name in self._found}
        return dict(zip(nodes, replicas, strict=True)) | self.helpers | stand_ins

    def fixed_addresses(self, name: str) -> list[str]:
        """Return the static IPv4 addresses that the Compose file assigns to a service."""
        networks = filter(None, (self._found[name].get("networks") or {}).values())
        return [network["ipv4_address"] for network in networks if "ipv4_address" in network]

    def volumes(self, name: str) -> list[_Volume]:
        """Return the volumes of a service, with its secrets and configs.

        Raises:
            UsageError: a secret or a config is not a file.
        """
        found = _volumes(self._found[name])
        for key, folder in (("secrets", "/run/secrets"), ("configs", "/")):
            for entry in self._found[name].get(key) or ():
                source, target = (entry, None) if isinstance(entry, str) else (entry["source"], entry.get("target"))
                file = self.path.parent / ((self._content.get(key) or {}).get(source) or {}).get("file", "")
                if not file.is_file():
                    what = f"{self.where}: {source} among the `{key}` of the service {name} is not a file"
                    raise UsageError(what, "give it a `file` that exists")
                found.append(_Volume(str(file), str(PurePosixPath(folder, target or source)), is_read_only=True))
        return found

    def names_of(self, name: str, number: int = 1) -> Iterator[str]:
        """Yield the names by which the other services reach a replica of a service."""
        service = self._found[name]
        own = [name, service.get("hostname"), service.get("container_name")]
        if not service.get("container_name"):
            own += [sign.join((self.project, name, str(number))) for sign in "-_"]
        if domain := service.get("domainname"):
            own.append(f"{service.get('hostname') or name}.{domain}")
        for key, network in (service.get("networks") or {"default": None}).items():
            for alias in filter(None, (*own, *(network or {}).get("aliases", ()))):
                yield from (alias, f"{alias}.{self.networks.get(key, key)}")

    def __repr__(self) -> str:
        return f"ComposeFile({self.path})"

    @answered_by_caller
    def _resolved(self, options: Sequence[str]) -> Any:
        for tool in (["docker", "compose"], ["docker-compose"]):
            if shutil.which(tool[0]) and not _run([*tool, "version"], self.path.parent).returncode:
                done = _run([*tool, "--file", str(self.path), *options, "config"], self.path.parent)
                if done.returncode:
                    reason = " ".join(done.stderr.split())
                    raise UsageError(
                        f"{self.where}: {reason}", f"fix the compose file so that `{' '.join(tool)} config` accepts it"
                    )
                return _unescaped(yaml.load(done.stdout, _Loader))  # noqa: S506 (it is a SafeLoader)
        raise ClusterError(f"{self.where} cannot be read without Docker Compose", "install Docker Compose")

    def _refuse_sharing(self) -> None:
        """Raise UsageError if services use `network_mode`, `volumes_from` or a shared writable volume."""
        for name, service in self.used.items():
            if mode := service.get("network_mode"):
                raise UsageError(
                    f"{self.where}: the service {name} has the unsupported network_mode {mode}", "remove that setting"
                )
            if service.get("volumes_from"):
                what = f"{self.where}: the service {name} uses `volumes_from`, which is not supported"
                raise UsageError(what, "mount each file as a read-only volume")
        self._refuse_shared_volumes({})

    def _refuse_shared_volumes(self, counts: Mapping[str, int]) -> None:
        """Raise UsageError if one container writes to a volume that another one mounts.

        `counts` overrides the number of replicas of each service.
        """
        uses = [
            (name, volume)
            for name in self._lasting
            for volume in self.volumes(name)
            if volume.source and not volume.is_mounted
        ]
        for (writer, written), (other, used) in product(uses, uses):
            if written.is_read_only or written.source != used.source:
                continue
            if writer != other:
                who = f"{other} reads what {writer} writes" if used.is_read_only else f"{writer} and {other} both write"
            elif counts.get(writer, self.replicas(writer)) > 1:
                who = f"all replicas of {writer} write"
            else:
                continue
            hint = "give each service its own volume, or mark a shared one as read-only with :ro"
            raise UsageError(f"{self.where}: {who} to the volume {written.source}", hint)


class ComposeServers:
    """Builds the commands that launch the services of a Compose file on the cluster's nodes. Implements Servers."""

    def __init__(self, file: ComposeFile) -> None:
        self._file, self._services = file, file.used
        self._images = {name: _image(file, name) for name in file.used}
        self._volumes = {name: file.volumes(name) for name in file.used}
        sources = [Path(volume.source) for volumes in self._volumes.values() for volume in volumes if volume.is_mounted]
        self.paths = [*(image.folder for image in self._images.values()), *sources]
        self.builds = {f"image of {name}": image.id for name, image in self._images.items()}
        for name, why in file.left_out.items():
            _log.warning("%s: the nodes start without their dependency %s, because %s", file.where, name, why)
        for name, why in file.skipped.items():
            _log.warning(
                "%s: the one-shot service %s is not run, because %s; if it initializes the cluster, "
                "do that with `setup` in [server]",
                file.where,
                name,
                why,
            )
        for name, volumes in self._volumes.items():
            for source, target, *_ in (
                volume for volume in volumes if not volume.is_mounted and _has_files(volume.source)
            ):
                what = (
                    f"the files of {source} are not copied to {target} in the service {name}; "
                    "mark the volume as read-only with :ro if the server needs them"
                )
                _log.warning("%s: %s", file.where, what)

    def launch(self, values: Values, nodes: Sequence[Node]) -> Launch:
        """Return the command, environment and root file system of a node's service."""
        return self._launch(*self._file.assignments(nodes)[values["name"]], nodes)

    def launch_once(self, name: str, machines: Sequence[Node]) -> Launch:
        """Return the command, environment and root file system of a one-shot service."""
        return self._launch(name, 1, machines)._replace(restarts=self._services[name].get("restart", "no") != "no")

    def health_check(self, name: str) -> Sequence[str]:
        """Return the command that checks a service, from the file or from its image; empty if there is none."""
        given = self._services[name].get("healthcheck") or {}
        test = given.get("test") or self._images[name].health_check or ["NONE"]
        kind, *words = ["CMD-SHELL", test] if isinstance(test, str) else test
        if given.get("disable") or kind == "NONE":
            return ()
        return ["/bin/sh", "-c", *words] if kind == "CMD-SHELL" else words

    def _launch(self, name: str, number: int, machines: Sequence[Node]) -> Launch:
        """Build the Launch of one replica, mapping service names and static IPs to the machines' addresses."""
        addresses = {node.name: node.ip for node in machines}
        hosts = {replaced: addresses[replaced] for replaced in self._file.replaced}
        moved: dict[str, str] = {}
        assignments = self._file.assignments(machines)
        for machine, (service_name, replica) in assignments.items():
            hosts = dict.fromkeys(self._file.names_of(service_name, replica), addresses[machine]) | hosts
            moved |= dict.fromkeys(self._file.fixed_addresses(service_name), addresses[machine])

        def readdressed(text: object) -> str:
            return re.sub(r"\d+(\.\d+){3}", lambda found: moved.get(found[0], found[0]), str(text))

        service, image = self._services[name], self._images[name]
        entrypoint, command = _words(service.get("entrypoint")), _words(service.get("command"))
        if entrypoint is None:
            entrypoint, command = image.entrypoint, image.command if command is None else command
        given = {key: readdressed(text) for key, text in (service.get("environment") or {}).items() if text is not None}
        own = (
            f"{self._file.project}-{name}-{number}" if (name, 2) in assignments.values() else name
        )  # it may be their id
        hostname, workdir = service.get("hostname") or own, service.get("working_dir") or image.workdir
        links = (link.partition(":") for link in service.get("links") or ())
        hosts |= {alias: hosts[other] for other, _, alias in links if alias and other in hosts}
        hosts |= {host: readdressed(address) for host, address in _extra_hosts(service)}
        mounts = {volume.target: volume.source for volume in self._volumes[name] if volume.is_mounted}
        tmpfs = [volume.target for volume in self._volumes[name] if volume.is_tmpfs]
        volumes = {*image.volumes, *(volume.target for volume in self._volumes[name])} - {*mounts, *tmpfs}
        return Launch(
            argv=[readdressed(word) for word in (*entrypoint, *(command or ()))],
            env={**image.environment, "HOSTNAME": hostname, **given},
            root=Root(str(image.folder), workdir, hostname, hosts, mounts, sorted(volumes), tmpfs),
            restarts=bool(service.get("depends_on")) or service.get("restart", "no") != "no",
        )


def _image(file: ComposeFile, name: str) -> Image:
    """Unpack a service's image."""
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


def _volumes(service: Service) -> list[_Volume]:
    """Return the volumes of a service, in the short or the long syntax, and its tmpfs."""
    tmpfs = service.get("tmpfs") or ()
    paths = [tmpfs] if isinstance(tmpfs, str) else tmpfs
    found = [_Volume("", path.partition(":")[0], is_tmpfs=True) for path in paths]
    for entry in service.get("volumes") or ():
        if isinstance(entry, dict):
            flags = bool(entry.get("read_only")), entry.get("type") == "tmpfs"
            found.append(_Volume(entry.get("source") or "", entry["target"], *flags))
        else:
            source, target, *modes = entry.split(":") if ":" in entry else ("", entry)
            found.append(_Volume(source, target, "ro" in "".join(modes).split(",")))
    return found


def _has_files(source: str) -> bool:
    """Return whether the source of a volume is a folder of this host with something in it."""
    return source.startswith("/") and any(Path(source).glob("*"))


def _one_shot_dependencies(service: Service) -> list[str]:
    """Return the services that must have ended before this one starts."""
    needs = service.get("depends_on")
    conditions = needs.items() if isinstance(needs, dict) else ()
    return [name for name, need in conditions if need.get("condition") == "service_completed_successfully"]


def _extra_hosts(service: Service) -> list[tuple[str, str]]:
    """Return the (name, address) pairs in `extra_hosts`, without `host-gateway` entries, which nodes do not support."""
    given = service.get("extra_hosts") or ()
    pairs = given.items() if isinstance(given, dict) else (re.split("[=:]", entry, maxsplit=1) for entry in given)
    return [(name, str(address).strip("[]")) for name, address in pairs if address != "host-gateway"]


def _words(command: str | list[str] | None) -> Sequence[str] | None:
    return shlex.split(command) if isinstance(command, str) else command


def _unescaped(value: Any) -> Any:
    """Replace each $$ in the output of `docker compose config` by $."""
    if isinstance(value, dict):
        return {key: _unescaped(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_unescaped(item) for item in value]
    return value.replace("$$", "$") if isinstance(value, str) else value


def _run(argv: Sequence[str], folder: Path) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(argv, cwd=folder, capture_output=True, errors="replace", timeout=LIMIT_S)  # noqa: S603
    except subprocess.TimeoutExpired:
        raise ClusterError(
            f"`{' '.join(argv)}` did not finish within {LIMIT_S:g} s", "run this command yourself to see why it hangs"
        ) from None
