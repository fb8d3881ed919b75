"""examples/dqlite on Debian's dqlite-demo, which writes its log by Linux AIO."""

from __future__ import annotations

import json
import shutil

import pytest

from tests.source import ROOT
from tests.support.real.judged import judged, latest, scheduled, under

pytestmark = [
    pytest.mark.soak,
    pytest.mark.netns,
    pytest.mark.skipif(not shutil.which("dqlite-demo"), reason="it needs Debian's package go-dqlite"),
]
RUN = (str(ROOT / "examples/dqlite/kingslayer.toml"), "--nodes", "3", "--rate", "100", "--concurrency", "6")


@pytest.mark.parametrize("family", ["kill", "partition", "pause", "power", "membership", "function-point"])
def test_dqlite_is_valid(family, tmp_path):
    """Its errors come with the status 200, and it has no compare-and-set."""
    judged(tmp_path, *RUN, "--nemesis", family, limit_s=12, interval_s=4, ok=100, shows=under(family))


def test_a_crash_point_hits_an_append_to_the_log(tmp_path):
    """The leader is killed in a write to an open segment, and the cluster loses nothing."""
    params = {"target": "leader", "nodes": ["n1"], "action": "kill", "pattern": "write of .*/open-", "nth": 5}
    faults = scheduled(tmp_path, {"kind": "crash-point", "start_s": 2, "stop_s": 6, "params": params})
    judged(tmp_path, *RUN, *faults, limit_s=10, ok=100, shows=under("crash-point"))
    appends = json.loads((latest(tmp_path).path / "sites.json").read_text())["write of *:*/open-*"]
    assert (appends["hits"], appends["visits"] > 50) == (1, True)
