"""Parses TOML schedule files, which define phases of random faults, single faults, or a repeated fault sequence.

docs/reference/schedules.md describes it. What a file leaves open is chosen from the seed. The result is a Schedule like
any
other.

A fault begins at the time `at`, or when the event `when` occurs. The target MOMENT is the node of that event.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import Annotated, Any, Final, get_args

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.nemesis.families import family
from kingslayer.nemesis.groups import GROUP
from kingslayer.nemesis.schedule.file import check
from kingslayer.nemesis.schedule.overlap import check_count, first_conflict
from kingslayer.nemesis.schedule.plan import Phase, plan, repeated
from kingslayer.nemesis.targets import MOMENT, Target, TargetParams, pick_nodes, sizes
from kingslayer.options.config import Schedule, Step, When
from kingslayer.options.limits import RUN_S_MAX
from kingslayer.options.settings_files import read_toml

SUFFIX: Final = ".toml"
ALL: Final = "all"
WEIGHT_MAX: Final = 1000
HINT: Final = "`kingslayer docs schedules` describes the format of schedule files"


class _Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The base class for the tables of a TOML schedule file. Unknown keys are rejected."""


class _Phase(_Table, frozen=True):
    """A [[phase]] table of a schedule file: a period with its own mix of random faults.

    See docs/reference/schedules.md.
    """

    name: str = ""
    seconds: float | None = None
    interval: float | None = None
    overlap: int = 1
    faults: str | list[str] | dict[str, int] = {}


class FaultTable(_Table, frozen=True, rename={"start": "from"}):
    """A [[fault]] table of a schedule file: one fault, at a fixed time or triggered by an event."""

    kind: str
    lasts: float
    at: float | None = None
    when: str = ""
    pattern: str = ""
    delay_ms: float = 0.0
    start: float | None = None
    until: float | None = None
    fixed_end: bool = False  # heal at the end of the planned time, however early the event comes
    episode: int = 0
    # While the fault is active, the schedule waits up to `write_within` seconds until a client's write is acknowledged.
    # It then goes on as if that had taken `write_after` seconds.
    write_within: float = 0.0
    write_after: float = 0.0
    successor: bool = False  # that write must come from a new leader
    params: dict[str, Any] = {}


class _Episode(_Table, frozen=True):
    """The [episode] table of a schedule file, which makes the sequence of [[fault]] tables repeat."""

    first: Annotated[float, msgspec.Meta(ge=0, le=RUN_S_MAX)] = 2.0
    rest: Annotated[float, msgspec.Meta(ge=0, le=RUN_S_MAX)] = 2.0


class _File(_Table, frozen=True):
    """The top-level structure of a TOML schedule file."""

    phase: list[_Phase] = []
    fault: list[FaultTable] = []
    episode: _Episode | None = None


class _Case(_File, frozen=True):
    """A file for `--schedule`. It may be a regression case, whose other keys do not concern the faults."""

    known: Any = None
    bug: Any = None
    found: Any = None
    run: Any = None


def read(
    path: Path, nodes: Sequence[str], time_limit_s: float, interval_s: float, every: Sequence[str], random: Random
) -> Schedule:
    """Read a file and plan the faults of a run.

    Args:
        nodes: the names of the cluster's nodes.
        time_limit_s: the end of the run. Every fault is healed by then.
        interval_s: the interval of phases that do not name one.
        every: the families that "all" stands for.

    Raises:
        UsageError: the file cannot be read, or is wrong. The message names the file, the table and the key.
    """
    tables = _parsed(path)
    fixed = _fixed(path, tables, nodes, time_limit_s, time_limit_s, random)
    return plan(_phases(path, tables.phase, time_limit_s, interval_s, every, nodes), fixed, nodes, random)


def read_exact(path: Path, nodes: Sequence[str], time_limit_s: float, random: Random) -> Schedule:
    """Read a TOML file for `--schedule`. See `read` for arguments and errors.

    Unlike for `read`, the file must have no [[phase]] tables, may be empty, and may extend past the time limit.
    """
    tables = read_toml(path, _Case, HINT)
    if tables.phase:
        raise UsageError(
            f"{path}: --schedule does not accept a file with [[phase]] tables", "pass this file to --nemesis instead"
        )
    return plan((), _fixed(path, tables, nodes, time_limit_s, RUN_S_MAX, random), nodes, random)


