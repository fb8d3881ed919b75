"""A description with the table [workers]: programs in any language, tested as `Workers` or `JobQueue` would do it.

docs/reference/library-programs.md explains each key.
"""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec.structs import replace

from kingslayer.addons.libraries.jobs.run import JobQueue, queue_of
from kingslayer.addons.libraries.jobs.subject import QueueSubject
from kingslayer.addons.libraries.library.programs import WorkerCommand
from kingslayer.addons.libraries.library.run import Workers, library_of
from kingslayer.addons.libraries.library.subject import LEADER, LOCK, SEMAPHORE, Library
from kingslayer.addons.libraries.shared import checks
from kingslayer.addons.libraries.shared.commands import SERVER, complete
from kingslayer.addons.libraries.shared.server import NODES, Address, Server, addressed
from kingslayer.addons.libraries.shared.variation import replay_of
from kingslayer.api.errors import Indefinite, UsageError
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.description import default_name
from kingslayer.clusters.systems.described.keys import Words
from kingslayer.clusters.systems.described.steps import require_program
from kingslayer.clusters.systems.described.tables import NAME, require_keys, shape, table
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run.observer import Observer, Result
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.signals import interrupt
from kingslayer.harness.run.signals.watchdog import BLOCKED_S
from kingslayer.harness.subjects import DescribedRun
from kingslayer.options.config import OPTIONS
from kingslayer.options.option import Option
from kingslayer.options.settings_files import read_toml
from kingslayer.platforms.needs import require_linux
from kingslayer.text.quoting import command_line

PAGE: Final = "`kingslayer docs library-programs`"
COUNT: Final = 3
"""The number of workers by default. A program may be as heavy as a JVM."""

_ARGUMENTS: Final = {
    "nemesis": "faults",
    "time_limit": "time_limit",
    "interval": "interval",
    "concurrency": "count",
    "op_timeout": "patience",
    "seed": "seed",
}
"""The options of a run that replace an argument of `Workers` or `JobQueue`."""
_CLUSTER_OPTIONS: Final = ("nodes", "backend", "options")
NOT_KEYS: Final = {
    *("connect", "refusals", "processes", "virtual_time", "submit", "worker", "server", "store", "seed", "features")
}
"""Their arguments that a description does not have, or has in another form."""
REQUIRED: Final = {"leader": (), "lock": (), "semaphore": ("permits",), "jobs": ("submit", "promises")}
"""For each value of `check`, the keys that only it has."""
_KINDS: Final = {"leader": LEADER, "lock": LOCK, "semaphore": SEMAPHORE}
_ADDRESS_PLACEHOLDERS: Final = ("address", "address.host", "address.port")


class LibraryFile(msgspec.Struct, kw_only=True):
    """A description that tests a library through worker programs."""

    name: Annotated[str, msgspec.Meta(pattern=NAME)] | None = None
    """The name of the test. By default, the file's name without `.toml`, or the folder's name for kingslayer.toml."""
    workers: Annotated[Any, shape("workers")]
    """The worker programs, and what they promise."""
    server: Annotated[Any, shape("server-of-workers")] = None
    """The server behind the library."""


class WorkersTable(msgspec.Struct, kw_only=True):
    """The keys of [workers] besides the arguments of `Workers` or `JobQueue`."""

    check: Literal["leader", "lock", "semaphore", "jobs"]
    """What the workers do."""
    program: Words
    """The command that starts a worker. It is not run by a shell, so begin it with `env` to set variables."""
    build: Words | None = None
    """A command that runs once before the run."""
    submit: Words | None = None
    """For a job queue: the command that queues a job."""
    promises: list[str] = []
    """For a job queue: the promises to check."""
    permits: int = 1
    """How many workers may hold a semaphore."""


class ServerTable(msgspec.Struct, kw_only=True):
    """[server]: the arguments of `Server`."""

    address: str = ""
    """The `host:port` or URL of the server. By default `127.0.0.1:{port}`, if `command` has `{port}`."""
    command: Words | None = None
    """The command that starts the server. `{port}` is a free port, and `{folder}` a folder that outlives restarts."""
    container: str | None = None
    """The name of the server's running container."""
    system: str = ""
    """A built-in system, such as `etcd:3.5.30`, of which a cluster is the server."""
    nodes: int = NODES
    """The size of that cluster."""
    options: dict[str, str | int] = {}
    """The options of that system, as for `--option`."""
    backend: str = ""
    """The backend of that cluster: `docker` or `netns`."""
    init: Words | None = None
    """A command that fills `{folder}` before the first start of `command`."""
    setup: Words | None = None
    """A command with `{address}` that prepares the server before any worker starts.

    It is repeated until it succeeds.
    """


