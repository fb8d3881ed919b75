"""Reads a stored invalid run, and chooses the bug that `shrink`, `replay` or `triage` is about."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.checkout import portable, runnable, seen_from_here
from kingslayer.harness.bugs.named_code import require_named
from kingslayer.harness.bugs.shrink.anchors import ANCHOR_BYTES
from kingslayer.harness.bugs.shrink.cases import Case
from kingslayer.harness.bugs.shrink.guesses import as_played, guesses
from kingslayer.harness.bugs.shrink.trials import OK_MIN, Goal
from kingslayer.harness.bugs.sightings import BugSighting, grouped, sightings_of
from kingslayer.harness.cluster.planning.beside import with_scenario_options
from kingslayer.harness.cluster.registry import find_faults, find_workload
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.stored_runs import check_run
from kingslayer.history.history import History
from kingslayer.history.kinds import about
from kingslayer.history.onset import onset
from kingslayer.migrations.records import with_workloads_beside
from kingslayer.nemesis.families import family, is_built_in
from kingslayer.nemesis.schedule.run_plan import families_of
from kingslayer.options.config import CLUSTER, RunRecord

Choice = str | int | Bug
"""Which bug of a run is meant: a kind, the number of an anomaly in the report, the bug, or "" for the earliest one."""


class FailedRun(NamedTuple):
    """A stored invalid run, and one of its bugs.

    Attributes:
        case: the whole run, with its faults as they were played.
        guesses: the smaller cases that may reproduce the bug.
    """

    record: RunRecord
    bug: Bug
    sighting: BugSighting
    case: Case
    goal: Goal
    guesses: Sequence[Case]
    history: History


def read_record(path: Path) -> RunRecord:
    """Return the record of a stored run, with the paths of the present checkout.

    Raises:
        UsageError: the folder has no run.
    """
    record = RunFolder(path).record()
    if record is None:
        raise UsageError(f"{path} is not the folder of a run", "give one like store/latest")
    config = seen_from_here(portable(record.config, record.folder), path)
    return with_workloads_beside(replace(record, config=config))


def _repeatable_record(path: Path) -> RunRecord:
    """Return what `read_record` does. Raise UsageError for an experiment, whose steps only its test knows."""
    record = read_record(path)
    if record.config.subject == CLUSTER and record.test:
        what = f"{path} is an experiment, so only its test can repeat it"
        raise UsageError(what, f"run {record.test} with the command that the run's report shows")
    return record


def read_failure(path: Path, kind: Choice, warn: Callable[[str], None], *, runs_here: bool = False) -> FailedRun:
    """Load a stored run, and find the earliest anomaly of the chosen bug.

    The run is judged again, because the release that stored it may have had other names for its anomalies.

    Args:
        runs_here: the cases get another backend if that of the run does not work on this machine.

    Raises:
        UsageError: it is not an invalid run, lacks that bug, or would load code that only the run names.
    """
    record = _repeatable_record(path)
    require_named(record.config, path)
    if record.config.subject == CLUSTER:  # its runs will need the code of a user's workload, and so does this check
        find_workload(record.config.system, record.config.workload)
        _require_faults(record)
    summary, history = check_run(path, warn)
    if not summary.anomalies:
        raise UsageError(f"the verdict of {path} is {summary.verdict}", "only an invalid run can be shrunk")

    sightings = sightings_of(record.config, replace(summary, store=str(path)))
    sightings.sort(key=lambda sighting: onset(sighting.anomaly, history).wrong_ns)
    bug = _chosen(sightings, kind)
    of_bug = [sighting for sighting in sightings if bug and bug.explains(sighting.traits)]
    if not (bug and of_bug):
        kinds = ", ".join(sorted({anomaly.kind for anomaly in summary.anomalies}))
        hint = f"choose a number up to {len(sightings)}" if isinstance(kind, int) else f"choose one of {kinds}"
        raise UsageError(f"{path} has no anomaly {str(kind)!r}", hint)
    if about(of_bug[0].anomaly.kind).is_of_test:
        raise UsageError(f"only its test can find that anomaly of {path} again", "run that test; the report says how")

    case = _with_played_faults(record, history)
    if runs_here:
        case = case._replace(config=runnable(case.config, warn))
    # Which faults the bug needs is only a guess so far. Shrinking finds that out.
    # A trial needs OK_MIN successful operations, but at most half as many as the failed run itself had.
    goal = Goal(replace(bug, faults=(), under=""), min(OK_MIN, summary.ops.ok // 2))
    smaller = guesses(case, history, onset(of_bug[0].anomaly, history), RunFolder(path).logs(ANCHOR_BYTES))
    chosen_by_number = [sighting for sighting in of_bug if sighting.number == kind]
    return FailedRun(record, bug, (chosen_by_number or of_bug)[0], case, goal, smaller, history)


def _require_faults(record: RunRecord) -> None:
    """Raise UsageError unless this checkout has each own fault that a cluster's run names."""
    own_names = [name for name in families_of(record.schedule) if not is_built_in(name)]
    if own_names:
        find_faults(record.config.system)
    for name in own_names:
        family(name)


def _chosen(sightings: Sequence[BugSighting], choice: Choice) -> Bug | None:
    """Return the bug that the user means; None if the run lacks it. The anomalies are sorted by their onset."""
    if isinstance(choice, Bug):
        return choice
    if isinstance(choice, int):
        wanted = [sighting for sighting in sightings if sighting.number == choice]
        groups = grouped(sightings)
    else:
        wanted = [sighting for sighting in sightings if choice in ("", sighting.traits.kind)]
        groups = grouped(wanted)  # so that shrinking cannot end at another kind than the user has named
    if not wanted:
        return None
    return next((group.bug for group in groups if wanted[0] in group.sightings), None)


def _with_played_faults(record: RunRecord, history: History) -> Case:
    """Return a stored run as a case with explicit faults and a fixed time limit, which shrinking can change."""
    # A run may change the options in `adapts` to suit the cluster. The time limit must not be among them.
    adapts = tuple(key for key in record.config.adapts if key != "time_limit")
    config = replace(with_scenario_options(record.config), nemesis=(), schedule="", adapts=adapts, first_pass_s=UNSET)
    case = Case(config, record.schedule.steps)
    # With `waits`, each fault waited for the cluster to recover, so it may have come later than planned.
    return as_played(case, history) if record.schedule.waits else case


def unshrunk(path: Path) -> Case:
    """Return the case that repeats a stored run as closely as possible, without any file but the system's own.

    Built-in faults and fault sequences stay names in `nemesis`, so the case needs no steps. The seed then plans the
    same faults, at the pace of the new cluster. In any other run, the faults are spelled out.
    """
    record = _repeatable_record(path)
    config = record.config
    require_named(config, path)
    has_file = config.schedule or any(name.endswith(".toml") for name in config.nemesis)
    if config.subject == CLUSTER and config.nemesis and not has_file:
        return Case(config, ())
    return _with_played_faults(record, RunFolder(path).history())
