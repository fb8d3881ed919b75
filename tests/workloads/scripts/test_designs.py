"""Safe designs pass the scripts, and designs with a flaw in their recovery do not."""

import pytest
from msgspec.structs import replace

from benchmarks.generated.false_alarms import DESIGNED
from kingslayer import Indefinite
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from tests.support.generated.designs import DESIGNS, RUNS, Lock, config, summary_of
from tests.support.generated.projects import short_suite

IN_THE_GATE = {
    ("DoublesAfterLongOutages", "restarts"),
    ("LockRefusesLongTimes", "restarts"),
    ("ReportsItsLimit", "restarts"),
    ("OneOrderedGroup", "all"),
    ("LimitsOpenClaims", "races"),
    ("LimitsLocks", "races"),
}


@pytest.mark.parametrize(
    ("name", "run"),
    [
        pytest.param(name, run, marks=() if (name, run) in IN_THE_GATE else pytest.mark.soak)
        for name in DESIGNS
        for run in RUNS
    ],
)
def test_a_safe_design_passes(name, run, tmp_path):
    """A safe design is neither accused, nor left without a verdict."""
    summary = summary_of(name, run, tmp_path)
    missing = [check.why for check in summary.checks if check.is_missing]
    assert summary.verdict == "valid", (summary.anomalies[:2], missing, summary.error)


def test_a_simulated_rival_that_must_wait_longer_than_its_timeout_gets_more_time(tmp_path):
    """With this seed, the first pause leaves each key with a lost holder."""
    usual = config("WaitingRivalWatches", "all", seed=53271)
    options = {name: value for name, value in usual.options.items() if name != "cycles"} | {"hot_keys": "6"}
    paused = replace(usual, nodes=1, nemesis=("kill", "pause"), time_limit_s=8.0, interval_s=2.667, rate=100.0)
    summary = testbeds.run(replace(paused, options=options, concurrency=20), tmp_path, has_report=False).summary
    assert summary.verdict == "valid", summary.reasons


def test_the_tasks_of_the_capacity_probe_are_no_phantoms(tmp_path):
    """This system keeps its tasks through a second boot."""
    usual = config("LeaderOnlyQueue", "restarts")
    values = {"workload": usual.workload, "nemesis": ("large-log",), "nodes": 1, "seed": 1, "rate": 50.0}
    growing = configure(usual.system, values | {"options": usual.options | {"conditions": "yes"}})
    assert testbeds.run(growing, tmp_path, has_report=False).summary.verdict == "valid"


@pytest.mark.parametrize(
    ("name", "nodes", "seed", "test"),
    [
        pytest.param("ThrottledQueue", 1, 2, "test_workload[task-claim]", id="the last phase leaves room"),
        pytest.param("LimitsOpenClaims", 1, 60, "leader-under-fire-task-claim", id="new tasks go before a retry"),
        pytest.param("LockWithUnlisted429", 3, 46, "quorum-walk-lock", id="each restored hold is throttled"),
    ],
)
def test_a_server_at_its_limit_passes(name, nodes, seed, test, tmp_path):
    (tmp_path / "system.py").write_text(DESIGNED.format(name=name))
    code, _ = short_suite(tmp_path, nodes=nodes, seed=seed, options=["-k", test])
    assert code == 0


class LosesTakeovers(Lock):
    """It stores the first grant of a key, but no later one."""

    def try_acquire(self, key, ttl_s):
        former_owner = self.rows[key].owner
        grant = super().try_acquire(key, ttl_s)
        self.rows[key].value = former_owner
        return grant

    def recover(self):
        for key in [key for key, row in self.rows.items() if row.value]:
            del self.rows[key]


class CannotReleaseRestoredLocks(Lock):
    """The release of a lock from before the restart ends in an error."""

    restored = frozenset()

    def recover(self):
        self.restored = {row.owner for row in self.rows.values()}

    def release(self, grant):
        if grant.id in self.restored:
            raise Indefinite("status 500")
        return super().release(grant)


@pytest.mark.parametrize(("service", "verdict"), [(LosesTakeovers, "invalid"), (CannotReleaseRestoredLocks, "unknown")])
def test_a_flawed_recovery_does_not_pass(service, verdict, tmp_path):
    assert summary_of(service.__name__, "restarts", tmp_path).verdict == verdict
