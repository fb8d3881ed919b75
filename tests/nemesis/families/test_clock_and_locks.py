"""Locks while the servers' clocks jump: one service must fail this test, and another must pass it."""

from __future__ import annotations

import platform
from pathlib import Path

import pytest

from tests.support.real.judged import judged, scheduled, verified

JUMP = {"target": "all", "nodes": ["n1", "n2", "n3"], "shape": "offset", "offset_ms": 5000}
STEPS = [{"kind": "clock", "start_s": start_s, "stop_s": start_s + 2.5, "params": JUMP} for start_s in (2.0, 7.0)]

pytestmark = [
    pytest.mark.soak,
    pytest.mark.netns,
    pytest.mark.skipif(platform.machine() != "x86_64", reason="on ARM, tests/clusters/agent/test_arm.py does this"),
]


@pytest.mark.parametrize(
    ("system", "verdict"),
    [("redis", "invalid"), ("redlock", "invalid"), ("etcd", "valid")],
)
def test_a_lock_by_the_time_of_day_has_two_holders(system: str, verdict: str, tmp_path: Path) -> None:
    """Two jumps of 5 s end every lock of Redis while a client holds it. Leases of etcd do not follow that clock."""
    words = (system, "--nodes", "3", "--backend", "netns", "--workload", "lock", "--seed", "1")
    _, summary = judged(
        tmp_path, *words, *scheduled(tmp_path, *STEPS), limit_s=11, verdicts=[verdict], shows=verified(2)
    )
    assert ("double grant" in {found["kind"] for found in summary["anomalies"]}) == (verdict == "invalid")
