"""A server that crashes starts again, and the faults go on."""

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from benchmarks.generated.behind_a_crash import SOURCE
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.history.op import WAIT
from tests.clusters.systems.described.test_described import kingslayer
from tests.support.real.judged import judged, scheduled
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]

RUN = ("kingslayer.toml", "--nodes=1", "--backend=netns", "--rate=30", "--concurrency=4", "--seed=1")
STARTS_S = (1, 4.5, 8, 11.5)
PAUSE = '[[fault]]\nkind = "pause"\nat = {}\nlasts = 1.2\nparams = {{ target = "one", nodes = ["n1"] }}\n'


@pytest.fixture
def folder(tmp_path):
    shutil.copy(SOURCE / "crashing_store.py", tmp_path)
    shutil.copy(SOURCE / "crashing_store.toml", tmp_path / "kingslayer.toml")
    (tmp_path / "faults.toml").write_text("".join(PAUSE.format(at_s) for at_s in STARTS_S))
    return tmp_path


def invalid(folder, *options):
    return judged(folder, *RUN, "--nemesis=faults.toml", *options, limit_s=16, verdicts=["invalid"]).summary


def test_a_quiet_bug_is_found_behind_a_crash_whose_replay_ends_at_it(folder):
    summary = invalid(folder, "--option=loud=after-pause", "--option=quiet=drops-writes")
    kinds = [anomaly["kind"] for anomaly in summary["anomalies"]]
    assert {"failed assertion", "stale read"} <= {*kinds}
    assert [fault["verified"] for fault in summary["faults"]] == [True] * 4

    number = kinds.index("failed assertion") + 1
    done = kingslayer(folder, "replay", summary["store"], f"--anomaly={number}")
    assert done.returncode == 1, done.stdout + done.stderr
    assert len(json.loads((folder / "store/latest/verdict.json").read_text())["faults"]) == 1


def test_a_case_does_not_wait_for_the_server_that_its_own_crash_has_ended(folder, monkeypatch):
    """A known crash proves nothing new, so no early check would end that wait."""
    scenario = '[scenario]\nmistake = "-"\nreaches = "-"\nnodes_min = 1\nin_seconds = true\n'
    (folder / "faults.toml").write_text(scenario + PAUSE.format(0))
    monkeypatch.chdir(folder)
    values = {"nodes": 1, "backend": "netns", "rate": 30.0, "concurrency": 4, "seed": 1, "time_limit": 16.0}
    config = configure("kingslayer.toml", values | {"nemesis": ("faults.toml",), "options": {"loud": "after-pause"}})
    with ExecutorConfig(1).pool(folder / "store", print) as pool:
        (outcome,) = pool.in_order([replace(config, own_crash="server: store.c:#: tick: Assertion `ok' failed.")])

    assert outcome.summary.verdict == "invalid"
    events = map(json.loads, Path(outcome.summary.store, "history.jsonl").read_text().splitlines())
    (gave_up,) = (event["value"] for event in events if event["f"] == WAIT)
    assert gives(gave_up["what"], "no fault left")


def test_a_run_counts_the_faults_that_a_crash_loop_has_stopped(folder):
    """The faults wait for a recovery. At a fixed time, a pause can hit the server between a start and its crash."""
    params = {"target": "one", "nodes": ["n1"]}
    pauses = [{"kind": "pause", "start_s": at_s, "stop_s": at_s + 1.2, "params": params} for at_s in STARTS_S]
    schedule = scheduled(folder, *pauses, waits=True)
    summary = judged(folder, *RUN, *schedule, "--option=loud=for-good", limit_s=16, verdicts=["invalid"]).summary
    assert summary["stopped_faults"] == 3
