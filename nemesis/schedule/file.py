"""The schedule file (JSON): stored with every run, and read again for a replay. People may edit it in between.

If a step has `when`, it waits for an event such as an election, and `start_s` to `stop_s` is the window for the wait
and the fault together. If it has `write_within_s`, the schedule waits up to that long during the fault for a client's
write, and then goes on from `write_s` after the fault's start.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.migrations.format_version import stamped
from kingslayer.nemesis.families import family
from kingslayer.nemesis.schedule.moments import LOG_LINE, MOMENTS
from kingslayer.nemesis.schedule.overlap import check_count, first_conflict
from kingslayer.nemesis.targets import MOMENT, placed
from kingslayer.options.config import Schedule, Step, When
from kingslayer.options.limits import RUN_S_MAX
from kingslayer.options.settings_files import read_json


class _Step(Step, frozen=True, forbid_unknown_fields=True):
    """One fault in a JSON schedule file. Unlike Step, it rejects unknown fields."""


class _Schedule(Schedule, frozen=True, forbid_unknown_fields=True):
    """The content of a JSON schedule file. Unlike Schedule, it rejects unknown fields."""

    steps: tuple[_Step, ...] = ()


def dump(schedule: Schedule, path: Path) -> None:
    """Write a schedule to a file, indented so that people can edit it, and stamped with the format's version."""
    path.write_bytes(msgspec.json.format(stamped(schedule), indent=2) + b"\n")


def load(path: Path, nodes: Sequence[str]) -> Schedule:
    """Read a schedule from a file and check that it is possible on these nodes.

    Raises:
        UsageError: the file cannot be read, or a step is not possible. The message names the file and the mistake.
    """
    schedule = read_json(
        path, _Schedule, "give the schedule.json of a stored run; `kingslayer docs events` shows the format"
    )
    check_count(len(schedule.steps))
    steps = sorted(schedule.steps, key=lambda step: step.start_s)
    if len({step.fault for step in steps}) < len(steps):
        raise UsageError(f"{path}: two steps have the same fault number", "number the faults 0, 1, 2, …")

    for step in steps:
        try:
            check(step, nodes)
        except UsageError as error:
            raise UsageError(f"{path}: fault {step.fault}: {error.message}", error.hint) from error
    if conflict := first_conflict(steps):
        before = steps[conflict.earlier]
        after = steps[conflict.later]
        message = f"{path}: fault {after.fault} ({after.kind}) starts before fault {before.fault} ({before.kind})"
        hint = f"both change {conflict.resource}, so they cannot be active at once: change start_s or stop_s"
        raise UsageError(f"{message} is healed", hint)
    # The strict subclasses serve only for parsing, and would not compare equal to a planned schedule.
    return Schedule(tuple(msgspec.convert(steps, list[Step], from_attributes=True)), schedule.waits)


def check(step: Step, nodes: Sequence[str]) -> None:
    """Validate a scheduled fault's times, trigger and parameters for a cluster of these nodes.

    Raises:
        UsageError: its times, its trigger or its parameters are wrong.
    """
    if not 0 <= step.start_s < step.stop_s:
        message = f"the fault cannot last from {step.start_s:g} to {step.stop_s:g} s"
        raise UsageError(message, "a fault must begin at 0 s or later, and end after it begins")
    if step.stop_s > RUN_S_MAX:
        raise UsageError(
            f"the fault ends at {step.stop_s:g} s, but a run may last at most {RUN_S_MAX:,} s",
            "check that the times are in seconds",
        )

    waits_for_write = step.write_within_s or step.write_s or step.successor
    has_valid_times = 0 < step.write_within_s <= RUN_S_MAX and 0 < step.write_s <= RUN_S_MAX
    if waits_for_write and (step.when or not has_valid_times):
        raise UsageError(
            "the fault cannot wait for a write in this way",
            "give it a fixed time, and both write_within and write_after as positive numbers",
        )

    if step.when:
        _check_when(step.when, step)
    elif any(isinstance(item, list | tuple) and MOMENT in item for item in step.params.values()):
        raise UsageError(
            f'"{MOMENT}" stands for the node on which the awaited event occurs, but this fault waits for no event',
            "add `when`, or name a node",
        )
    # The node of the event is not known yet. Any node will do for the validation.
    family(step.kind).check(placed(step.params, nodes[0]), nodes)


def _check_when(when: When, step: Step) -> None:
    """Raise UsageError if a fault's trigger event is invalid, or its time window leaves no room to wait for it."""
    if when.moment not in MOMENTS:
        raise UsageError(f"unknown event {when.moment!r}", f"choose one of {', '.join(MOMENTS)}")
    if bool(when.pattern) != (when.moment == LOG_LINE):
        raise UsageError(
            f"the event {when.moment!r} cannot be used with the pattern {when.pattern!r}",
            f"{LOG_LINE!r} needs a pattern, and no other event allows one",
        )

    try:
        re.compile(when.pattern)
    except (re.error, RecursionError, OverflowError) as error:
        raise UsageError(
            f"pattern {when.pattern!r} is not a valid regular expression: {error}",
            "use the syntax of Python's `re` module",
        ) from error

    if when.delay_ms < 0 or when.lasts_s <= 0:
        raise UsageError(
            "the fault has a negative delay, or a duration that is not positive",
            "delay_ms must be at least 0, and lasts_s more than 0",
        )
    if latest_s(step) <= step.start_s:
        message = (
            f"the fault's window from {step.start_s:g} to {step.stop_s:g} s leaves no time to "
            f"wait for the event {when.moment!r}"
        )
        raise UsageError(message, "stop_s must be later than start_s + delay_ms + lasts_s")


def latest_s(step: Step) -> float:
    """Return the latest time at which a fault's trigger event may occur, in seconds."""
    assert step.when is not None
    return step.stop_s - step.when.lasts_s - step.when.delay_ms / 1000
