"""The command `kingslayer replay`."""

from __future__ import annotations

import os
import shutil
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.harness.cli import options, output
from kingslayer.options.click_types import NumberRange
from kingslayer.text.printable import one_line, visible
from kingslayer.text.quoting import command_line
from kingslayer.text.terminal import say

if TYPE_CHECKING:
    from kingslayer.harness.bugs.cases import RegressionCase
    from kingslayer.harness.bugs.replay.repetition import Repetition
    from kingslayer.harness.run.observer import Result

SKIP: Final = 125
ABORT: Final = 128
"""The exit codes at which `git bisect run` skips a commit, and ends the search."""
_CODES: Final = {"back": 1, "gone": 0, "undecided": 3, "not judged": 4}

_log = partial(say, err=True)


class _Request(NamedTuple):
    """What the user has asked for. `build` has the options that replace those of the run."""

    path: Path
    anomaly: int | None
    store: Path
    jobs: int
    seconds: float | None
    build: dict[str, Any]


class _Console(output.Console):
    def verdict(self, found: Result) -> None:
        """Print nothing for a replay that was frozen or stopped: its beginning may be valid, and its end not."""
        if not found.summary.interrupted:
            super().verdict(found)


@click.command("replay")
@click.argument("path", metavar="RUN", type=click.Path(path_type=Path))
@options.ANOMALY
@click.option(
    "--bisect",
    is_flag=True,
    help="Exit as `git bisect run` expects: 1 only for this bug, and 125 for a commit that cannot be judged.",
)
@options.budget("After this time, no new run is started. By default, 30 minutes.")
@options.jobs(2)
@options.of_run("backend")
@options.of_run("binary")
@options.of_run("image")
@click.option(
    "--until",
    metavar="SECONDS",
    type=NumberRange(0.2),
    help="For an exact run: stop at this time of the history, to a tenth of a second, and keep each node's files, log "
    "and stacks.",
)
@options.LOAD
@options.STORE
def replay(path: Path, until: float | None, store: Path, **flags: Any) -> int:
    """Repeat a run or a case, to see whether its bug is fixed.

    RUN is the folder of a run, also from a downloaded artifact, or the file of a regression case. It is repeated with
    the description and the build of the current folder, until the bug returns (exit code 1) or luck is ruled out (0).
    If the bug stays away but that proves nothing, the exit code is 3. See `kingslayer docs fix`.

    A run with --exact, or its file from `kingslayer export --to exact`, is repeated once on its original build. If the
    histories are identical, the exit code is that of the verdict; with --until it is 0.

    \b
    Examples:
      kingslayer replay store/latest
      git bisect run kingslayer replay --bisect regressions/NAME.case.toml
    """
    from kingslayer.platforms.needs import require_posix
    from kingslayer.platforms.scratch import scratch_folder

    require_posix("replaying a run")
    build = {key: flags[key] for key in ("backend", "binary", "image") if flags[key]}
    if "binary" in build:
        build["binary"] = os.path.abspath(build["binary"])
    request = _Request(path, flags["anomaly"], store.absolute(), flags["jobs"], flags["seconds"], build)

    with scratch_folder() as scratch:
        if flags["bisect"]:
            return _bisect(request, Path(scratch.path))
        if until is not None or (_is_exact(path) and not build):
            return _replay_exact(path, Path(scratch.path), store, until)
        return _replay(request, Path(scratch.path))


def _is_exact(path: Path) -> bool:
    """Return whether a path is an exact run or its export. Raise UsageError if it is missing, or a Python test."""
    from kingslayer.harness.bugs.shrink.failure import read_record

    if not path.exists():
        raise UsageError(f"{path} does not exist", "give the folder of a run, or the file of a case")
    if path.is_dir():
        return read_record(path).config.exact
    if path.suffix == ".py":
        raise UsageError(f"{path} is a test, and not a case", "run it with pytest, and replay the run that it stores")
    return path.suffix != ".toml"


def _replay_exact(path: Path, scratch: Path, store: Path, until: float | None) -> int:
    from kingslayer.harness.sandboxes.exact.tools import require_host

    require_host()
    from kingslayer.harness.bugs.replay import exact as replay
    from kingslayer.harness.bugs.replay import export
    from kingslayer.harness.cluster.sandboxed import frozen

    stored = export.unpack(path, scratch) if path.is_file() else replay.read(path)
    result, comparison = replay.replay(stored, store, _Console(), until)
    say(comparison, bold=True)
    if until is None:
        return result.summary.exit_code
    say(one_line(f"the nodes at that moment: {result.folder.path / frozen.FOLDER}"))
    return 0


def _replay(request: _Request, scratch: Path) -> int:
    """Repeat a case or a stored run, print the answer, and return the exit code."""
    from kingslayer.harness.bugs.cases import read_case
    from kingslayer.harness.bugs.replay import repeating
    from kingslayer.harness.run.store import RunFolder

    path = request.path
    if not path.is_dir():
        case = read_case(path)
    elif (summary := RunFolder(path).summary()) and summary.anomalies:
        case = repeating.case_of_run(path, request.anomaly or "", scratch, _log)
    else:
        _log(one_line(f"{path} has no anomaly, so it is repeated once"))
        outcome = repeating.once(path, request.build, scratch, request.store, _log)
        say(one_line(outcome.line()), bold=True)
        return outcome.summary.exit_code

    repetition = _repeat(case, request)
    if command := _next_command(repetition, path):
        say(one_line(f"next: {command}"))
    has_other_bug = any(not sighting.known for sighting in repetition.others)
    return 1 if has_other_bug else _CODES[repetition.answer]


