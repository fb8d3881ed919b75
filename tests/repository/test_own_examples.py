"""The examples of examples/own, on real nodes, with the commands that a user types."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kingslayer.harness.bugs.cases import read_case
from tests.source import ROOT

NODES = {"ids": 1, "semaphore": 1, "endings": 1, "recurring": 3}
BUGS = [
    ("semaphore.permits", "one-too-many", "life_cycles"),
    ("semaphore.permits", "release-frees-nothing", "life_cycles"),
    ("semaphore.permits", "restart-loses-permits", "restarts"),
    ("ids.unique", "stores-block-late", "restarts"),
    ("endings.cancelled", "restart-revives-cancelled", "restarts-endings"),
    ("endings.buried", "restart-revives-buried", "restarts-endings"),
    ("recurring.once", "successor-starts-now", "restarts"),
]
"""The promise that each planted bug breaks, and a test of the short suite that finds it."""

pytestmark = [pytest.mark.soak, pytest.mark.timeout(900)]


def exit_code(folder, program, *arguments):
    return subprocess.run([Path(sys.executable).with_name(program), *arguments], cwd=folder, check=False).returncode


def copy_of(example, tmp_path):
    return shutil.copytree(ROOT / "examples/own", tmp_path / "own", ignore=shutil.ignore_patterns("store")) / example


@pytest.mark.parametrize(("promise", "bug", "test"), BUGS)
def test_a_planted_bug_is_found_and_shrunk(promise, bug, test, tmp_path):
    example = promise.partition(".")[0]
    folder = copy_of(example, tmp_path)
    options = [f"--cluster={NODES[example]}", "--cluster-seed=1", f"--cluster-option=bug={bug}", "-k", test]
    assert exit_code(folder, "pytest", *options) == 1

    assert exit_code(folder, "kingslayer", "shrink", "store/latest", "--for=1m", "--jobs=2") == 0
    (path,) = folder.glob("regressions/*.case.toml")
    assert read_case(path).bug.promises == (promise,)


@pytest.mark.parametrize("example", NODES)
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_correct_server_passes_the_short_suite(example, seed, tmp_path):
    assert exit_code(copy_of(example, tmp_path), "pytest", f"--cluster={NODES[example]}", f"--cluster-seed={seed}") == 0
