"""The base class of the systems that run one server program on each node."""

from __future__ import annotations

import asyncio
import logging
import os
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from importlib import import_module
from importlib.util import find_spec
from itertools import count
from pathlib import Path
from random import Random
from types import MappingProxyType
from typing import Any, ClassVar, Final, Self

from kingslayer.api.errors import ClusterError, InternalError, UsageError
from kingslayer.api.facets import Facet
from kingslayer.api.protocols import FacetFactory, HasMembership, Node
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.shared.builds import Build, ServerProgram
from kingslayer.clusters.systems.shared.choices import choose, choose_release, numbers
from kingslayer.text.extras import CLIENTS, install_extra

LOG: Final = "server.log"
SETTINGS: Final = ("default", "random")
"""The values of the option `settings`."""
BY_NAME: Final = ("off", "on")
"""The values of the option `by_name`."""
POLL_S: Final = 0.01
POLL_S_MAX: Final = 0.1
"""The pause between two looks at a starting server grows, so that they do not take the CPU that it needs."""
LOG_TAIL_BYTES: Final = 2000
DEFAULT_VERSIONS: Final = "KINGSLAYER_DEFAULT_VERSIONS"
"""The variable that replaces default versions, such as "etcd:3.5.16,zookeeper:3.9.3"."""

_log = logging.getLogger("kingslayer.clusters.packages")  # commands and pytest show it with the downloads

_WRITE: Final = """
cd "$1" && shift || exit 1
while [ $# -gt 0 ]; do
  mkdir -p "$(dirname "$1")" && printf %s "$2" > "$1" || exit 1
  shift 2
done
"""


