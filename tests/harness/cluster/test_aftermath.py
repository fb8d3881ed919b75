"""Real servers that misbehave after the last heal."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.source import ROOT
from tests.support.real.judged import judged, scheduled

pytestmark = [pytest.mark.soak, pytest.mark.netns]

AFTER_A_RESTART = """
import os, threading, time
def trouble(kept=[]):
    while True:
        {}
if os.path.exists("started"):
    threading.Thread(target=trouble, daemon=True).start()
open("started", "w").close()
if __name__"""


@pytest.mark.parametrize(
    ("trouble", "verdict", "told"),
    [
        ("time.sleep(0.01); kept.append(b'x' * 200_000)", "valid", "memory of n1"),
        ("time.sleep(0.01); print('x' * 2000, flush=True)", "valid", "log of n1"),
        ("time.sleep(0.01); open('junk', 'a').write('x' * 50_000)", "valid", "disk of n1"),
        ("time.sleep(1); os._exit(9)", "invalid", "restart loop"),
    ],
)
def test_trouble_after_the_heal_is_told(tmp_path: Path, trouble: str, verdict: str, told: str) -> None:
    """Growth is a remark. A server that serves between its crashes is an anomaly."""
    shutil.copy(ROOT / "examples/kv_system.py", tmp_path)
    server = (ROOT / "examples/kv_server.py").read_text()
    (tmp_path / "kv_server.py").write_text(server.replace("\nif __name__", AFTER_A_RESTART.format(trouble)))
    step = {"kind": "kill", "start_s": 0.8, "stop_s": 1, "params": {"target": "one", "nodes": ["n1"]}}
    words = ("kv_system:Kv", "--nodes", "1", "--backend", "netns", "--rate", "100", *scheduled(tmp_path, step))
    _, said = judged(tmp_path, *words, limit_s=3, verdicts=[verdict], shows=lambda said: told in str(said["reasons"]))
    assert told in str([said["reasons"], said["anomalies"]])
