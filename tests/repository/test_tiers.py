"""The parts of the gate, which together must run each of its tests once."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PARTS = ("not slow", "slow and not real", "slow and real")
INI = "[pytest]\nmarkers =\n  slow\n  real\n  soak\n"

pytestmark = pytest.mark.slow


def collect(folder, part):
    (folder / "pytest.ini").write_text(INI)
    command = [sys.executable, "-m", "pytest", "-p", "tests.tiers", "-p", "no:cacheprovider", "--collect-only", "-q"]
    (folder / "conftest.py").write_text(
        "def pytest_addoption(parser):\n    parser.addoption('--soak', default=False)\n"
    )
    return subprocess.run([*command, "-m", part, str(folder)], cwd=ROOT, capture_output=True, text=True, check=False)


def test_each_test_belongs_to_one_part(tmp_path):
    """That holds whether the file or the test has the mark `slow`."""
    slow_test = "@pytest.mark.slow\ndef test_slow(): pass\n"
    for name, marks in {"plain": "", "slow": "pytest.mark.slow", "real": "pytest.mark.real"}.items():
        source = f"import pytest\npytestmark = [{marks}]\ndef test_usual(): pass\n{slow_test}"
        (tmp_path / f"test_{name}.py").write_text(source)

    collected = [line for part in PARTS for line in collect(tmp_path, part).stdout.splitlines() if "::" in line]
    assert len(collected) == len(set(collected)) == 6


def test_a_single_test_cannot_have_the_mark_real(tmp_path):
    """No part would run it."""
    (tmp_path / "test_one.py").write_text("import pytest\n@pytest.mark.slow\n@pytest.mark.real\ndef test_it(): pass\n")
    result = collect(tmp_path, "slow and not real")
    assert result.returncode == pytest.ExitCode.USAGE_ERROR
    assert "test_one.py::test_it" in result.stderr