class Described(DescribedRun):
    """The workers of a description, with the options of one run.

    Args:
        file: as the user named it.
        values: the values of the options of `kingslayer run` that the user gave, by key. They replace those of the
            file.
        name_of: returns the name of an option as this user types it.

    Raises:
        UsageError: the file is wrong, or an option is not possible with it.
    """

    def __init__(self, file: str, values: Mapping[str, Any], name_of: Callable[[Option], str]) -> None:
        self._file = file
        self._folder = Path(file).absolute().parent
        self._values = dict(values)
        document = table(read_toml(Path(file), dict[str, Any], f"{PAGE} shows such a file"), LibraryFile, file, PAGE)
        self._name = document.name or default_name(file)
        self._table, self._arguments = self._read_workers(document.workers)
        server = None if document.server is None else table(document.server, ServerTable, f"{file}: [server]", PAGE)

        is_cluster = bool(server and server.system)
        # Map the run's options to arguments. Without a cluster, --nodes gives the number of workers.
        argument_by_option = ({} if is_cluster else {"nodes": "count"}) | _ARGUMENTS
        unsupported = values.keys() - {*argument_by_option, *(_CLUSTER_OPTIONS if is_cluster else ()), "schedule"}
        for key in sorted(unsupported):
            flags = ", ".join(name_of(OPTIONS[argument]) for argument in _ARGUMENTS)
            raise UsageError(
                f"{name_of(OPTIONS[key])} cannot be used with {file}, which tests worker programs (it "
                "has a [workers] table)",
                f"such a file supports only {flags}",
            )
        self._arguments |= {argument: values[key] for key, argument in argument_by_option.items() if key in values}

        self._server = server and self._read_server(server)
        address_placeholders = _ADDRESS_PLACEHOLDERS if server else ()
        self._build = self._words("workers", "build", self._table.build, ())
        self._program = self._words("workers", "program", self._table.program, (*address_placeholders, "worker"))
        self._submit = self._words("workers", "submit", self._table.submit, (*address_placeholders, "job"))

    @property
    def check(self) -> str:
        """What is checked: leader, lock, semaphore or jobs."""
        return self._table.check

    def test(self, store: Path, observer: Observer) -> None:
        """Do the run, and raise AnomalyFound or Inconclusive unless it is valid."""
        # `depth` counts the calls up to the user's line that a warning should name. This test has no such line.
        checks.complete(partial(self.prepare, store, observer), depth=0)

    def run(self, store: Path, observer: Observer) -> Result:
        """Build the program, and do one run.

        Raises:
            HarnessError: the program cannot be built or started, breaks its protocol, or the run fails.
        """
        return Run(*self.prepare(store, observer), observer, report=write_report).complete(BLOCKED_S)

    def prepare(self, store: Path, observer: Observer) -> tuple[Library | QueueSubject, Path]:
        """Build the program, and return the subject of a run with its store.

        Raises:
            UsageError, ClusterError: the program cannot be built, or an argument or the server is wrong.
        """
        require_linux("a test of programs")
        if self._build:
            observer.phase(f"building: {command_line(self._build)}")
            self._require_program("build", self._build)
            try:
                interrupt.run(complete(self._build, cwd=self._folder))
            except OSError as error:
                what = error if isinstance(error, ChildProcessError) else f"cannot be started: {error.strerror}"
                raise UsageError(
                    f"{self._file}: the `build` command in [workers] {what}",
                    f"run the command by hand in {self._folder}",
                ) from None
        self._require_program("program", self._program)
        self._require_program("submit", self._submit)
        subject, store = self._subject(store)
        observer.phase(f"starting {subject.config.concurrency} workers{' and their server' if self._server else ''}")
        return subject, store

    def _read_workers(self, raw: Any) -> tuple[WorkersTable, dict[str, Any]]:
        """Validate [workers], and split it into a WorkersTable and the arguments of `Workers` or `JobQueue`."""
        where = f"{self._file}: [workers]"
        table_keys = [*WorkersTable.__struct_fields__]
        is_queue = isinstance(raw, dict) and raw.get("check") == "jobs"
        argument_fields = [
            field for field in dataclasses.fields(JobQueue if is_queue else Workers) if field.name not in NOT_KEYS
        ]

        if not isinstance(raw, dict) or raw.get("check") not in [*REQUIRED]:
            raise UsageError(
                f"{where} does not say what to check", 'write check = "leader", "lock", "semaphore" or "jobs"'
            )
        required = ["program", *REQUIRED[raw["check"]]]
        require_keys(
            raw, ["check", *required, "build", *(field.name for field in argument_fields)], required, where, PAGE
        )
        for field in argument_fields:
            if isinstance(field.default, bool) and not isinstance(raw.get(field.name, False), bool):
                raise UsageError(f"{where} {field.name}: expected true or false", f"see {PAGE}")

        arguments = {"count": COUNT, "faults": "all"} | {
            key: value for key, value in raw.items() if key not in table_keys
        }
        return table({key: raw[key] for key in table_keys if key in raw}, WorkersTable, where, PAGE), arguments

    def _read_server(self, server: ServerTable) -> Server:
        """Build the Server that [server] describes. For a cluster, the run's options override the file."""
        arguments = msgspec.structs.asdict(server)
        if server.system:
            arguments |= {key: self._values[key] for key in _CLUSTER_OPTIONS if key in self._values}
            arguments["options"] = {name: str(value) for name, value in (server.options | arguments["options"]).items()}
        for key, placeholders in (
            ("command", ("port", "folder")),
            ("init", ("port", "folder")),
            ("setup", _ADDRESS_PLACEHOLDERS),
        ):
            arguments[key] = self._words("server", key, arguments[key], placeholders)
        try:
            return Server(**arguments, cwd=self._folder)
        except UsageError as error:
            raise UsageError(f"{self._file}: [server]: {error.message}", f"see {PAGE}") from None

    def _words(self, section: str, key: str, command: Words | None, placeholders: Collection[str]) -> list[str]:
        """Split a command into words, and reject unknown placeholders. Return [] if there is no command."""
        if command is None:
            return []
        where = f"{self._file}: [{section}] {key}"
        words = templates.words_of(command, where, "begin the command with env")
        # ${NAME} is a shell variable, not a placeholder.
        used = templates.names_in([word.replace("${", "") for word in words])
        for name in sorted(used - {*placeholders}):
            server_hint = (
                "add the table [server]" if name in _ADDRESS_PLACEHOLDERS and key in ("program", "submit") else ""
            )
            choices = (
                f"choose from {', '.join(f'{{{placeholder}}}' for placeholder in placeholders)}"
                if placeholders
                else "remove it"
            )
            raise UsageError(f"{where} has an unknown placeholder {{{name}}}", server_hint or choices)
        return words

    def _require_program(self, key: str, words: Sequence[str]) -> None:
        if words:
            require_program(words[0], self._folder, f"{self._file}: [workers] {key}")

    def _subject(self, store: Path) -> tuple[Library | QueueSubject, Path]:
        """Return the run's subject and its store. The subject's replay line is `kingslayer run FILE …`."""
        subject: Library | QueueSubject
        common_arguments = self._arguments | {"server": self._server, "store": store}
        if self.check == "jobs":
            queue = JobQueue(self._submit_job, self._program, **common_arguments)
            subject, store = queue_of(queue, self._table.promises, self._name, self._folder)
        else:
            elects = self.check == "leader"
            source = f"{self._file}: [workers] program"
            program = WorkerCommand(self._name, self._program, elects, self._folder, source)
            subject, store = library_of(
                Workers(program, processes=True, **common_arguments), _KINDS[self.check], self._table.permits
            )

        values = self._values | {"seed": subject.config.seed}
        flags = [word for key, option in OPTIONS.items() if key in values for word in option.words(values[key])]
        replay = replay_of(subject.config, command_line(["kingslayer", "run", self._file, *flags]))
        schedule = subject.config.schedule or values.get("schedule", "")
        subject.config = replace(subject.config, replay=replay, schedule=schedule)
        subject.test = ""
        return subject, store

    async def _submit_job(self, job: str, address: Address | None = None) -> None:
        """Run the description's `submit` command for one job. If the command fails, the outcome is unknown."""
        words = [word.replace("{job}", job) for word in self._submit]
        env = os.environ | ({SERVER: address} if address else {})
        try:
            await complete(addressed(words, address) if address else words, cwd=self._folder, env=env)
        except OSError as error:
            raise Indefinite(f"the submit command {error}") from None
