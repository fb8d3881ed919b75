"""The end of a session in the terminal."""

import logging
import os
import time
from pathlib import Path

import pytest

from kingslayer.harness.plugin.downloads import Downloads
from tests.harness.plugin.test_manners import BUG, MEMORY

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.slow


def test_a_green_session_ends_on_one_screen(pytester):
    """Each primitive has one line, and nobody is told to change a built-in system."""
    lines = pytester.runpytest(*MEMORY, "--cluster-nemesis=pause").outlines
    ending = lines[next(number for number, line in enumerate(lines) if "[100%]" in line) + 1 :]
    assert len(ending) <= 24
    for primitive in ("Register", "Lock", "Election", "Tasks"):
        assert sum(line.startswith(primitive) and "held" in line for line in ending) == 1
    assert not [line for line in ending if "redelivery_s" in line or "available" in line]
    assert any(line.endswith("results.html") for line in ending)


@pytest.mark.parametrize(("words", "proofs"), [([], 1), (["-v"], 3)])
def test_a_red_session_proves_a_bug_once(pytester, words, proofs):
    """JUnit's file keeps each proof."""
    matrix = ["--cluster-matrix", "--cluster-nemesis=pause,kill,partition", "-k", "register and not txn"]
    result = pytester.runpytest(*MEMORY, BUG, *matrix, "--junitxml=junit.xml", "-rN", *words)
    assert result.parseoutcomes()["failed"] == 3
    assert sum("AnomalyFound:" in line for line in result.outlines) == proofs
    assert Path("junit.xml").read_text().count("errors.AnomalyFound:") == 3
    assert sum(line.startswith("next: kingslayer") for line in result.outlines) == 1


def test_a_slow_step_is_named_ever_less_often(capfd, monkeypatch):
    """Five minutes give three lines, each with another age."""
    handler = Downloads()
    with monkeypatch.context() as patch:
        for age_s in range(10, 300, 10):
            patch.setattr(time, "monotonic", lambda age_s=age_s: 1.0 + age_s)
            handler.emit(logging.makeLogRecord({"msg": "building", "since_s": 1.0}))
    os.close(handler._stderr)
    assert capfd.readouterr().err.splitlines() == [f"cluster: building ({minutes} min)" for minutes in (1, 2, 4)]
