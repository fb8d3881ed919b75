"""The faults that depend on the CPU, on a real ARM kernel in an emulator.

The kernel is Debian's. The tests need the package qemu-system-arm.
"""

from __future__ import annotations

import json
import shutil
from collections import defaultdict
from pathlib import Path

import pytest

from tests.clusters.agent.arm_machine import QEMU, run_on_arm

pytestmark = pytest.mark.soak

HEALS = 50


@pytest.mark.timeout(3600)
@pytest.mark.skipif(not shutil.which(QEMU), reason=f"{QEMU} is not installed; Debian has it in qemu-system-arm")
def test_clock_skews_and_failpoints_work_on_arm(tmp_path: Path) -> None:
    """A Python server and etcd tell the wrong time and survive every heal. Failpoints hold and kill etcd."""
    console = run_on_arm(Path(__file__).with_name("arm_guest.py"), [str(HEALS)], tmp_path).read_text()
    print(console)
    told = defaultdict(list)
    for step, result in (json.loads(line) for line in console.splitlines() if line.startswith('["')):
        told[step].append(result)
    assert told["machine"] == ["aarch64"]
    assert len(told["python"]) == len(told["go"]) == HEALS
    assert told["afterwards"] == [[[], [0, True]]] * 2

    ((is_answered, sites, skew_beside_breakpoints),) = told["all functions"]
    assert is_answered
    assert told["functions"][0] > sites > 20
    for each in (*told["python"], *told["go"], skew_beside_breakpoints):
        assert (each["skewed"], each["healed"]) == ([each["hours"], each["hours"], False], 0)

    (delayed,), (killed,), (crashed,) = (told[step] for step in ("function delay", "function kill", "crash point"))
    assert delayed["site"].endswith("(*EtcdServer).Put")
    assert delayed == {"site": killed["site"], "is_answered": True, "state": "running"}
    assert (killed["is_answered"], killed["state"]) == (False, "dead")
    assert crashed == {"site": "fdatasync of data/member/wal/*.wal", "is_answered": False, "state": "dead"}