class ServerSystem(ABC):
    """A System whose nodes run one server program each.

    A subclass sets the attributes below and writes `_install`, `boot`, `ready` and, where the server tells its role,
    `status`. Its package has one file for each facet: the client of the facet "lock" is in `lock.py`.

    Attributes:
        title: the name as upstream writes it, for messages.
        info: the first value of each of its options is the default.
        summary, versions, options: copies of these fields of `info`.
        oldest: the first version whose settings and answers are understood. Every release from it on can be fetched.
            Empty where there are no releases but those of `info`.
        program: how to recognize the server in a build of the user's.
        builds: the hash of that build by its kind, for run.json; empty for a release.
        tunable: the server's own settings, with the values from which `settings=random` draws. None of them may
            weaken a promise.
        is_by_name: whether the servers know each other by their host names, so that their addresses may change.
        drawn: the settings that were drawn from the seed; empty without that option.
        clients: by facet, the name of the client's class. The class takes the address of a node; that of a register
            also takes the option `reads`, where the system has it. Varieties are named "lock=recipe".
        port: the port at which a node serves its clients.
        nodes: the nodes of the cluster. `boot` sets them, or the harness in a client process.
        extra: the optional dependencies of kingslayer that the clients import; "" where they need none.
        boots_with_client: `boot` needs them too, even if the user brings another client.
        node_flags: the server's own flags that a test may set for single nodes.
        environment: the variables that every build of the server gets.
        commands: by node name, the command line of its server; `boot` sets them.

    Args:
        version: a release; "" is the default, or that of the build.
        options: the options of the run; those of the workload are ignored. `binary` or `image` names a build.

    Raises:
        UsageError: the version is unknown, an option has a wrong value, or the build is not one of this system.
    """

    name: ClassVar[str]
    title: ClassVar[str]
    info: ClassVar[SystemInfo]
    summary: ClassVar[str]
    versions: ClassVar[Sequence[str]]
    options: ClassVar[Mapping[str, Sequence[str]]]
    oldest: ClassVar[str] = ""
    program: ClassVar[ServerProgram]
    tunable: ClassVar[Mapping[str, Sequence[object]]] = MappingProxyType({})
    clients: ClassVar[Mapping[str, str]]
    port: ClassVar[int]
    extra: ClassVar[str] = ""
    boots_with_client: ClassVar[bool] = False
    environment: ClassVar[Mapping[str, str]] = MappingProxyType({})
    node_flags: ClassVar[Sequence[str]] = ()
    backends: Sequence[str] = ("docker", "netns", "ssh")
    logs: Sequence[str] = (LOG,)

    def __init_subclass__(cls) -> None:
        if "info" in vars(cls):
            cls.summary = cls.info.summary
            cls.versions = cls.info.versions
            cls.options = cls.info.options

    def __init__(self, version: str = "", options: Mapping[str, Any] = MappingProxyType({})) -> None:
        self._is_version_given = bool(version)
        self._options_given = options
        self.build = self._find_build(version, options)
        self.builds = {self.build.kind: self.build.digest} if self.build else {}
        wanted = self.build.version if self.build else version or self.default_version()
        self.version = choose_release(wanted, self.versions, self.oldest, self.title)
        if self.build:
            self.backends = [name for name in self.backends if name != "simulated"]

        self.chosen = {name: choose(name, options, allowed, self.title) for name, allowed in self.options.items()}
        self.is_by_name = self.chosen.get("by_name") == "on"
        if self.is_by_name:
            self._add_facts(addresses_change=True)
        random = Random(f"settings {options.get('seed')}")  # noqa: S311 (to replay, not to hide)
        tunable = self.tunable if self.chosen.get("settings") == "random" else {}
        self.drawn = {name: random.choice(values) for name, values in tunable.items()}

        self.facets: dict[str, FacetFactory] = {facet: partial(self._facet, facet) for facet in self.clients}
        self.nodes: Sequence[Node] = ()
        self.commands: dict[str, Sequence[str]] = {}
        self._flags: dict[str, dict[str, Any]] = {}

    def _add_facts(self, **facts: Any) -> None:
        """Give this object an `info` with further facts, which follow from its options."""
        vars(self)["info"] = replace(self.info, **facts)

    @property
    def why_no_names(self) -> str:
        """Why the faults `dns` and `move` are impossible; "" if they are possible."""
        if self.is_by_name:
            return ""
        remedy = "; set the option by_name=on" if "by_name" in self.options else ""
        return f"its servers know each other by their addresses{remedy}"

    def host(self, node: Node) -> str:
        """Return the name or the address by which the servers know a node."""
        return node.name if self.is_by_name else node.ip

    def listen_ip(self, node: Node) -> str:
        """Return the address on which a node's server listens."""
        return "0.0.0.0" if self.is_by_name else node.ip  # noqa: S104 (on the network of the nodes)

    def default_version(self) -> str:
        """Return the version for a user who names none."""
        return self._preferred_version() or self.versions[-1]

    def _preferred_version(self) -> str:
        """Return the version that DEFAULT_VERSIONS sets for this system; "" if it sets none."""
        entries = (entry.strip().partition(":") for entry in os.environ.get(DEFAULT_VERSIONS, "").split(","))
        return next((version for name, _, version in entries if name == self.name), "")

    def obtainable(self) -> Self:
        """Return this system, or the newest older version if the default cannot be downloaded and the user chose none.

        Raises:
            ClusterError: no version can be downloaded. The error is that of the default.
        """
        if self._is_version_given or self.build or self._preferred_version():
            return self
        try:
            _ = self.installed  # fetches the server
        except ClusterError as error:
            older_versions = (
                version for version in reversed(self.versions) if numbers(version) < numbers(self.version)
            )
            for version in older_versions:
                with suppress(ClusterError, UsageError):  # an older version may lack one of the options
                    older = type(self)(version, self._options_given)
                    _ = older.installed
                    _log.warning(
                        f"using {self.title} {version}, because the default version {self.version} is not available; "
                        f"set {DEFAULT_VERSIONS}={self.name}:{version} to skip this attempt\n{error.message}"
                    )
                    return older
            raise
        return self

    def missing_client(self) -> UsageError | None:
        """Return the error for a client library that is not installed. None if nothing is missing.

        The library is not imported, because importing grpc may start threads.
        """
        if self.extra not in CLIENTS or find_spec(module := CLIENTS[self.extra][0]):
            return None
        what = f"the client of {self.title} needs the Python package {module}, which is not installed"
        return UsageError(what, install_extra(self.extra))

    def _find_build(self, version: str, options: Mapping[str, Any]) -> Build | None:
        """Return the user's build that the option `binary` or `image` names; None if neither is given."""
        binary = options.get("binary")
        image = options.get("image")
        if not (binary or image):
            return None
        build = self.program.binary(binary) if binary else self.program.image(str(image))
        if version not in ("", build.version):
            what = f"{build.name} is {self.title} {build.version}, not {version}"
            raise UsageError(what, f"leave out the version; to upgrade from {version}, give the build as --upgrade-to")
        return build

    @abstractmethod
    def _install(self) -> Installed:
        """Return the server's files on this host, after fetching them where they are missing."""

    @cached_property
    def installed(self) -> Installed:
        """The server's files on this host."""
        return self.build.installed if self.build else self._install()

    async def install(self) -> Sequence[Path]:
        """See System. This blocks, and starts no thread: a process with threads cannot enter the netns backend."""
        return self.installed.paths

    async def start(self, node: Node) -> None:
        """See System."""
        if node.name not in self.commands:
            raise InternalError(f"{node.name}: start() was called before the cluster was booted")

        # An upgraded node runs another program, with the same arguments.
        installed = self.installed_on(node)
        arguments = self.commands[node.name][len(self.installed.command) :]
        argv = [*installed.command, *_with_flags(arguments, self._flags.get(node.name, {}))]
        second_argv = [*installed.command, *second_arguments] if (second_arguments := self.beside(node)) else []
        env = {**installed.environment, **self.environment}
        await node.start(argv, env=env, log=LOG, root=installed.root, beside=second_argv)

    def follow(self, nodes: Sequence[Node], members: Collection[str]) -> None:
        """See CanBeOperated."""
        if len(members) < len(nodes) and not isinstance(self, HasMembership):
            raise UsageError(f"{self.title} cannot add members here, so it can use no spare", "leave out `spare`")
        self.nodes = nodes

    async def reconfigure(self, node: Node, options: Mapping[str, Any]) -> None:
        """See CanBeOperated. An option is one of `node_flags`, with underscores for hyphens."""
        if node.name not in self.commands:
            raise UsageError(f"{node.name} is a spare, which {self.title} starts only as a new member", "use `add`")

        flags = {name.replace("_", "-"): value for name, value in options.items()}
        if version := flags.pop("version", None):
            await self.choose_version(node, str(version))
        if unknown := [name for name in flags if name not in self.node_flags]:
            known = ", ".join(name.replace("-", "_") for name in ("version", *self.node_flags))
            what = f"a node of {self.title} has no option {unknown[0].replace('-', '_')!r}"
            raise UsageError(what, f"choose from {known}")
        for name in flags.keys() & self.options.keys():
            value = choose(name, {name: str(flags[name])}, self.options[name], self.title)
            flags[name] = None if value == "none" else value
        self._flags[node.name] = self._flags.get(node.name, {}) | flags

    async def choose_version(self, node: Node, version: str) -> None:
        """Let a node start with this version next, or raise UsageError."""
        if version != self.version:
            raise UsageError(f"{self.title} has only the version {self.version} here", "leave out `version`")

    def installed_on(self, node: Node) -> Installed:
        """Return the files with which a node's server starts next."""
        return self.installed

    def beside(self, node: Node) -> Sequence[str]:
        """Return the arguments of a second process of the same program on a node; empty if there is none."""
        return ()

    @abstractmethod
    async def ready(self, node: Node) -> bool:
        """See System."""

    async def prepare_for_clients(self, nodes: Sequence[Node]) -> None:  # noqa: B027 (most systems need nothing)
        """Create what the clients expect on a new cluster. A described server that speaks this protocol needs it."""

    def is_at_least(self, *wanted: int) -> bool:
        """Say whether the version is this one or a later one, such as (3, 5)."""
        return numbers(self.version) >= wanted

    def address(self, node: Node) -> str:
        """Return where a node serves its clients, as "ip:port"."""
        return f"{node.ip}:{self.port}"

    def load(self, module: str, name: str) -> Any:
        """Return a class of one of the system's modules.

        Clients are imported when the first one is made: their libraries are large, and not everybody installs them.

        Raises:
            UsageError: the library of the clients is not installed.
        """
        try:
            return getattr(import_module(f"kingslayer.clusters.systems.{self.name}.{module}"), name)
        except ImportError as error:
            what = f"the client of {self.title} cannot be loaded: {error}"
            raise UsageError(what, install_extra(self.extra)) from error

    async def wait(
        self, nodes: Iterable[Node], reached: Callable[[Node], Awaitable[bool]], what: str, timeout_s: float
    ) -> None:
        """Wait until all these nodes have reached a state.

        Args:
            nodes: the nodes to wait for, at the same time.
            reached: checks once whether a node is in the state. An OSError means no.
            what: what the server is expected to do, such as "start"; for the message.
            timeout_s: how long to wait at most, in seconds.

        Raises:
            ClusterError: a server ended, or needs longer. The hint shows the end of its log.
        """
        await asyncio.gather(*(self._wait_for(node, reached, what, timeout_s) for node in nodes))

    async def _wait_for(
        self, node: Node, reached: Callable[[Node], Awaitable[bool]], what: str, timeout_s: float
    ) -> None:
        # A system that can be simulated is polled at a fixed interval. A simulated poll costs nothing, and other pauses
        # would change the run that a seed gives.
        pause_max_s = POLL_S if "simulated" in self.backends else POLL_S_MAX
        try:
            async with asyncio.timeout(timeout_s):
                for attempt in count(1):
                    with suppress(OSError):  # includes a TimeoutError that `reached` raises
                        if await reached(node):
                            return
                    if await node.state() == "dead":
                        raise await self._failed(node, what, "the server process ended")
                    await asyncio.sleep(min(attempt * POLL_S, pause_max_s))
        except TimeoutError:
            reason = f"timed out after {timeout_s:g} s (the server is {await node.state()})"
            raise await self._failed(node, what, reason) from None

    async def _failed(self, node: Node, what: str, reason: str) -> ClusterError:
        origin = f" ({self.build.name})" if self.build else ""
        message = f"{node.name}: {self.title} {self.version}{origin} did not {what}: {reason}"
        return ClusterError(message, await log_tail(node))

    def _facet(self, facet: str, node: Node, options: Mapping[str, Any]) -> Facet:
        """Make the client of a facet for one node; see FacetFactory."""
        module = facet.partition("=")[0]  # drops the variety: "lock=recipe" is in lock.py
        client_options = {}
        if module == "register" and "reads" in self.options:
            client_options["reads"] = choose("reads", options, self.options["reads"], self.title)
        client_class = self.load(module, self.clients[facet])
        client: Facet = client_class(self.address(node), **client_options)
        return client


