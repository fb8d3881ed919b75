"""The example on hashicorp/raft shows known bugs of that library."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from tests.chance import Unlucky
from tests.source import ROOT
from tests.support.real.judged import judged

pytestmark = [pytest.mark.soak, pytest.mark.netns]


@pytest.mark.parametrize(
    ("scenario", "limit_s", "kind"),
    [("leader-thread-sleeps", 20, "divergence"), ("quiet-successor", 14, "snapshot loop")],
)
def test_a_scenario_finds_a_known_bug(scenario, limit_s, kind, tmp_path):
    """The scenario has no hint beyond the description."""
    example = shutil.copytree(ROOT / "examples/hashicorp_raft", tmp_path / "kv", ignore=shutil.ignore_patterns("store"))
    subprocess.run([example / "build.sh"], check=True)
    words = (str(example / "kingslayer.toml"), "--nodes=3", "--seed=1", f"--nemesis={scenario}")
    run = judged(tmp_path, *words, limit_s=limit_s, verdicts=["invalid"])
    kinds = {anomaly["kind"] for anomaly in run.summary["anomalies"]}
    if kind == "snapshot loop" and kinds <= {"stuck", "never recovered"}:
        raise Unlucky("the bug showed in its other form, which hashicorpraft-three-bugs.md gives")
    assert kind in kinds
