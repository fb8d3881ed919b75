"""Sessions of pytest in a process of their own, as users run them: netns cuts a process off from the outside."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

TIMEOUT_S = 200
STACKS_S = 90
"""A test that takes longer shows its stacks."""
INCONCLUSIVE = re.compile(r"(failed on setup with \")?kingslayer\.[\w.]*Inconclusive:")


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


def passed(folder: Path, scratch: Path, *options: str) -> list[str]:
    """Run pytest in a folder, and return the names of its tests, all of which must pass.

    If every test that failed was inconclusive, these tests get one more try. An anomaly never gets one.

    Args:
        scratch: a folder for the runs and for pytest's own files.
    """
    results, names = scratch / "results.xml", []
    own = (f"--cluster-store={scratch}/store", f"--junitxml={results}")
    for again in ((), ("--last-failed",)):
        done = run_pytest(folder, *options, *own, *again, cache=scratch / "pytest")
        assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED), done.stdout
        for case in ElementTree.parse(results).iter("testcase"):
            troubles = [each.get("message", "") for each in case if each.tag in ("failure", "error", "skipped")]
            assert all(map(INCONCLUSIVE.match, troubles)), done.stdout
            names += [] if troubles else [case.attrib["name"]]
        if done.returncode == pytest.ExitCode.OK:
            return names
        print(done.stdout)
    raise AssertionError("the second try was inconclusive, too")
