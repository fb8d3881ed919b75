"""Schedulers that state their lease and name their jobs. Common correct designs pass, and mistakes are found."""

import shutil

import pytest

from benchmarks.generated.controls import OVER_STORE
from tests.clusters.systems.described.test_described import kingslayer, write
from tests.support.real.judged import judged, latest, scheduled
from tests.wording import gives

pytestmark = [pytest.mark.real, pytest.mark.netns]

SMALL = ("--backend=netns", "--nodes=2", "--rate=20", "--concurrency=4", "--seed=1")
RECORD = 'record = "python3 job_scheduler.py record {db} none"'
DESCRIPTION = """
stateless = true
fencing = {fencing}
failover_s = 2
[lease]
key = "{key}"
ttl_s = 2
{record}
[services.db]
system = "redis"
[server]
start = "python3 ./job_scheduler.py {{name}} {{db}} {design}"
work_lines = ['started job (?P<job>\\d+) of shard (?P<shard>\\w)']
"""


def described(folder, design, *, fencing=False, record="", key="lease:"):
    shutil.copy(OVER_STORE / "job_scheduler.py", folder)
    description = DESCRIPTION.format(design=design, fencing=str(fencing).lower(), record=record, key=key)
    # That design claims 16 more jobs when it has 15 left.
    return write(folder, description + ("batch = 31\n" if design == "drains" else ""))


def played(folder, design, nemesis, verdict, **keys):
    file = described(folder, design, **keys)
    return judged(folder, file, *SMALL, f"--nemesis={nemesis}", limit_s=4, verdicts=[verdict]).summary


def check(summary, name):
    return next(check for check in summary["checks"] if check["name"] == name)


@pytest.mark.parametrize(
    ("design", "nemesis"),
    [
        ("drains", "leader-hands-over"),
        ("retries", "leader-hands-over"),
        ("shards", "renewal-fails"),
        ("chatty", "none"),
    ],
)
def test_a_correct_design_passes(design, nemesis, tmp_path):
    assert check(played(tmp_path, design, nemesis, "valid"), "work")["counts"]["actions"]


def test_a_leader_that_gives_up_late_starts_jobs_twice(tmp_path):
    summary = played(tmp_path, "trusts-too-long", "renewal-fails", "invalid")
    assert {anomaly["kind"] for anomaly in summary["anomalies"]} == {"job started twice"}


def test_a_fault_at_the_start_waits_for_a_scheduler_that_starts_slowly(tmp_path):
    """Each restart needs longer to reach the store than a statement may stay away."""
    file = described(tmp_path, "plain")
    slow = "import os, time\nif os.path.exists('started'):\n    time.sleep(12)\nopen('started', 'w').close()\n"
    script = tmp_path / "job_scheduler.py"
    script.write_text(slow + script.read_text())
    fault = {"kind": "statement", "start_s": 1, "stop_s": 2}
    params = {"target": "all", "nodes": ["n1", "n2"], "action": "start", "statements": ["connection 1"]}
    judged(tmp_path, file, *SMALL, *scheduled(tmp_path, fault | {"params": params}), limit_s=4)
    (played_fault,) = latest(tmp_path).history().faults
    assert played_fault.params["hits"]


def test_a_key_that_no_request_names_is_an_error(tmp_path):
    done = kingslayer(tmp_path, "run", described(tmp_path, "plain", key="lock"), *SMALL, "--nemesis=renewal-fails")
    assert done.returncode == 4, done.stderr
    assert gives(" ".join((done.stdout + done.stderr).split()), "'lock'", "[lease]")


def test_try_shows_the_requests_that_contain_the_key(tmp_path):
    """The fenced job contains the key, too, but changes another key."""
    done = kingslayer(tmp_path, "try", described(tmp_path, "plain"), "--backend=netns", "--nodes=2")
    assert done.returncode == 0, done.stderr
    assert gives(" ".join(done.stdout.split()), "on lease:a", "on jobs"), done.stdout


@pytest.mark.parametrize("design", ["pool", pytest.param("buffered", marks=pytest.mark.soak)])
def test_without_a_record_a_fenced_design_is_neither_accused_nor_proved(design, tmp_path):
    summary = played(tmp_path, design, "leader-writes-late", "valid", fencing=True)
    assert gives(check(summary, "fencing")["why"], "`record`")


def test_the_record_shows_a_late_write_at_the_end_of_a_round(tmp_path):
    summary = played(tmp_path, "no-fence", "leader-writes-late", "invalid", fencing=True, record=RECORD)
    (anomaly,) = summary["anomalies"]
    assert anomaly["kind"] == "unfenced work"
    assert gives(anomaly["summary"], "record")


@pytest.mark.soak
@pytest.mark.parametrize("design", ["plain", "pool", "buffered"])
def test_the_record_proves_fencing(design, tmp_path):
    summary = played(tmp_path, design, "leader-writes-late", "valid", fencing=True, record=RECORD)
    assert check(summary, "fencing")["counts"]["late_queries"]
