"""Faults at statements find the mistakes of a background job and name them, and electors get a verdict."""

import shutil
import sys

import pytest

from tests import inner
from tests.clusters.systems.described.test_shared_services import PROGRAMS, WITH_POSTGRES
from tests.source import ROOT
from tests.support.real.judged import COMMAND, judged, latest, scheduled
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]

QUEUE = """
[services.db]
system = "redis"
[client]
port = 7000
[client.tasks]
redelivery_s = 1
submit = { request = "POST /submit", json = { name = "{task.id}" } }
claim = { request = "POST /claim", json = { ttl = "{ttl_s}" }, result = { task = "/name", token = "/token" }, no = 409 }
complete = { request = "POST /complete", json = { name = "{claim.task}", token = "{claim.token}" }, no = 409 }
"""
ELECTOR = f"""
stateless = true
failover_s = 4
exclusive_s = 6
[services.db]
system = "postgres"
migrate = "{PROGRAMS}/psql -h {{db}} -U postgres -c 'CREATE TABLE seat AS SELECT NULL::text AS who, now() AS expiry'"
[status]
request = "POST :7000/role"
role = "/role"
"""
RUN = ("kingslayer.toml", "--backend=netns", "--seed=1", "--rate=100")


def write_project(folder, description, behaviour):
    shutil.copy(ROOT / "tests/support/real/over_database.py", folder)
    start = f"{sys.executable} over_database.py {{ip}} {{db}} {behaviour}"
    server = f'[server]\nstart = "{start}"\nready = 7000\nstops_by_design = [3]\n'
    (folder / "kingslayer.toml").write_text(description + server)


def hit_queue(folder, behaviour, action, verdict, bound=""):
    """Return the summary of a run of one replica under one fault."""
    write_project(folder, bound + QUEUE, behaviour)
    params = {"target": "all", "nodes": ["n1"], "action": action, "hold_ms": 500}
    faults = scheduled(folder, {"kind": "statement", "start_s": 1, "stop_s": 5, "params": params}, waits=True)
    judged(folder, *RUN, "--nodes=1", *faults, limit_s=7, verdicts=[verdict])
    return latest(folder).summary()


@pytest.mark.soak
def test_an_ignored_error_is_found_and_its_script_is_named(tmp_path):
    """The deletion that follows the copy must not fail with it."""
    (lost,) = hit_queue(tmp_path, "ignores-copy", "refuse", "invalid").anomalies
    assert gives(lost.summary, "sadd", "background")


def test_a_replica_may_exit_after_an_error_of_its_start(tmp_path):
    hit_queue(tmp_path, "queue", "start", "valid")
    (fault,) = latest(tmp_path).history().faults
    assert {"connection 1", "PING"} <= fault.params["hits"].keys()


def test_a_replica_may_not_stay_up_without_its_background_job(tmp_path):
    anomaly, *_ = hit_queue(tmp_path, "half-started", "start", "invalid").anomalies
    assert gives(anomaly.summary, "starts:")


@pytest.mark.parametrize(
    ("behaviour", "bound", "verdict"),
    [
        ("no-timeout", "", "valid"),
        ("queue", "silent_session_s = 2", "valid"),
        ("no-timeout", "silent_session_s = 2", "invalid"),
    ],
)
def test_silence_accuses_only_a_service_with_a_bound(tmp_path, behaviour, bound, verdict):
    hit_queue(tmp_path, behaviour, "silence", verdict, bound)


@WITH_POSTGRES
@pytest.mark.parametrize(
    ("behaviour", "scenario", "verdict"),
    [
        ("elector", "database-restarts", "valid"),
        pytest.param("short-lived", "leader-stays-dead", "invalid", marks=pytest.mark.soak),
    ],
)
def test_an_elector_gets_a_verdict(tmp_path, behaviour, scenario, verdict):
    """The restarts leave no reign as long as `exclusive_s`. Measuring a failover sets off the exits."""
    write_project(tmp_path, ELECTOR, behaviour)
    judged(tmp_path, *RUN, "--nodes=3", f"--nemesis={scenario}", limit_s=5, verdicts=[verdict])


@pytest.mark.soak
@pytest.mark.timeout(1800)  # a whole suite, one run after the other
@WITH_POSTGRES
@pytest.mark.parametrize("cluster_seed", range(1, 6))
def test_a_correct_elector_passes_its_suite(tmp_path, cluster_seed):
    write_project(tmp_path, ELECTOR, "elector")
    argv = [COMMAND.with_name("pytest"), "--cluster=3", f"--cluster-seed={cluster_seed}", "--cluster-jobs=1"]
    done = inner.run(argv, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout


BLOCKING_RELEASE = """
def release(key, owner):
    try:
        return database.eval(IF_OWNER, 1, key, owner, "DEL")
    except redis.RedisError:
        database.pexpire(key, 20_000)
        raise
"""


@pytest.mark.soak
def test_a_key_that_an_error_handler_blocks_for_20_seconds_is_found(tmp_path):
    """The fault must not outlast the block by waiting for the handler's statement."""
    example = ROOT / "examples/lock_service"
    server = (example / "server.py").read_text().replace("\nOPERATIONS =", f"{BLOCKING_RELEASE}\nOPERATIONS =")
    description = (example / "kingslayer.toml").read_text().replace(".venv/bin/python", sys.executable)
    (tmp_path / "server.py").write_text(server)
    (tmp_path / "kingslayer.toml").write_text(f"{description}lock_delay_s = 1\n")
    judged(tmp_path, *RUN, "--nodes=3", "--nemesis=statement-fails", limit_s=20, verdicts=["invalid"])
    assert "late expiry" in {anomaly.kind for anomaly in latest(tmp_path).summary().anomalies}