def _fixed(
    path: Path, tables: _File, nodes: Sequence[str], time_limit_s: float, latest_s: float, random: Random
) -> list[Step]:
    """Convert the [[fault]] tables to scheduled faults, repeated if there is an [episode] table.

    No fault may end after `latest_s`.
    """
    episode = tables.episode
    if episode is None:
        return fixed_steps(path, tables.fault, nodes, latest_s, random)
    if tables.phase or not tables.fault:
        raise UsageError(
            f"{path}: a file with an [episode] table must have at least one [[fault]] and no [[phase]]", HINT
        )

    for number, fault in enumerate(tables.fault, 1):
        if fault.when and fault.until is None:
            raise UsageError(
                f"{path}: [[fault]] {number}: in an episode, a fault with `when` also needs `until`, "
                "the time at which it stops waiting for the event",
                HINT,
            )

    draw_episode = partial(fixed_steps, path, tables.fault, nodes, RUN_S_MAX, random)
    # The last episode gets its rest before the time limit, too.
    steps = repeated(draw_episode, episode.first, episode.rest, time_limit_s - episode.rest)
    end_s = max(step.stop_s for step in steps)
    if end_s > latest_s:
        message = f"{path}: the first episode ends at {end_s:g} s, which is too late for a run of {time_limit_s:g} s"
        raise UsageError(message, "give a longer --time-limit")
    return steps


def fixed_steps(
    path: Path | str, tables: Sequence[FaultTable], nodes: Sequence[str], time_limit_s: float, random: Random
) -> list[Step]:
    """Convert a file's [[fault]] tables to validated schedule entries. See `read` for arguments and errors."""
    check_count(len(tables))
    fixed = [
        checked_step(f"{path}: [[fault]] {number}", table, nodes, time_limit_s, random)
        for number, table in enumerate(tables, 1)
    ]
    if conflict := first_conflict(fixed):
        other, number = sorted((conflict.earlier + 1, conflict.later + 1))
        message = f"this fault conflicts with [[fault]] {other}: both change {conflict.resource} at the same time"
        raise UsageError(f"{path}: [[fault]] {number}: {message}", "change their times or nodes")
    return fixed


def checked_step(where: str, table: FaultTable, nodes: Sequence[str], time_limit_s: float, random: Random) -> Step:
    """Convert a [[fault]] table to a validated Step. Error messages are prefixed with `where`."""
    try:
        step = _step(table, nodes, time_limit_s, random)
        check(step, nodes)
    except UsageError as error:
        raise UsageError(f"{where}: {error.message}", error.hint) from error
    return step


def _parsed(path: Path) -> _File:
    """Read the schedule file that --nemesis names. Raise UsageError if it is missing, invalid or empty."""
    if not path.exists():
        hint = "--nemesis takes names of faults, or the path of a TOML schedule file"
        raise UsageError(f"{path}: No such file or directory", hint)
    tables = read_toml(path, _File, HINT)
    if not tables.phase and not tables.fault:
        raise UsageError(f"{path}: the file has neither a [[phase]] nor a [[fault]]", HINT)
    return tables


def _phases(
    path: Path,
    tables: Sequence[_Phase],
    time_limit_s: float,
    interval_s: float,
    every: Sequence[str],
    nodes: Sequence[str],
) -> list[Phase]:
    """Return the phases with their times. Phases without a length share the time that the others leave."""
    explicit_s = sum(table.seconds or 0 for table in tables)
    if explicit_s > time_limit_s:
        message = f"{path}: the phases take {explicit_s:g} s, but the run lasts only {time_limit_s:g} s"
        raise UsageError(
            message,
            "give a longer --time-limit, or remove `seconds` from one phase so that it takes the remaining time",
        )

    phases_without_length = sum(table.seconds is None for table in tables)
    default_length_s = (time_limit_s - explicit_s) / max(1, phases_without_length)
    start_s = 0.0
    phases = []
    for number, table in enumerate(tables, 1):
        stop_s = start_s + (default_length_s if table.seconds is None else table.seconds)
        try:
            phase = _phase(table, start_s, stop_s, interval_s, every)
            plan([phase], [], nodes, Random(0))  # noqa: S311 - only to find mistakes of this phase
        except UsageError as error:
            raise UsageError(f"{path}: [[phase]] {number}: {error.message}", error.hint) from error
        phases.append(phase)
        start_s = stop_s
    return phases


