"""A hunt from the user's choices to its results and its regression tests."""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import asdict

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.harness.batch.hunt.chooser import Chooser, Hunt
from kingslayer.harness.batch.hunt.findings import Findings, Group
from kingslayer.harness.batch.hunt.search import search
from kingslayer.harness.batch.night import formats
from kingslayer.harness.batch.night.journal import Journal, open_journal
from kingslayer.harness.batch.night.known import read_known
from kingslayer.harness.batch.night.results import Results, is_judged
from kingslayer.harness.batch.night.run import results_of
from kingslayer.harness.batch.place import Place
from kingslayer.harness.batch.shrink.run import shrink
from kingslayer.harness.run.store import RunFolder
from kingslayer.options.settings_files import read_json
from kingslayer.platforms import cpu_count

SHRINK_SHARE: Final = 0.15
SHRINK_SHARE_MAX: Final = 0.5
SHRINK_S_MAX: Final = 600.0
"""Each group of findings gets that share of the time for shrinking, all of them together at most half."""
TRIED: Final = "tried.json"


class Tried(msgspec.Struct, frozen=True, kw_only=True):
    """A group of new findings after its confirmation.

    Attributes:
        kinds: of its anomalies. The test is for the first one.
        store: the folder of the run that was repeated.
        rates: sentences that say how often the anomaly came again, or why that is unknown.
        test: the file of the regression test; "" if there is none.
    """

    kinds: tuple[str, ...]
    store: str
    rates: tuple[str, ...]
    test: str = ""


class HuntResults(Results, frozen=True, kw_only=True):
    """The content of results.json: that of a night, and the groups that were `tried`."""

    tried: list[Tried]


class _File(msgspec.Struct):
    tried: list[Tried]


def run_hunt(
    hunt: Hunt, seconds: float, store: Path, tell: Callable[[str], None], *, place: Place, to: Path, known_file: Path
) -> HuntResults:
    """Do a hunt, or resume it. Its results are written into the store, whatever ends it.

    Args:
        hunt: what it tests.
        seconds: how long it should take, with the time before an interruption.
        store: the folder that keeps the runs that were not valid.
        tell: receives the progress.
        place: does the runs. Without `jobs`, there is one for each processor.
        to: the folder for the regression tests.
        known_file: has the findings that need no test.

    Raises:
        UsageError: a name, an option or a file is wrong.
        ClusterError: no run works, the scheduler has gone away, or the store cannot be written.
    """
    findings, chooser = Findings(read_known(known_file, tell)), Chooser(hunt, place)
    _require_writable(to)
    place = place._replace(jobs=place.jobs or cpu_count())
    for title, names in (
        ("workloads", chooser.workloads),
        ("scenarios", chooser.scenarios),
        ("faults", chooser.families),
    ):
        if names:
            tell(f"{title}: {', '.join(names)}")
    for why in dict.fromkeys(chooser.left_out.values()):
        tell(f"  no {', '.join(name for name, each in chooser.left_out.items() if each == why)}: {why}")

    def shrink_s() -> float:
        return min(SHRINK_S_MAX, seconds * min(SHRINK_SHARE, SHRINK_SHARE_MAX / max(1, len(findings.groups()))))

    def is_over() -> bool:
        return bool(tried) or journal.now_s() >= seconds - shrink_s() * len(findings.groups())

    with open_journal(store, hunt, hunt.values.get("seed", secrets.randbelow(10**6))) as journal:
        tell(journal.greeting())
        tried = read_json(journal.folder / TRIED, _File).tried if (journal.folder / TRIED).exists() else []
        is_finished = False
        for outcome in journal.outcomes:
            findings.add(outcome)
        try:
            with place.pool(store, tell) as pool:
                for outcome in search(chooser, pool, journal, is_over, tell):
                    findings.add(outcome)
                    tell(f"{len(journal.outcomes)}  {outcome.line()}")
                is_stopped = pool.is_stopped
            for group in () if is_stopped else findings.groups():
                if not any(each.kinds[0] == group.kind for each in tried):
                    if is_stopped := (one := _try(group, shrink_s(), to, place, tell)) is None:
                        break
                    tried.append(one)
                    RunFolder(journal.folder).write_json(TRIED, _File(tried))
            is_finished = not is_stopped
        finally:
            results = _results(journal, findings, known_file, tried, is_finished)
            formats.write(journal.folder, results, journal.outcomes)
        if is_finished:
            journal.finish()
    return results


def _require_writable(folder: Path) -> None:
    """Fail now, and not after an hour. A hunt that finds nothing leaves no empty folder."""
    nearest = next(each for each in (folder.absolute(), *folder.absolute().parents) if each.exists())
    if not (nearest.is_dir() and os.access(nearest, os.W_OK)):
        raise UsageError(f"no tests can be written into {folder}", "choose another folder with --to")


def _try(group: Group, seconds: float, to: Path, place: Place, tell: Callable[[str], None]) -> Tried | None:
    """Repeat and shrink the run of a group, and write its test. Return None if a signal came."""
    kinds = (group.kind, *group.others)
    try:
        found = shrink(Path(group.store), to, tell, kind=group.kind, minutes=seconds / 60, **place._asdict())
    except HarnessError as error:  # the finding stands, and the other groups need their tests
        return Tried(kinds=kinds, store=group.store, rates=(f"It could not be repeated: {error.message}",))
    if found.is_stopped:
        tell(f"the test for the smallest run so far: {found.test}")
        return None
    return Tried(kinds=kinds, store=group.store, rates=tuple(found.rates), test=str(found.test or ""))


def _results(
    journal: Journal, findings: Findings, known_file: Path, tried: list[Tried], is_finished: bool
) -> HuntResults:
    """A row of a hunt has few runs, and odd settings cause errors. So only all runs together must be evidence."""
    outcomes = journal.outcomes
    has_evidence = 2 * sum(map(is_judged, outcomes)) >= len(outcomes)
    due = () if has_evidence else {each.combination for each in outcomes}
    return HuntResults(**asdict(results_of(journal, due, findings.known(), known_file, is_finished)), tried=tried)