async def log_tail(node: Node) -> str:
    """Return a hint that shows the end of a server's log."""
    tail = (await node.read(LOG, tail_bytes=LOG_TAIL_BYTES)).decode(errors="replace").strip()
    return f"see the last lines of its log:\n{tail or '(the log is empty)'}"


async def write_files(node: Node, files: Mapping[str, str]) -> None:
    """Write files into a node's folder, each with its text.

    Raises:
        InternalError: one cannot be written.
    """
    words = [word for name, text in files.items() for word in (name, text)]
    code, output = await node.run(["sh", "-c", _WRITE, "sh", node.folder, *words])
    if code:
        raise InternalError(f"{node.name}: cannot write {', '.join(files)}: {output.strip()}")


async def require_on_node(node: Node, paths: Iterable[Path], version: str) -> None:
    """Raise UsageError unless a node can read the files of another version. It gets them only when it is created."""
    for path in paths:
        code, _ = await node.run(["test", "-e", str(path)])
        if code:
            raise UsageError(
                f"{node.name} does not have the version {version}", f"run pytest with --cluster-upgrade-to={version}"
            )


def _with_flags(arguments: Sequence[str], flags: Mapping[str, Any]) -> list[str]:
    """Return a command's arguments with other values for some flags. None and False leave a flag out."""
    replaced = tuple(f"--{name}" for name in flags)
    kept = [argument for argument in arguments if argument.partition("=")[0] not in replaced]
    given = {name: value for name, value in flags.items() if value is not None and value is not False}
    return [*kept, *(f"--{name}" if value is True else f"--{name}={value}" for name, value in given.items())]