def _bisect(request: _Request, scratch: Path) -> int:
    """Return the exit code of `git bisect run` for one commit.

    git takes any code from 1 to 127 but SKIP for a bad commit, so an error returns SKIP or ABORT.
    """
    from kingslayer.harness.bugs.cases import read_case
    from kingslayer.harness.bugs.replay.bisecting import CaseMistake, as_before_bisecting
    from kingslayer.harness.run.signals.interrupt import Interrupted

    case = None  # stays None if the case itself is unusable, which aborts the bisection
    try:
        loaded = None if request.path.is_dir() else read_case(as_before_bisecting(request.path, scratch, _log))
        if loaded is None or not loaded.found.hits:
            what = "the rate of this bug is unknown, so no commit could be called good"
            raise UsageError(what, "`kingslayer shrink RUN` measures it, and writes the case to bisect with")
        case = loaded
        answer = _repeat(case, request, bisecting_in=scratch).answer
    except Interrupted:
        raise
    except Exception as error:
        say(output.labelled("error", str(error)), fg="red", err=True)
        is_about_commit = isinstance(error, HarnessError) and not isinstance(error, CaseMistake)
        return SKIP if case and is_about_commit else ABORT
    return _CODES[answer] if answer in ("back", "gone") else SKIP


def _repeat(case: RegressionCase, request: _Request, bisecting_in: Path | None = None) -> Repetition:
    """Repeat a case in its project's folder, and print the answer. A bisection gives its scratch folder."""
    from kingslayer.harness.bugs.checkout import on_build, project_of
    from kingslayer.harness.bugs.replay import bisecting, repeating
    from kingslayer.harness.bugs.sightings import grouped
    from kingslayer.harness.run.store import REPORT, RunFolder
    from kingslayer.reports.text import anomaly_lines

    case = case._replace(config=on_build(case.config, request.build))
    search_folders = [Path()] if request.path.is_dir() else [Path(), request.path.parent]
    # A repository may have a description in each folder, so the folder of a case inside it is searched first.
    if request.path.resolve().is_relative_to(Path.cwd()):
        search_folders.reverse()
    repeat = partial(repeating.until_decided, store=request.store, jobs=request.jobs, seconds=request.seconds, log=_log)
    project = (
        bisecting.project_on_commit(case.config, *search_folders)
        if bisecting_in
        else project_of(case.config, *search_folders)
    )
    with chdir(project):
        repetition = bisecting.repeat_on_commit(case, repeat, bisecting_in, _log) if bisecting_in else repeat(case)

    for group in grouped([sighting for sighting in repetition.others if not sighting.known]):
        say(one_line(f"another bug appeared: {group.bug}: {os.path.relpath(group.example.summary.store or '.')}"))
    for hit in repetition.hits[:1]:
        history = RunFolder(Path(hit.summary.store or "")).history()
        say(visible("\n".join(anomaly_lines(hit.anomaly, history, shutil.get_terminal_size().columns))))
        say(one_line(f"report: {os.path.relpath(Path(hit.summary.store or '', REPORT))}"))
    colour = {"back": "red", "gone": "green"}.get(repetition.answer, "yellow")
    say(one_line(_answer(repetition)), fg=colour, bold=True)
    return repetition


def _answer(repetition: Repetition) -> str:
    """Return the line that says whether the bug is fixed."""
    counts = repetition.counts()
    earlier_rate = repetition.case.found.rate
    if repetition.answer == "back":
        return f"INVALID: the bug is still there: {counts}."
    if repetition.answer == "not judged":
        why = repetition.why_unjudged(repetition.unjudged[0]) if repetition.unjudged else "the time was over"
        return f"ERROR: too few runs could be judged: {why}"
    if not earlier_rate.hits:
        return f"UNKNOWN: the bug appeared in {counts}, so that may be luck."
    if not repetition.rate.tries:
        return "UNKNOWN: no try has put the bug's promise to the test under each of its faults."

    luck = f"By luck, that happens with a probability of {100 * earlier_rate.luck(repetition.rate.tries):.2g} %"
    if repetition.answer == "gone" and any(not sighting.known for sighting in repetition.others):
        return f"INVALID: the bug appeared in {counts}, but the other anomalies may have the same cause."
    if repetition.answer == "gone":
        return f"FIXED: the bug appeared in {counts}. {luck}."
    return f"UNKNOWN: the bug appeared in {counts}. {luck}. Give more time with --for."


def _next_command(repetition: Repetition, path: Path) -> str:
    """Return what the user should do after a replay; "" if there is no advice."""
    from kingslayer.harness.bugs.cases import known_line

    case = repetition.case
    if repetition.answer == "back" and not case.found.shrunk:
        hit = repetition.hits[0]
        run = os.path.relpath(hit.summary.store or ".")
        return command_line(["kingslayer", "shrink", run, "--anomaly", str(hit.number)])
    if repetition.answer == "gone" and case.known:
        return f"remove line {known_line(case.path)} (`known = …`) of {path}, so that the bug cannot return unnoticed"
    if repetition.answer == "undecided" and not case.found.hits:
        return "check out the broken commit, and let `kingslayer shrink` measure the rate there"
    return ""
