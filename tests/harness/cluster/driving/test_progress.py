"""Runs go by progress: faults wait for state, somebody looks afterwards, and slow is not stuck."""

import asyncio

import pytest

from kingslayer import Cause, RunConfig
from kingslayer.api.errors import FaultError
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.driving import pace
from kingslayer.harness.cluster.workload_subject import WorkloadSubject
from kingslayer.nemesis.families.pause import Pause
from tests.support.simulated.heavy import adapting


def fault(kind="kill", at=1, lasts=0.5, params='target = "all"'):
    """Return one fault in the schedule language."""
    return f'[[fault]]\nkind = "{kind}"\nat = {at}\nlasts = {lasts}\nparams = {{ {params} }}\n'


def run(folder, system, faults="", module="evidence_systems", **given):
    """Do a small simulated run of a system from a module of this folder."""
    (folder / "faults.toml").write_text(faults)
    usual = {"nodes": 1, "rate": 20.0, "time_limit_s": 6.0, "concurrency": 5, "seed": 1, "backend": "simulated"}
    usual["nemesis"] = (str(folder / "faults.toml"),) if faults else ()
    config = RunConfig(system=f"tests.harness.{module}:{system}", **(usual | given))
    return testbeds.run(config, folder / "store", has_report=False)


def kinds(result):
    """Return the kinds of a run's anomalies."""
    return {anomaly.kind for anomaly in result.summary.anomalies}


@pytest.mark.parametrize("system", ["Forgetful", "LateAndForgetful"])
@pytest.mark.parametrize("workload", ["register", "lock", "election", "lease", "bank", "task-claim"])
def test_a_server_that_stores_nothing_is_invalid_after_a_kill(tmp_path, system, workload):
    """The loss is found although the kill outlasts every lock of the clients, and later writes hide it."""
    result = run(tmp_path, system, fault(lasts=4), workload=workload)
    assert ("lost task" if workload == "task-claim" else "lost state") in kinds(result)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1, 11))
@pytest.mark.parametrize(("system", "rate"), [("Forgetful", 200.0), ("Forgetful", 20.0), ("LateAndForgetful", 20.0)])
@pytest.mark.parametrize("workload", ["register", "lock", "task-claim"])
def test_no_seed_lets_a_server_that_stores_nothing_pass(tmp_path, system, rate, workload, seed):
    """Here the seed plans the kills."""
    given = {"nemesis": ("kill",), "interval_s": 2.0, "rate": rate, "seed": seed}
    assert run(tmp_path, system, workload=workload, **given).summary.verdict == "invalid"


@pytest.mark.parametrize("system", ["ForgetsShortLocks", "ForgetsAndLimits"])
def test_the_limits_of_a_server_hide_no_lost_lock(tmp_path, system):
    """The kill comes late, and lasts for most of the longest time to live."""
    assert "lost state" in kinds(run(tmp_path, system, fault(at=12, lasts=6), workload="lock", time_limit_s=20.0))


def test_a_lock_that_expires_early_by_design_is_no_loss(tmp_path):
    """The kept hold would not have lasted without the fault either, and the verdict says so."""
    summary = run(tmp_path, "DeclaresCap", fault(lasts=4), workload="lock", time_limit_s=9.0).summary
    assert summary.verdict == "valid"
    assert [check.name for check in summary.checks if not check.required] == ["durability"]


def test_a_kept_hold_makes_nobody_look_stuck(tmp_path):
    """The run waits as long as a server may wait for it."""
    assert run(tmp_path, "WaitsOutLeases", fault(at=3), workload="lock").summary.verdict == "valid"
    assert not kinds(planned := run(tmp_path, "WaitsOutLeases", workload="lock", nemesis=("kill",)))
    assert planned.summary.cause is None or planned.summary.shortfall  # it refuses for most of the run


def test_fixed_times_keep_their_distance_after_the_baseline(tmp_path):
    """The first fault waits for a write, and the second one and the end move with it."""
    history = run(tmp_path, "LateAndForgetful", fault("pause") + fault("pause", at=2)).history
    first, second = (window.inject_ns / 1e9 for window in history.faults)
    final_s = next(op.time for op in history.non_client_events if op.f == "final") / 1e9
    assert first > 3
    assert (second - first, final_s - first) == pytest.approx((1, 5), abs=0.1)


def test_clients_go_on_until_a_late_fault_has_come(tmp_path, monkeypatch):
    """The first heal outlasts the time limit, and the second fault still meets requests."""
    heal = Pause.heal

    async def slow_heal(pause):
        evidence = await heal(pause)
        await asyncio.sleep(10)
        return evidence

    monkeypatch.setattr(Pause, "heal", slow_heal)
    history = run(tmp_path, "Memory", fault("pause") + fault("pause", at=3)).history
    late_ns = history.faults[1].inject_ns
    assert late_ns > 10e9
    assert any(late_ns - 1e9 < op.begin_ns < late_ns for op in history.operations(("read", "write", "cas")))


