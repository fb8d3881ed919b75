"""The command tests three real nodes under a fault, on each backend. test_ssh.py does so over SSH."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.real.judged import judged, latest, scheduled, verified

pytestmark = pytest.mark.real

RUN = ("--nodes", "3", "--rate", "100", "--seed", "1")
CUT = {"kind": "partition", "start_s": 1.5, "stop_s": 2, "params": {"shape": "one", "order": ["n1", "n2", "n3"]}}


def assert_valid(folder: Path, system: str, *where: str) -> None:
    """Do a run that must be valid, with a fault that was verified, and look at what it stored."""
    judged(folder, system, *RUN, *where, *scheduled(folder, CUT), limit_s=3, shows=verified(1))
    names = {path.name for path in latest(folder).path.iterdir()}
    assert names == {"run.json", "history.jsonl", "schedule.json", "verdict.json", "report.html", "nodes"}
    assert set(latest(folder).logs(1000)) == {"n1", "n2", "n3"}


def test_a_run_on_this_machine_is_valid(tmp_path: Path, backend_name: str) -> None:
    """The coordinator is valid in containers and in network namespaces."""
    assert_valid(tmp_path, "coordinator", "--backend", backend_name)
