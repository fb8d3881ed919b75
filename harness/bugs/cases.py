"""A regression case: one TOML file with a bug, the run that shows it, and how often it did.

It has a script with faults as steps, or else it is also the schedule of its run, as docs/reference/schedules.md
describes.
"""

from __future__ import annotations

import os
import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from contextlib import chdir, contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Annotated, Any, Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.case_mistakes import check_keys, check_names, line_number, located
from kingslayer.harness.bugs.checkout import portable, project_of
from kingslayer.harness.bugs.known import ANY_VERSION, Known, read_known
from kingslayer.harness.bugs.rates import Rate
from kingslayer.harness.cluster.configure import as_stored
from kingslayer.harness.cluster.planning.given_scripts import check_scripts, playing, workload_of
from kingslayer.harness.cluster.registry import (
    find_faults,
    find_system,
    node_count,
    nodes_min,
    own_default_version,
    system_of,
)
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.op import SCRIPT
from kingslayer.history.scripts import Lines, lines_of
from kingslayer.migrations.format_version import FORMAT
from kingslayer.migrations.marks import upgraded_cause, upgraded_faults
from kingslayer.migrations.records import upgraded_config
from kingslayer.nemesis.families import FAMILIES, is_built_in
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER
from kingslayer.nemesis.schedule.script_faults import tells_nodes_apart
from kingslayer.nemesis.schedule.write import table
from kingslayer.options.config import CLUSTER, DESCRIPTION, OPTIONS, RunConfig
from kingslayer.options.option import read_values
from kingslayer.options.settings_files import read_toml
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.loading import load_primitives
from kingslayer.text.printable import one_line
from kingslayer.text.quoting import toml_string
from kingslayer.text.text_files import read_text

FOLDER: Final = Path("regressions")
SUFFIX: Final = ".case.toml"
NAME_CHARS_MAX: Final = 100
HINT: Final = "`kingslayer docs fix` describes the file of a case"
_WIDTH: Final = 116
_FIELDS: Final = ("system", "version", "subject", "subject_options", "replay", "burst_s", "adapts")
"""The fields of RunConfig that [run] has besides the options."""
_OF_SCRIPTS: Final = {"system": DESCRIPTION, "rate": 100}
"""The defaults of [run] beside a script."""

Count = Annotated[int, msgspec.Meta(ge=0, le=10**9)]