def test_planned_faults_wait_for_a_slow_restart(tmp_path):
    """The plan is that of a fast server, something is written after each fault, and the stored schedule replays it."""
    given = {"nemesis": ("kill",), "interval_s": 2.5, "time_limit_s": 10.0}
    slow, fast = (run(tmp_path, system, **given) for system in ("SlowRestart", "Memory"))
    assert (slow.summary.verdict, slow.record.schedule) == ("valid", fast.record.schedule)
    writes = [op.begin_ns for op in slow.history.operations(("write", "cas")) if op.answer]
    faults = slow.history.faults
    assert len(faults) == 3
    for window, next_ns in zip(faults, [*(later.inject_ns for later in faults[1:]), 1e18], strict=True):
        assert any(window.end_ns < at < next_ns for at in writes)
    again = run(tmp_path, "SlowRestart", schedule=str(slow.folder.path / "schedule.json"), time_limit_s=10.0)
    assert [*again.history.events] == [*slow.history.events]


@pytest.mark.parametrize(("system", "found"), [("SlowAfterRestart", set()), ("HangsAfterRestart", {"stuck"})])
def test_slow_is_not_stuck(tmp_path, system, found):
    """A server that answers a client which asks alone and patiently is not accused."""
    result = run(tmp_path, system, fault(at=3), workload="set", concurrency=20)
    assert (kinds(result), result.summary.verdict) == (found, "invalid" if found else "valid")


@pytest.mark.parametrize(("system", "verdict"), [("HangsInChange", "invalid"), ("RefusesChange", "error")])
def test_a_hang_in_a_change_of_members_is_an_anomaly(tmp_path, system, verdict):
    """A change that only fails is an error."""
    change = fault("membership", at=3, params='target = "one", nodes = ["n3"]')
    assert run(tmp_path, system, change, nodes=3).summary.verdict == verdict


@pytest.mark.parametrize(("measured", "cause"), [("a slow write", Cause.TOO_SLOW), ("", Cause.TOO_FEW_OPERATIONS)])
def test_a_wait_that_runs_out_names_the_machine_only_after_a_measurement(tmp_path, monkeypatch, measured, cause):
    """The run is neither valid nor invalid."""

    async def why_machine_is_slow(*_):
        return measured

    monkeypatch.setattr(pace, "PATIENCE_S", -9)
    monkeypatch.setattr(WorkloadSubject, "_recovery_s", lambda _: 1)
    monkeypatch.setattr(pace.recovery, "why_machine_is_slow", why_machine_is_slow)
    summary = run(tmp_path, "SlowRestart", workload="set", nemesis=("kill",), rate=100.0).summary
    assert (summary.verdict, summary.cause) == ("unknown", cause)


@pytest.mark.parametrize("failures", [1, 2])
def test_a_heal_that_succeeds_later_is_no_error(tmp_path, monkeypatch, failures):
    """A failed heal is tried again at once, and again when the clients are done."""
    heal, errors = Pause.heal, [FaultError("too slow")] * failures

    async def flaky(self):
        if errors:
            raise errors.pop()
        return await heal(self)

    monkeypatch.setattr(Pause, "heal", flaky)
    assert (run(tmp_path, "Memory", fault("pause", at=3)).summary.verdict, errors) == ("valid", [])


def test_a_stretched_scenario_has_longer_faults(tmp_path):
    """The factor is in the replay line."""
    given = {"system": "memory", "nodes": 3, "nemesis": ("split-votes",), "rate": 20.0, "time_limit_s": 4.0}
    usual, slow = (
        testbeds.run(RunConfig(**given, backend="simulated", stretch=factor), tmp_path, has_report=False).record
        for factor in (0, 3)
    )
    short, long = (each.schedule.steps[0].stop_s - each.schedule.steps[0].start_s for each in (usual, slow))
    assert long == pytest.approx(3 * short, abs=0.05)
    assert "--stretch 3" in slow.config.command()


def test_no_further_fault_repairs_a_hanging_cluster(tmp_path):
    """The second kill would hide the deadlock."""
    result = run(tmp_path, "HangsUntilNextRestart", nemesis=("kill",), interval_s=2.5, time_limit_s=7.5)
    assert (kinds(result), len(result.history.faults)) == ({"stuck"}, 1)


@pytest.mark.parametrize(("adapts", "verdict"), [(("time_limit",), "valid"), ((), "error")])
@adapting()
def test_a_run_goes_on_until_each_operation_has_succeeded(tmp_path, adapts, verdict):
    """A time limit that the user gave is kept."""
    assert (
        run(tmp_path, "LateCas", nemesis=("pause",), interval_s=2.0, rate=100.0, adapts=adapts).summary.verdict
        == verdict
    )


@pytest.mark.parametrize("adapts", [("op_timeout",), ()])
@adapting()
def test_a_short_timeout_does_not_starve_the_wait_after_a_fault(tmp_path, adapts):
    """A timeout that the user gave is kept."""
    result = run(tmp_path, "SlowerThanTimeout", nemesis=("kill",), interval_s=2.0, adapts=adapts)
    assert (result.summary.verdict == "valid", kinds(result)) == (bool(adapts), set())
