"""The benchmarks that need no cluster still work, and another checker is timed honestly."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

import pytest

from benchmarks import check
from benchmarks._peer import Timed, cell, ratio, timed
from tests.support.real.waiting import until_now
from tests.tiny_benchmarks import assert_prints_figures, benchmarks_with


@pytest.mark.parametrize("name", benchmarks_with(None))
def test_a_benchmark_prints_figures(name: str, tmp_path: Path) -> None:
    """Each benchmark runs to its end at a tiny size."""
    assert_prints_figures(name, tmp_path)


def test_a_peer_gets_the_same_files(capsys: pytest.CaptureFixture[str]) -> None:
    """Each row has our verdict, the peer's exit code, and what the peer said of the file."""
    peer = shlex.join(["sh", "-c", 'grep -c :invoke "$0"; exit 7', "{}"])
    check.command_line(["1k", "--peer", peer, "--clients", "5", "--rounds", "1"])
    rows = [line.strip("| ").split(" | ") for line in capsys.readouterr().out.splitlines() if ".edn" in line]
    assert len(rows) == 4
    for name, ours, theirs, _, said in rows:
        assert ours.endswith("(exit 1)" if "stale" in name else "(exit 0)")
        assert (theirs.endswith("(exit 7)"), said) == (True, "1000")


def test_a_peer_ends_at_the_limit_with_its_children(tmp_path: Path) -> None:
    """Nothing of it goes on to disturb the next measurement."""
    found = timed(["sh", "-c", "sleep 999 & echo $!; wait"], tmp_path, 1.0)
    assert found.code is None
    status = Path(f"/proc/{found.said or sys.maxsize}/cmdline")
    until_now(lambda: not status.exists() or not status.read_bytes(), "the child has ended")


def test_a_call_that_was_stopped_gives_only_a_bound() -> None:
    """The limit is never shown as a measured time."""
    fast, slow, stopped = [Timed(2, 0, "")], [Timed(6, 1, "")], [Timed(60, None, "")]
    assert [cell(each, 60) for each in (fast, stopped)] == ["2.000 s (exit 0)", "over 60 s"]
    pairs = ((fast, slow), (fast, stopped), (stopped, slow), (stopped, stopped))
    assert [ratio(*pair) for pair in pairs] == ["3", "over 30", "under 0.1", ""]
