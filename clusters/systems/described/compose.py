"""A compose file as the cluster: each service is a node.

Compose only reads the file. The harness starts each service's image on a node, as it starts any other server. So every
fault works, and a server that is killed comes back with its address, its ports and its data.
"""

from __future__ import annotations

import logging
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import yaml

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.nodes import Node, Root
from kingslayer.clusters.packages.answers import answered_by_caller
from kingslayer.clusters.packages.foreign_image import Image, unpack_image
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.servers import Launch
from kingslayer.clusters.systems.described.tables import require_known
from kingslayer.clusters.systems.described.templates import Values

LIMIT_S: Final = 60.0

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
    def is_shown(self) -> bool:
        """Whether it has settings from this host. Any other one holds data, and is empty in each run."""
        path = Path(self.source)
        return path.is_absolute() and (path.is_file() or (self.is_read_only and path.is_dir()))


class _Loader(yaml.SafeLoader):  # type: ignore[misc]  # PyYAML has no types
    """Reads a bare `=` as a string. Compose writes YAML 1.2, and only YAML 1.1 reserves that word."""


_Loader.add_constructor("tag:yaml.org,2002:value", _Loader.construct_yaml_str)


class ComposeFile:
    """The services that are the nodes, with variables, anchors and env files resolved.

    Attributes:
        path: of the file.
        where: the description's key and the file, for messages.
        services: by name, in the order of the nodes.
        project: the name with which Compose tags the images that it builds.
        networks: the engine's name of each network, by its key in the file.
        skipped: the one-shot services that the nodes would wait for.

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
            found = {name: each for name, each in found.items() if active.intersection(each.get("profiles") or active)}
        one_shots = {name for each in found.values() for name in _awaited_to_end(each)}
        self.services = {name: found[name] for name in named or sorted(found.keys() - one_shots)}
        self.skipped = sorted({name for each in self.services.values() for name in _awaited_to_end(each)})
        self.project = content.get("name") or re.sub(r"[^-_a-z0-9]", "", self.path.parent.name.lower())
        networks = {"default": None} | (content.get("networks") or {})
        self.networks = {key: (each or {}).get("name") or f"{self.project}_{key}" for key, each in networks.items()}
        if not self.services:
            hint = (
                "add one service for each node; if the services have profiles, list them under `services` in [server]"
            )
            raise UsageError(f"{self.where} has no services", hint)
        self._refuse_sharing()

    def names_of(self, name: str) -> Iterator[str]:
        """Yield the names by which the other services reach a service."""
        service = self.services[name]
        own = [name, service.get("hostname"), service.get("container_name")]
        if not service.get("container_name"):
            own += [sign.join((self.project, name, "1")) for sign in "-_"]
        if domain := service.get("domainname"):
            own.append(f"{service.get('hostname') or name}.{domain}")
        for key, network in (service.get("networks") or {"default": None}).items():
            for each in filter(None, (*own, *(network or {}).get("aliases", ()))):
                yield from (each, f"{each}.{self.networks.get(key, key)}")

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
        """Refuse services that would behave differently as nodes, which share nothing but a network."""
        writers: dict[str, str] = {}
        for name, service in self.services.items():
            if (service.get("deploy") or {}).get("replicas", service.get("scale", 1)) != 1:
                raise UsageError(
                    f"{self.where}: the service {name} has replicas, which are not supported",
                    "write one service for each node",
                )
            if mode := service.get("network_mode"):
                raise UsageError(
                    f"{self.where}: the service {name} has the unsupported network_mode {mode}", "remove that setting"
                )
            for key in ("secrets", "configs", "volumes_from"):
                if service.get(key):
                    what = f"{self.where}: the service {name} uses `{key}`, which is not supported"
                    raise UsageError(what, "mount each file as a read-only volume")
            for source in (each.source for each in _volumes(service) if each.source and not each.is_shown):
                if writers.setdefault(source, name) != name:
                    what = f"{self.where}: {writers[source]} and {name} both write to the volume {source}"
                    raise UsageError(
                        what, "give each service its own volume, or mark a shared one as read-only with :ro"
                    )


class ComposeServers:
    """Servers that are the services of a compose file; see Servers."""

    def __init__(self, file: ComposeFile) -> None:
        self._file, self._services = file, file.services
        self._images = {name: _image(file, name) for name in file.services}
        self._volumes = {name: _volumes(each) for name, each in file.services.items()}
        sources = [Path(each.source) for volumes in self._volumes.values() for each in volumes if each.is_shown]
        self.paths = [*(image.folder for image in self._images.values()), *sources]
        self.builds = {f"image of {name}": image.id for name, image in self._images.items()}
        for name in file.skipped:
            _log.warning(
                "%s: the one-shot service %s is not run; if it initializes the cluster, "
                "do that with `setup` in [server]",
                file.where,
                name,
            )
        for name, volumes in self._volumes.items():
            for source, target, *_ in (each for each in volumes if not each.is_shown and _has_files(each.source)):
                what = (
                    f"the files of {source} are not copied to {target} in the service {name}; "
                    "mark the volume as read-only with :ro if the server needs them"
                )
                _log.warning("%s: %s", file.where, what)

    def launch(self, values: Values, nodes: Sequence[Node]) -> Launch:
        """See Servers. Each name of a service, and each fixed address, stands for the address of its node."""
        hosts: dict[str, str] = {}
        moved = {}
        for (each, service), node in zip(self._services.items(), nodes, strict=True):
            hosts |= dict.fromkeys(self._file.names_of(each), node.ip)
            for network in filter(None, (service.get("networks") or {}).values()):
                moved[network.get("ipv4_address")] = node.ip

        def readdressed(text: object) -> str:
            return re.sub(r"\d+(\.\d+){3}", lambda found: moved.get(found[0], found[0]), str(text))

        name = list(self._services)[values["index0"]]
        service, image = self._services[name], self._images[name]
        entrypoint, command = _words(service.get("entrypoint")), _words(service.get("command"))
        if entrypoint is None:
            entrypoint, command = image.entrypoint, image.command if command is None else command
        given = {key: readdressed(text) for key, text in (service.get("environment") or {}).items() if text is not None}
        hostname, workdir = service.get("hostname") or name, service.get("working_dir") or image.workdir
        links = (link.partition(":") for link in service.get("links") or ())
        hosts |= {alias: hosts[other] for other, _, alias in links if alias and other in hosts}
        hosts |= {host: readdressed(address) for host, address in _extra_hosts(service)}
        mounts = {each.target: each.source for each in self._volumes[name] if each.is_shown}
        tmpfs = [each.target for each in self._volumes[name] if each.is_tmpfs]
        volumes = {*image.volumes, *(each.target for each in self._volumes[name])} - {*mounts, *tmpfs}
        return Launch(
            argv=[readdressed(word) for word in (*entrypoint, *(command or ()))],
            env={**image.environment, "HOSTNAME": hostname, **given},
            root=Root(str(image.folder), workdir, hostname, hosts, mounts, sorted(volumes), tmpfs),
            restarts=bool(service.get("depends_on")) or service.get("restart", "no") != "no",
        )


def _image(file: ComposeFile, name: str) -> Image:
    """Return the image of a service. The two generations of Compose name an image that they build differently."""
    service = file.services[name]
    *others, last = [service["image"]] if "image" in service else [f"{file.project}{sign}{name}" for sign in "_-"]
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
    for each in service.get("volumes") or ():
        if isinstance(each, dict):
            flags = bool(each.get("read_only")), each.get("type") == "tmpfs"
            found.append(_Volume(each.get("source") or "", each["target"], *flags))
        else:
            source, target, *modes = each.split(":") if ":" in each else ("", each)
            found.append(_Volume(source, target, "ro" in "".join(modes).split(",")))
    return found


def _has_files(source: str) -> bool:
    """Return whether the source of a volume is a folder of this host with something in it."""
    return source.startswith("/") and any(Path(source).glob("*"))


def _awaited_to_end(service: Service) -> list[str]:
    """Return the services that must have ended before this one starts."""
    needs = service.get("depends_on")
    conditions = needs.items() if isinstance(needs, dict) else ()
    return [name for name, each in conditions if each.get("condition") == "service_completed_successfully"]


def _extra_hosts(service: Service) -> list[tuple[str, str]]:
    """Return the names and addresses in `extra_hosts`. A node has no `host-gateway`."""
    given = service.get("extra_hosts") or ()
    pairs = given.items() if isinstance(given, dict) else (re.split("[=:]", each, maxsplit=1) for each in given)
    return [(name, str(address).strip("[]")) for name, address in pairs if address != "host-gateway"]


def _words(command: str | list[str] | None) -> Sequence[str] | None:
    return shlex.split(command) if isinstance(command, str) else command


def _unescaped(value: Any) -> Any:
    """Return what Compose printed, in which $$ stands for $."""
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
