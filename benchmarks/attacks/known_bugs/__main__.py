"""Search for the published bugs of bugs.toml, and print which are found.

A server gets a hunt, and a library its test in examples/libraries. An anomaly counts only if it matches the signature
of the upstream bug. The run that found a server's bug is replayed three times on the fixed version, which is *clean* if
nothing matches. A hunt does not stop when it has found a bug. The search was tuned on these bugs.
"""

import os
import sys
from pathlib import Path
from typing import NamedTuple

import click

from benchmarks.attacks.known_bugs import examples
from benchmarks.attacks.known_bugs.rows import read_rows
from benchmarks.attacks.known_bugs.searches import Searches, first_fit, minutes_of
from kingslayer.api.errors import HarnessError
from kingslayer.harness.session.outcome import is_judged
from kingslayer.harness.session.pool.place import ExecutorConfig
from tests.source import ROOT

FOUND, ACCUSED, NOT_RUN = "found", "ACCUSED", "not run"


class Result(NamedTuple):
    """What the search on one version showed, in a word or two; then its details, and the folder of its evidence."""

    word: str
    details: str = ""
    store: str = ""

    def __str__(self):
        return " ".join(filter(None, (self.word, self.details)))


def not_run(error):
    """Return the result for a version that cannot be tested."""
    return Result(f"{NOT_RUN}:", error.message.splitlines()[0].rstrip(":"))


def of_runs(row, outcomes, words, replays=()):
    """Return one of two words, for runs that show the bug and for runs that do not. Errors are no evidence."""
    if runs := first_fit(row, [*outcomes, *replays]):
        return Result(words[0], f"after {minutes_of(runs):.1f} min", runs[-1].summary.store)
    judged, repeated = (sum(map(is_judged, each)) for each in (outcomes, replays))
    amounts = [f"{minutes_of(outcomes):.1f} min"] * bool(judged) + [f"{repeated} replays"] * bool(repeated)
    return Result(words[1], f"in {', '.join(amounts)}") if amounts else Result(NOT_RUN)


def of_system(row, searches, minutes):
    """Return the results of the search on the bad version, and of the replays of its find on the fixed one."""
    try:
        outcomes = searches.search(row, row.bad, minutes)
    except HarnessError as error:
        return not_run(error), Result(NOT_RUN)
    bad, found = of_runs(row, outcomes, (FOUND, "not found")), first_fit(row, outcomes)
    try:
        return bad, of_runs(row, (), (ACCUSED, "clean"), searches.replay(row, found[-1]) if found else ())
    except HarnessError as error:
        return bad, not_run(error)


def of_library(row, version, words, store, minutes):
    """Return the result of one version of a library."""
    try:
        tests = examples.tests_of(row, version, store, may_run=minutes > 0)
    except HarnessError as error:
        return not_run(error)
    return Result(words[not tests.show(row)], f"in {tests.minutes:.1f} min") if tests else Result(NOT_RUN)


def measure(row, searches, minutes):
    """Return the results of a row's bad and fixed version."""
    if row.system:
        return of_system(row, searches, minutes)
    if row.library:
        bad = of_library(row, row.bad, (FOUND, "not found"), searches.store, minutes)
        if bad.word != FOUND:
            return bad, Result(NOT_RUN)
        return bad, of_library(row, row.fixed, (ACCUSED, "clean"), searches.store, minutes)
    return Result(f"{NOT_RUN}:", "kingslayer has no such system"), Result(NOT_RUN)


def report(results):
    """Return the table, and below it the run that shows each bug, or what is missing."""
    lines = ["| bug | bad → fixed | bad version | fixed version |", "|---|---|---|---|"]
    lines += [f"| {row.name} | {row.bad} → {row.fixed} | {bad} | {fixed} |" for row, bad, fixed in results]
    lines.append("")
    for row, bad, fixed in results:
        notes = [bad.store if bad.word == FOUND else row.missing and f"missing: {row.missing}", fixed.store]
        lines += [f"{row.name}: {note}" for note in notes if note]
    found, accused = (sum(each[at].word == word for each in results) for at, word in ((1, FOUND), (2, ACCUSED)))
    return "\n".join([*lines, f"\n{found} of {len(results)} found; fixed versions accused: {accused}"])


@click.command()
@click.argument("names", nargs=-1)
@click.option("--minutes", default=5.0, show_default=True, help="CPU time for each bad version; 0 only reports.")
@click.option("--jobs", default=2 * len(os.sched_getaffinity(0)), type=click.IntRange(1), help="Runs at a time.")
@click.option("--scheduler", default="", metavar="ADDRESS", help="The workers of this dask scheduler do the runs.")
@click.option("--seed", default=0, help="Of the first run. Another one begins new searches.")
@click.option("--store", default=Path("store/known-bugs"), show_default=True, type=click.Path(path_type=Path))
def main(names, minutes, jobs, scheduler, seed, store):
    """Give each bad version the same time with the search of `kingslayer hunt`, and say which bugs it finds.

    It resumes. NAMES are rows, such as etcd-14370, or projects, such as etcd.
    The exit code is 1 if a fixed version is accused.
    """
    every = read_rows()
    chosen = {name: [row for row in every if f"{row.name}-".startswith(f"{name}-")] for name in names}
    if unknown := [name for name, rows in chosen.items() if not rows]:
        raise click.UsageError(f"there is no row {unknown[0]!r}: choose from {', '.join(row.name for row in every)}")
    rows = [row for row in every if not names or any(row in each for each in chosen.values())]
    folders = [str(ROOT / folder) for row in rows for folder in row.path]
    sys.path += folders
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), *folders]))
    store.mkdir(parents=True, exist_ok=True)
    searches = Searches(
        store, ExecutorConfig(jobs, scheduler), "netns", seed
    )  # the time of servers in containers is not counted
    results = [(row, *measure(row, searches, minutes)) for row in rows]
    print(report(results))
    sys.exit(any(fixed.word == ACCUSED for _, _, fixed in results))


if __name__ == "__main__":
    main()