def _phase(table: _Phase, start_s: float, stop_s: float, interval_s: float, every: Sequence[str]) -> Phase:
    """Validate a [[phase]] table, and convert it. `every` lists the families that "all" stands for."""
    if isinstance(table.faults, str):
        listed = {table.faults: 1}
    elif isinstance(table.faults, list):
        listed = dict.fromkeys(table.faults, 1)
    else:
        listed = table.faults

    # A family's own weight overrides that of "all".
    weights = dict.fromkeys(every, listed[ALL]) if ALL in listed else {}
    weights |= {family(name).name: weight for name, weight in listed.items() if name != ALL}
    if out_of_range := [name for name, weight in listed.items() if not 0 <= weight <= WEIGHT_MAX]:
        message = f"faults: the weight of {out_of_range[0]} is not between 0 and {WEIGHT_MAX}"
        raise UsageError(
            message, "a weight of 0 disables a fault, and 2 makes it twice as frequent as a fault with weight 1"
        )

    if table.overlap < 1:
        raise UsageError(
            f"`overlap` is {table.overlap}, but must be at least 1",
            "give the number of faults that may be active at once",
        )
    if stop_s <= start_s:
        raise UsageError("no time is left for this phase", "set its key `seconds`, or give a longer --time-limit")
    return Phase(start_s, stop_s, interval_s if table.interval is None else table.interval, weights, table.overlap)


def _step(table: FaultTable, nodes: Sequence[str], time_limit_s: float, random: Random) -> Step:
    """Convert a [[fault]] table to a Step, which gets its number later.

    For a fault with a trigger event, the step spans the whole window: from the start of the wait to the latest heal.
    """
    params = completed_params(table.kind, table.params, nodes, random)
    if table.when:
        if table.at is not None:
            raise UsageError("the fault has both `at` and `when`", "give only one of them")
        event_to_heal_s = table.delay_ms / 1000 + table.lasts
        start_s = 0.0 if table.start is None else table.start
        stop_s = time_limit_s if table.until is None else round(table.until + event_to_heal_s, 9)
        when = When(
            moment=table.when,
            pattern=table.pattern,
            delay_ms=table.delay_ms,
            lasts_s=table.lasts,
            fixed_end=table.fixed_end,
        )
    else:
        if table.at is None:
            raise UsageError(
                "the fault has neither `at` nor `when`", "give the time or the event at which the fault begins"
            )
        has_window = table.start is not None or table.until is not None
        if table.pattern or table.delay_ms or has_window:
            raise UsageError(
                "`pattern`, `delay_ms`, `from` and `until` apply only to a fault that waits for an event",
                "add `when`, or remove them",
            )
        if table.fixed_end:
            raise UsageError("`fixed_end` applies only to a fault that waits for an event", "add `when`, or remove it")
        start_s = table.at
        stop_s = round(table.at + table.lasts, 9)
        when = None

    if stop_s > time_limit_s:
        message = f"the fault may last until {stop_s:g} s, but the run ends at {time_limit_s:g} s"
        raise UsageError(message, "give a longer --time-limit, or begin the fault earlier")

    step = Step(
        fault=0, kind=table.kind, start_s=start_s, stop_s=stop_s, params=params, when=when, episode=table.episode
    )
    if table.write_within or table.write_after or table.successor:
        return replace(step, write_within_s=table.write_within, write_s=table.write_after, successor=table.successor)
    return step


def completed_params(kind: str, explicit: dict[str, Any], nodes: Sequence[str], random: Random) -> dict[str, Any]:
    """Complete the parameters of a fault.

    If the file gives no parameters, all are random. Otherwise only the target nodes and a partition's node order are
    filled in. Random numbers are drawn in any case, so that given parameters do not change the choices of other faults.
    """
    fault_family = family(kind)
    drawn = fault_family.plan(random, nodes)
    if not explicit:
        return drawn

    fields = fault_family.params.__struct_fields__
    params = dict(explicit)
    if "order" in fields and "order" not in params:
        params["order"] = drawn.get("order", list(nodes))

    # A family with a role, such as kill-worker, finds its target by itself.
    has_target = fault_family.role is None and GROUP not in params and {*TargetParams.__struct_fields__} <= {*fields}
    if has_target and "target" in params and "nodes" not in params:
        target = params["target"]
        if target == MOMENT:
            return params | {"target": "one", "nodes": [MOMENT]}
        if target not in get_args(Target) or target not in sizes(len(nodes)):
            known = ", ".join((*sizes(len(nodes)), MOMENT))
            raise UsageError(
                f"params.target: {target!r} is not a valid target for {len(nodes)} nodes", f"choose one of {known}"
            )
        _, target_nodes, otherwise = pick_nodes(random, nodes, target)
        params["nodes"] = list(target_nodes)
        # This node takes the leader's place if no leader is known at the injection.
        if otherwise:
            params["otherwise"] = otherwise
    return params
