"""One active node with standbys over a store. Each scenario finds its mistake, and accuses no correct node."""

import json
import shutil
from pathlib import Path

import msgspec
import pytest

from benchmarks.generated.controls import CONTROLS, OVER_STORE
from kingslayer.history.verdict import Summary
from kingslayer.promises import cluster
from kingslayer.promises import store_situations as situations
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests.clusters.systems.described.test_described import kingslayer, write
from tests.support.real.judged import judged
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]
SOAK = pytest.mark.soak

SMALL = ("--backend=netns", "--nodes=2", "--rate=20", "--concurrency=4", "--seed=1")
TWO_WORKERS = "two nodes work at once"
SCHEDULER = """
stateless = true
{top}
[lease]
key = "lock"
ttl_s = 2
{record}
[services.db]
system = "redis"
[server]
start = "python3 ./scheduler.py {{db}} {mistake}"
work_lines = ["working"]
"""
WORK_PROMISES = {
    cluster.SINGLE_WORKER: ("never-steps-down", "leader-loses-store"),
    cluster.FENCING: ("no-fencing", "leader-writes-late"),
}
"""By promise: a mistake that breaks it, and the scenario."""


def scheduler(folder, mistake, top="failover_s = 2"):
    shutil.copy(OVER_STORE / "scheduler.py", folder)
    record = 'record = "python3 scheduler.py {db} record"' if "fencing" in top else ""
    return write(folder, SCHEDULER.format(mistake=mistake, top=top, record=record))


def reached(run):
    return next(check["counts"] for check in run.summary["checks"] if check["name"] == "scenario")


@pytest.mark.parametrize(
    ("mistake", "scenario", "kind"),
    [
        ("never-steps-down", "leader-loses-store", TWO_WORKERS),
        ("never-steps-down", "renewal-fails", TWO_WORKERS),
        ("error-is-grant", "statement-fails-once", TWO_WORKERS),
        ("blind-renewal", "leader-hands-over", TWO_WORKERS),
        pytest.param("blind-renewal", "leases-under-pauses", TWO_WORKERS, marks=SOAK),
        pytest.param("resigns-early", "leader-hands-over", TWO_WORKERS, marks=SOAK),
    ],
)
def test_a_scenario_finds_its_mistake(mistake, scenario, kind, tmp_path):
    file = scheduler(tmp_path, mistake)
    run = judged(tmp_path, file, *SMALL, f"--nemesis={scenario}", limit_s=1, verdicts=["invalid"])
    assert kind in {anomaly["kind"] for anomaly in run.summary["anomalies"]}
    of_mistake = (control.situation for control in CONTROLS if control.mistake == mistake)
    assert {situation.name for situation in of_mistake if situation.scenario == scenario} <= reached(run).keys()


@SOAK
@pytest.mark.parametrize("promise", WORK_PROMISES, ids=lambda promise: promise.name)
@pytest.mark.parametrize(("verdict", "state"), [("valid", PromiseState.HELD), ("invalid", PromiseState.BROKEN)])
def test_a_promise_tells_a_broken_scheduler_from_a_correct_one(promise, verdict, state, tmp_path):
    mistake, scenario = WORK_PROMISES[promise]
    file = scheduler(tmp_path, mistake if verdict == "invalid" else "none", "failover_s = 2\nfencing = true")
    run = judged(tmp_path, file, *SMALL, f"--nemesis={scenario}", limit_s=1, verdicts=[verdict])
    found = standings([PromiseRun("leadership", msgspec.convert(run.summary, Summary))], {})
    assert {standing.promise: standing.state for standing in found}[promise] is state


@SOAK
@pytest.mark.parametrize(("mistake", "verdict"), [("caches-before-write", "invalid"), ("none", "valid")])
def test_a_failed_write_must_not_stay_in_the_memory_of_the_leader(mistake, verdict, tmp_path):
    options = ("--nemesis=takeover-meets-errors", "--workload=register", f"--option=mistake={mistake}")
    judged(tmp_path, str(OVER_STORE / "cache.toml"), *SMALL, *options, limit_s=1, verdicts=[verdict])


def test_without_the_table_one_error_still_finds_the_lease_among_other_commands(tmp_path):
    file = Path(scheduler(tmp_path, "error-is-grant+chatter"))
    file.write_text(file.read_text().replace('[lease]\nkey = "lock"\nttl_s = 2\n', ""))
    run = judged(tmp_path, str(file), *SMALL, "--nemesis=statement-fails-once", limit_s=1, verdicts=["invalid"])
    assert {anomaly["kind"] for anomaly in run.summary["anomalies"]} == {TWO_WORKERS}


def test_without_a_record_a_late_line_shows_a_missing_fence(tmp_path):
    file = Path(scheduler(tmp_path, "no-fencing"))
    file.write_text("fencing = true" + file.read_text())
    run = judged(tmp_path, str(file), *SMALL, "--nemesis=leader-writes-late", limit_s=1, verdicts=["invalid"])
    assert {anomaly["kind"] for anomaly in run.summary["anomalies"]} == {"unfenced work"}


