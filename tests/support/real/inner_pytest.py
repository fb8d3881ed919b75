"""Sessions of pytest in a process of their own, as users run them: netns cuts a process off from the outside."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests import inner
from tests.chance import PROPERTY, Unlucky
from tests.source import ROOT

TIMEOUT_S = 500
"""In `make soak`, the first session on a machine fetches its servers."""
STACKS_S = 90
"""A test that takes longer shows its stacks."""


def run_pytest(folder: Path, *options: str) -> subprocess.CompletedProcess[str]:
    """Run pytest in a folder, and return how it ended; fail with all that it said where it does not end."""
    argv = [sys.executable, "-m", "pytest", "-Werror", "-p", "no:cacheprovider", "-p", "tests.chance"]
    argv += ["-o", f"faulthandler_timeout={STACKS_S}", *options]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    return inner.run(argv, cwd=folder, env=environment, timeout=TIMEOUT_S, **pipes)


def passed(folder: Path, scratch: Path, *options: str, limit_s: float = 0) -> list[str]:
    """Run pytest once in a folder, and return the names of its tests, all of which must pass.

    Args:
        scratch: a folder for the runs and for pytest's own files.
        limit_s: the time limit of each run.

    Raises:
        Unlucky: every test that failed had bad luck.
    """
    results = scratch / "results.xml"
    own = [f"--cluster-store={scratch}/store", f"--junitxml={results}"]
    done = run_pytest(folder, *options, *own, *([f"--cluster-time-limit={limit_s:g}"] if limit_s else []))
    assert done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED), done.stdout
    cases = [*ElementTree.parse(results).iter("testcase")]
    troubled = [case for case in cases if any(each.tag in ("failure", "error", "skipped") for each in case)]
    luck = [case.find(f"properties/property[@name='{PROPERTY}']") for case in troubled]
    assert None not in luck, done.stdout
    if luck:
        raise Unlucky(done.stdout, luck[0].attrib["value"])
    assert done.returncode == pytest.ExitCode.OK, done.stdout
    return [case.attrib["name"] for case in cases]
