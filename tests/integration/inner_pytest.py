"""Sessions of pytest in a process of their own, as users run them: netns cuts a process off from the outside."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.repeats import STRETCHES, tell_of_repeat

TIMEOUT_S = 500
"""The first session on a machine fetches its servers."""
STACKS_S = 90
"""A test that takes longer shows its stacks."""
INCONCLUSIVE = re.compile(r"(failed on setup with \")?kingslayer\.[\w.]*Inconclusive:|.*DID NOT RAISE .*AnomalyFound")
"""A short run may also miss the bug that a test wants to see."""


def run_pytest(folder: Path, *options: str, cache: Path | None = None) -> subprocess.CompletedProcess[str]:
    """Run pytest in a folder, and return how it ended; fail with all that it said where it does not end."""
    argv = [sys.executable, "-m", "pytest", "-Werror"]
    argv += ["-o", f"cache_dir={cache}"] if cache else ["-p", "no:cacheprovider"]
    argv += ["-o", f"faulthandler_timeout={STACKS_S}", *options]
    with subprocess.Popen(argv, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            output, _ = process.communicate(timeout=TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.terminate()
            pytest.fail(f"pytest did not end within {TIMEOUT_S} s:\n{process.communicate()[0]}")
    return subprocess.CompletedProcess(argv, process.returncode, output)


def passed(folder: Path, scratch: Path, *options: str, limit_s: float = 0) -> list[str]:
    """Run pytest in a folder, and return the names of its tests, all of which must pass.

    If every test that failed was inconclusive, these tests get two more tries. An anomaly never gets one.

    Args:
        scratch: a folder for the runs and for pytest's own files.
        limit_s: of each run in the first try.
    """
    results, names = scratch / "results.xml", []
    own = (f"--cluster-store={scratch}/store", f"--junitxml={results}")
    for stretch in STRETCHES:
        again = ["--last-failed"] if stretch > 1 else []
        again += [f"--cluster-time-limit={limit_s * stretch:g}"] if limit_s else []
        done = run_pytest(folder, *options, *own, *again, cache=scratch / "pytest")
        assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED), done.stdout
        for case in ElementTree.parse(results).iter("testcase"):
            troubles = [each.get("message", "") for each in case if each.tag in ("failure", "error", "skipped")]
            assert all(map(INCONCLUSIVE.match, troubles)), done.stdout
            names += [] if troubles else [case.attrib["name"]]
        if done.returncode == pytest.ExitCode.OK:
            return names
        tell_of_repeat(done.stdout)
    raise AssertionError(f"every try was inconclusive:\n{done.stdout}")