class Found(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Where and how often the bug appeared.

    Attributes:
        hits, tries: it appeared in `hits` out of `tries` runs or episodes. Without hits, its rate is unknown.
        shrunk: `shrink` has measured this very run. Otherwise the rate is that of the session or night.
    """

    commit: str = ""
    hits: Count = 0
    tries: Count = 0
    unit: Literal["run", "episode"] = "run"
    shrunk: bool = False

    def __post_init__(self) -> None:
        if self.hits > self.tries:
            raise ValueError("`hits` is larger than `tries`")

    @property
    def rate(self) -> Rate:
        """The hits and the tries."""
        return Rate(self.hits, self.tries)


class RegressionCase(NamedTuple):
    """The content of a case's file.

    Attributes:
        config: its paths are relative to the project's folder. Without a version, it tests the default one.
        known: the ticket of an open case. It is empty once the bug counts as fixed.
        script: the steps that its run plays, if it has a script.
    """

    path: Path
    bug: Bug
    config: RunConfig
    found: Found
    known: str = ""
    script: Lines = ()

    def as_known(self) -> Known:
        """Return what the case excuses while it is open."""
        system = self.config.system
        if system.endswith(".toml"):
            system = os.path.relpath(project_of(self.config, self.path.parent) / system)
        is_release = self.config.version and not (self.config.binary or self.config.image)
        version = self.config.version if is_release else ANY_VERSION
        return Known(system, version, self.bug.name, self.known, bug=self.bug, source=os.path.relpath(self.path))


class _File(msgspec.Struct, forbid_unknown_fields=True):
    script: str | None = None
    bug: Bug = Bug()
    run: dict[str, Any] = {}
    found: Found = Found()
    known: Annotated[str, msgspec.Meta(min_length=1)] = ""
    episode: Any = None
    fault: Any = None


def is_case(path: Path) -> bool:
    """Return whether a file has the name of a case. Hidden files are those of editors and archivers."""
    return path.name.endswith(SUFFIX) and not path.name.startswith(".")


def case_files(folders: Iterable[Path]) -> list[Path]:
    """Return the files of the cases in and below some folders, each once."""
    return sorted({path.resolve() for folder in folders for path in folder.rglob(f"*{SUFFIX}") if is_case(path)})


def open_cases(folders: Iterable[Path]) -> list[Known]:
    """Return the bugs that the cases in some folders mark as known. Raises as `read_case` does."""
    return [case.as_known() for case in map(read_case, case_files(folders)) if case.known]


def known_bugs(known_file: Path, *folders: Path) -> list[Known]:
    """Return the entries of a known.toml, and the open cases beside it, of the current folder, and in `folders`.

    Raises:
        HarnessError: a file is malformed.
    """
    return [*open_cases([FOLDER, known_file.parent / FOLDER, *folders]), *read_known(known_file)]


def read_case(path: Path, near: Path | None = None) -> RegressionCase:
    """Return the case in a file. Its description is at or above the folder `near`, by default that of the file.

    Raises:
        UsageError: the file is malformed.
        HistoryError: it has the format of a later release.
    """
    tables = read_toml(path, dict[str, Any], HINT)
    check_keys(path, tables, ("format", *_File.__struct_fields__))
    check_keys(path, tables.get("bug"), Bug.__struct_fields__)
    check_keys(path, tables.get("found"), Found.__struct_fields__)

    file = read_toml(path, _File, HINT)
    _own_workloads(near or path.parent, file)  # this loads the promises that the case may name
    with _own_faults(near or path.parent, file):
        check_names(path, file.bug)
    faults = upgraded_faults(file.bug.faults, file.fault)
    file.bug = replace(file.bug, faults=faults, cause=upgraded_cause(file.bug.cause, file.bug.trace))
    if file.known:
        _require_promises(f"{path}:{known_line(path)}", file.bug)
    if file.script is None and not file.run:
        raise UsageError(f"{path} has neither a `script` nor a table [run]", HINT)
    try:
        config = upgraded_config(_config_of(file.run if file.script is None else _OF_SCRIPTS | file.run))
    except (msgspec.ValidationError, UsageError) as error:
        raise UsageError(f"{path}: [run]: {getattr(error, 'message', error)}", HINT) from None
    if config.nemesis and file.fault:
        raise UsageError(f"{path} has both `nemesis` and [[fault]] tables", "remove one of them")

    if file.script is not None:
        try:
            script = lines_of(file.script)
        except UsageError as error:
            raise UsageError(f"{path}: {error.message}", error.hint) from None
        with located(path, script), _own_faults(near or path.parent, file):
            config = _with_script(path, file, config, script)
        return RegressionCase(path.resolve(), file.bug, config, file.found, file.known, script)

    path = path.resolve()
    if not config.nemesis:
        config = replace(config, schedule=str(path))  # the case's file is also its schedule
    elif config.subject == CLUSTER:
        config = as_stored(config)
    return RegressionCase(path, file.bug, config, file.found, file.known)


def check_script(case: RegressionCase) -> None:
    """Check a case's script against the description in the current folder. Reading a case needs no description.

    Raises:
        UsageError: the service lacks what a step needs.
    """
    if not case.script:
        return
    with located(case.path, case.script):
        check_scripts(case.config, system_of(case.config))


def _own_workloads(near: Path, file: _File) -> list[str]:
    """Load the user's primitives of a case's system, and return their names. A built-in workload needs none."""
    run = _OF_SCRIPTS | file.run
    is_built_in = any(run.get("workload") in primitive.workloads for primitive in BUILT_IN.values())
    if is_built_in or run.get("subject", CLUSTER) != CLUSTER:
        return []
    config = RunConfig(system=str(run["system"]))
    # The run itself reports a description that is missing or wrong.
    with suppress(UsageError), chdir(project_of(config, near)):
        return load_primitives(find_system(config.system))
    return []


@contextmanager
def _own_faults(near: Path, file: _File) -> Iterator[None]:
    """Let the block know the own faults of a case's system, if the case may name one. A session may test another."""
    run = _OF_SCRIPTS | file.run
    named = [*file.bug.faults, *filter(None, [file.bug.under])]
    may_name_own_fault = file.script or not all(map(is_built_in, named))
    with FAMILIES.restored():
        if may_name_own_fault and run.get("subject", CLUSTER) == CLUSTER:
            config = RunConfig(system=str(run["system"]))
            # The run itself reports a description that is missing or wrong.
            with suppress(UsageError), chdir(project_of(config, near)):
                find_faults(config.system)
        yield


def _with_script(path: Path, file: _File, config: RunConfig, script: Lines) -> RunConfig:
    """Return the run that plays a script. What [run] leaves open follows from the steps."""
    where = f"{path}:{line_number(path, SCRIPT)}"
    if not any(":" in line for line in script):
        raise UsageError(f"{where}: the script has no request", "write one as `ACTOR: OPERATION`, such as `a: claim`")
    if config.nemesis or file.fault or file.episode:
        raise UsageError(f"{where}: a script names its own faults", "remove `nemesis`, [episode] and [[fault]]")
    if config.subject != CLUSTER:
        raise UsageError(f"{where}: only a cluster plays scripts", "remove `subject`")

    workload = workload_of(script, _own_workloads(path.parent, file))
    if "workload" not in file.run:
        config = replace(config, workload=workload)
    if "nodes" not in file.run:
        config = replace(config, nodes=_fewest_nodes(path, config, script))
    played = playing(config, [script])
    if "time_limit" in file.run:
        return replace(played, time_limit_s=max(played.time_limit_s, config.time_limit_s))
    return played


def _fewest_nodes(path: Path, config: RunConfig, script: Lines) -> int:
    """Return the smallest cluster size for a script.

    No more nodes than needed are used, because several nodes without replication would show false anomalies.
    """
    nodes = NODES_FOR_FAILOVER if tells_nodes_apart(script) else 1
    # The run itself reports a description that is missing or wrong.
    with suppress(HarnessError), chdir(project_of(config, path.parent)):
        return node_count(config.system) or max(nodes, nodes_min(config.system))
    return nodes


def _require_promises(where: str, bug: Bug) -> None:
    if not (bug.promises or bug.published):
        hint = 'name what the bug breaks in the table [bug], such as promises = ["lock.exclusion"]'
        raise UsageError(f"{where}: as a known bug, this case would excuse every promise", hint)


def _config_of(run: dict[str, Any]) -> RunConfig:
    """Return the configuration that a [run] table describes. Its keys are options, or the fields in `_FIELDS`."""
    fields = {name: value for name, value in run.items() if name in _FIELDS}
    options = {key: value for key, value in run.items() if key not in _FIELDS}
    if fields.get("subject", CLUSTER) == CLUSTER:  # `read_values` checks limits that hold only for a cluster
        options = read_values(OPTIONS, options, any_time=True)
        fields.pop("replay", None)
    fields |= {OPTIONS[key].field: value for key, value in options.items() if key in OPTIONS}
    return msgspec.convert(fields, RunConfig)


def slug(text: str) -> str:
    """Return a text as the name of a case's file has it."""
    return "-".join(re.findall("[a-z0-9]+", text.lower()))[:NAME_CHARS_MAX].strip("-")


def unused_path(folder: Path, run_name: str, bug: Bug) -> Path:
    """Return the path for a new case, such as regressions/etcd-3-5-1-watch-missed-change-after-kill.case.toml."""
    stem = slug(f"{run_name} {bug}") or "bug"
    paths = (folder / (f"{stem}-{number}{SUFFIX}" if number > 1 else stem + SUFFIX) for number in count(1))
    return next(path for path in paths if not os.path.lexists(path))


def write_case(case: RegressionCase, faults: str, remarks: Sequence[str]) -> Path:
    """Write a case with its script or its faults as TOML tables, and some sentences as a comment. Return its path.

    Raises:
        ClusterError: it cannot be written.
    """
    config = portable(case.config)
    if config.subject != CLUSTER or config.version == own_default_version(config.system):
        config = replace(config, version="")  # the case then follows the project's own version

    # Keys with the value None are not written.
    run = {name: getattr(config, name) or None for name in _FIELDS}
    run |= config.given() | {"schedule": None, "nemesis": config.nemesis or None}
    if config.subject == CLUSTER:
        del run["subject"]
    if case.script:
        options = {name: value for name, value in config.options.items() if name != SCRIPT}
        run |= {"options": options or None, "time_limit": None, "interval": None}

    lines = [line for remark in remarks for line in textwrap.wrap(one_line(remark), _WIDTH, break_on_hyphens=False)]
    comment = "\n".join(f"# {line}" for line in lines)
    parts = [
        table(comment, {"format": FORMAT, "known": case.known or None}),
        table("[bug]", msgspec.to_builtins(case.bug)),
        table("[found]", msgspec.to_builtins(case.found)),
        table("[run]", run),
    ]
    if case.script:
        steps = "".join(f"{toml_string(line)[1:-1]}\n" for line in case.script)  # escaped, without the quotes
        parts.insert(1, f'{SCRIPT} = """\n{steps}"""\n')
    elif not config.nemesis:
        parts.append(faults)
    return RunFolder(case.path.parent).write(case.path.name, "\n".join(parts))


def mark_known(path: Path, ticket: str) -> None:
    """Add the line `known` to a case that lacks it, and keep the rest of the file.

    Raises:
        UsageError: it names no promise.
        ClusterError: it cannot be written.
    """
    _require_promises(str(path), read_case(path).bug)
    lines = read_text(path, HINT).split("\n")
    first_key = next(index for index, line in enumerate(lines) if line.strip() and not line.lstrip().startswith("#"))
    lines.insert(first_key, f"known = {toml_string(ticket)}")
    RunFolder(path.parent).write(path.name, "\n".join(lines))


def known_line(path: Path) -> int:
    """Return the number of the line that marks a case as known."""
    return line_number(path, "known")
