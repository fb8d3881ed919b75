"""Real etcd from the command to the verdict, on whichever backend works here."""

import os

import pytest

from tests.support.real.backends import unavailable
from tests.support.real.judged import judged

pytestmark = pytest.mark.real


@pytest.mark.parametrize("family", [pytest.param("partition", marks=pytest.mark.smoke), "pause", "clock"])
def test_etcd_is_valid_under_a_verified_fault(tmp_path, family):
    """The fault happens, and the verdict rests on checks that passed."""
    backend = next((name for name in ("netns", "docker") if unavailable(name) is None), None)
    if backend is None:
        (pytest.fail if os.environ.get("CI") else pytest.skip)("real etcd needs Docker or network namespaces")
    words = "etcd", f"--backend={backend}", "--nodes=3", f"--nemesis={family}", "--rate=100", "--seed=1"
    summary = judged(tmp_path, *words, limit_s=4, interval_s=1.5).summary
    assert {(fault["kind"], fault["verified"]) for fault in summary["faults"]} == {(family, True)}
    assert {"faults", "liveness"} <= {check["name"] for check in summary["checks"] if check["result"] == "passed"}
