"""Measure which deliberate bugs of the coordinator the shipped suite finds, with no option but the bug.

    python -m benchmarks.attacks.suite [BACKEND [SEED …]]

A session ends at its first invalid run. The seed of a test does not depend on the order of the tests, so the tests that
have found a bug before come first. Results are stored at once in build/, and are not measured again. The short suite
was tuned on these bugs.
"""

from __future__ import annotations

import json
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path

import pytest

from kingslayer.coordinator.bugs import BUGS

MEASURED = Path(__file__).parents[2] / "build" / "suite-on-deliberate-bugs.jsonl"
JOBS = 2
OUT_OF_REACH = ("vote-forgotten", "commit-on-fewer", "members-not-rolled-back")
"""No whole run has found these, even with a schedule of its own. They count as missed, and are not tried."""


class UntilInvalid:
    """A plugin that runs the `first` tests first, and ends the session at an anomaly."""

    def __init__(self, first):
        self.first, self.found = first, ""

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        items.sort(key=lambda item: item.name not in self.first)

    def pytest_runtest_teardown(self, item):
        if ("kingslayer.verdict", "invalid") in item.user_properties:
            self.found = item.session.shouldstop = item.name


def measured():
    """Return the stored results. `test` is the one that found the bug; empty if none did."""
    return [json.loads(line) for line in MEASURED.read_text().splitlines()] if MEASURED.exists() else []


def first_find(backend, seed, bug="none", first=()):
    """Run the suite on the coordinator, and return the first test that finds an anomaly; empty if none does."""
    plugin = UntilInvalid(first)
    with tempfile.TemporaryDirectory() as store:
        given = {"system": "coordinator", "backend": backend, "seed": seed, "option": f"bug={bug}", "store": store}
        words = ["--pyargs", "kingslayer.workloads.suite", "--cluster=5", "-pno:terminal", "-pno:cacheprovider"]
        words += ["-c/dev/null", "--noconftest", *(f"--cluster-{name}={value}" for name, value in given.items())]
        code = pytest.main(words, [plugin])
    assert plugin.found or code in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED), (bug, code)
    return plugin.found


def measure(backend, seed, bug):
    """Run the suite, and return the result."""
    first = {each["test"] for each in measured() if each["bug"] == bug}
    test = "" if bug in OUT_OF_REACH else first_find(backend, seed, bug, first)
    return {"backend": backend, "seed": seed, "bug": bug, "test": test}


def table():
    """Return the test that has found each bug, for each backend and seed."""
    cells = {(each["backend"], each["seed"], each["bug"]): each["test"].partition("[")[2][:-1] for each in measured()}
    passes = [*dict.fromkeys(key[:2] for key in cells)]
    rows = [["bug", *(f"{backend}, seed {seed}" for backend, seed in passes)], ["---"] * (len(passes) + 1)]
    rows += ([f"`{bug}`", *(cells.get((*each, bug), "not measured") or "—" for each in passes)] for bug in BUGS)
    found = (sum(bool(cells.get((*each, bug))) for bug in BUGS) for each in passes)
    rows += [[f"**found, of {len(BUGS)}**", *(f"**{count}**" for count in found)]]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def main(backend="simulated", *seeds):
    """Measure what is missing, and print which bugs each seed finds."""
    MEASURED.parent.mkdir(exist_ok=True)
    for seed in map(int, seeds or (15,)):
        done = {each["bug"] for each in measured() if (each["backend"], each["seed"]) == (backend, seed)}
        with ProcessPoolExecutor(JOBS, max_tasks_per_child=1) as pool:
            for result in as_completed([pool.submit(measure, backend, seed, bug) for bug in BUGS if bug not in done]):
                with MEASURED.open("a") as file:
                    print(json.dumps(result.result()), file=file)
    print(table())


if __name__ == "__main__":
    main(*sys.argv[1:])