def test_a_leader_may_exit_when_it_loses_its_lease(tmp_path):
    """The takeover is measured under a recorded pause, and each leader that exits is started again."""
    run = judged(tmp_path, scheduler(tmp_path, "exits", top=""), *SMALL, "--nemesis=leader-hands-over", limit_s=1)
    assert {situations.leaders_woken.name, situations.stopped_leaders.name} <= reached(run).keys()
    assert '"kind":"pause"' in (tmp_path / "store/latest/takeover.jsonl").read_text()


def test_a_takeover_is_measured_again_once_a_standby_has_caught_up(tmp_path):
    run = judged(
        tmp_path,
        scheduler(tmp_path, "catches-up", top=""),
        *SMALL,
        "--nodes=3",
        "--nemesis=leader-stays-dead",
        limit_s=1,
    )
    assert gives(run.done.stderr, "took over", "paused")


def test_the_logs_are_kept_if_no_takeover_comes(tmp_path):
    file = scheduler(tmp_path, "never-catches-up", top="")
    done = kingslayer(tmp_path, "run", file, *SMALL, "--nodes=3", "--nemesis=leader-stays-dead")
    assert (done.returncode, "`ttl_s = 2`" in done.stderr) == (4, True), done.stderr
    assert any("not caught up" in log.read_text() for log in tmp_path.glob("store/*/2*/nodes/n*/server.log"))


PAUSED_LEADER = '[[fault]]\nkind = "pause"\nat = 1\nlasts = 4\nparams = { target = "leader" }\n'


def test_a_step_down_with_a_programming_error_is_a_crash(tmp_path):
    (tmp_path / "faults.toml").write_text(PAUSED_LEADER)
    file = scheduler(tmp_path, "steps-down-wrongly")
    run = judged(tmp_path, file, *SMALL, "--nemesis=faults.toml", limit_s=8, verdicts=["invalid"])
    assert gives(run.summary["anomalies"][0]["summary"], "AttributeError")


def test_no_excuse_hides_the_crash_that_a_case_is_about(tmp_path):
    scheduler(tmp_path, "exits")
    bug = '[bug]\npromises = ["cluster.no_crash"]\ncause = "ended with code 1: lost the lease"\n'
    run = '[run]\nsystem = "kingslayer.toml"\nnodes = 2\nbackend = "netns"\nworkload = "leadership"\ntime_limit = 8\n'
    (tmp_path / "exit.case.toml").write_text(bug + run + PAUSED_LEADER)
    done = kingslayer(tmp_path, "replay", "exit.case.toml")
    assert done.returncode == 1, done.stdout + done.stderr
    assert json.loads((tmp_path / "store/latest/verdict.json").read_text())["verdict"] == "invalid"


def test_an_open_partition_is_refused(tmp_path):
    partition = PAUSED_LEADER.replace("pause", "partition").replace('target = "leader"', 'shape = "isolate-leader"')
    (tmp_path / "faults.toml").write_text(partition)
    done = kingslayer(tmp_path, "run", scheduler(tmp_path, "none"), *SMALL, "--nodes=3", "--nemesis=faults.toml")
    assert done.returncode == 2
    assert gives(done.stderr, "faults.toml", "zones = false", "zones = true")


@SOAK
@pytest.mark.parametrize(
    "scenario", sorted({row.scenario for row in situations.ROWS} - {"store-splits", "store-fails-over"})
)
def test_a_correct_scheduler_meets_each_situation(scenario, tmp_path):
    file = scheduler(tmp_path, "none", "failover_s = 2\nfencing = true")
    run = judged(tmp_path, file, *SMALL, f"--nemesis={scenario}", limit_s=1)
    assert {row.name for row in situations.ROWS if row.scenario == scenario} <= reached(run).keys()


def test_try_says_what_a_takeover_lacks(tmp_path):
    file = Path(scheduler(tmp_path, "none"))
    file.write_text(file.read_text().replace("work_lines", "leader_lines"))
    done = kingslayer(tmp_path, "try", "--backend=netns", "--nodes=2")
    assert done.returncode == 0, done.stderr
    assert gives(" ".join(done.stdout.split()), "`work_lines`", "[services.db]"), done.stdout


def test_the_template_passes_its_trial(tmp_path):
    """`try` measures a takeover, and misses nothing in the description."""
    assert kingslayer(tmp_path, "new", "system", "mine", "--kind=orchestrator").returncode == 0
    done = kingslayer(tmp_path / "mine", "try", "--backend=netns", "--nodes=2")
    assert done.returncode == 0, done.stderr
    assert ("takeover" in done.stdout, "takeover:" in done.stdout) == (True, False), done.stdout
