"""Whole runs of users' primitives and workloads, in virtual time."""

import sys
from pathlib import Path

import pytest

import kingslayer
from kingslayer.harness.bugs import chances
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.planning.workload_choice import check_bug
from kingslayer.harness.cluster.registry import system_of
from kingslayer.harness.cluster.trial.run import try_system
from kingslayer.harness.run.observer import Quiet
from kingslayer.history.scripts import played_scripts
from kingslayer.primitives.registry import LOADED, OWN
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests import inner
from tests.source import ROOT
from tests.support.simulated import own_system
from tests.wording import gives

MODULE = own_system.__name__
PERMITS = "semaphore.permits"


@pytest.fixture
def run(tmp_path):
    def run(system, workload, *faults, **options):
        values = {"nodes": 3, "seed": 1, "rate": 100.0, "time_limit": 8.0, "workload": workload}
        name = system if system == "memory" else f"{MODULE}:{system}"
        config = configure(name, values | {"nemesis": faults, "options": options})
        return kingslayer.run(config, tmp_path / "store", has_report=False)

    return run


@pytest.mark.parametrize("cycles", ["all", "races"])
def test_a_correct_semaphore_passes_its_scripts(run, cycles):
    assert run("Semaphores", "semaphore", cycles=cycles).summary.verdict == "valid"


@pytest.mark.parametrize("mistake", ["three", "keeps", "eternal"])
def test_a_wrong_semaphore_fails_without_faults(run, mistake):
    summary = run("Semaphores", "semaphore", cycles="all", mistake=mistake).summary
    assert {anomaly.promise for anomaly in summary.anomalies} == {PERMITS}


def test_a_stored_run_shows_its_evidence_without_its_code_and_loads_none(run):
    result = run("Semaphores", "semaphore", "kill", cycles="faults")
    assert kingslayer.check(result.folder.path)[0].verdict == "valid"
    OWN.clear()

    standing = standings([PromiseRun("semaphore", result.summary)], {})[0]
    assert (standing.promise.name, standing.cells["kill"].state) == (PERMITS, PromiseState.HELD)
    assert kingslayer.check(result.folder.path)[0].verdict == "unknown"
    assert not OWN


def test_without_withdraws_a_promise_only_under_its_fault(run):
    script = "a: acquire ttl=long; kill all; a: release"
    assert run("Semaphores", "semaphore", script=script, mistake="forgets").summary.verdict == "invalid"
    assert run("Forgetful", "semaphore", script=script, mistake="forgets").summary.verdict == "valid"
    assert run("Forgetful", "semaphore", mistake="three").summary.verdict == "invalid"


def test_a_connection_that_a_restart_broke_costs_a_script_no_answer(run):
    # Clients connect on their first request, so the script uses them all before the kill.
    script = "a: acquire ttl=long; a: extend ttl=long; a: extend ttl=long; kill all; a: release"
    result = run("Semaphores", "semaphore", script=script)
    assert result.summary.verdict == "valid"
    assert {played.gap for played in played_scripts(result.history).values()} == {""}


@pytest.mark.parametrize("cycles", ["no", "faults"])
def test_a_key_with_a_lost_take_is_asked_again_after_the_faults(run, cycles):
    result = run("Semaphores", "semaphore", "partition", "pause", cycles=cycles)
    takes = [*result.history.operations(("acquire",))]
    last_outcomes = {take.invocation.key: take.outcome for take in takes}
    lost_keys = {take.invocation.key for take in takes if take.outcome == "info"}

    assert result.summary.verdict == "valid"
    assert lost_keys
    assert {key for key in lost_keys if last_outcomes[key] == "info"} == set()


def test_a_lost_take_that_never_expires_is_found(run):
    summary = run("Semaphores", "semaphore", "kill", cycles="no", mistake="two-steps").summary
    assert {anomaly.promise for anomaly in summary.anomalies} == {PERMITS}
    assert run("Semaphores", "semaphore", cycles="no", mistake="two-steps").summary.verdict == "valid"


def test_shrink_writes_the_script_of_a_lost_permit(run, tmp_path):
    result = run("Semaphores", "semaphore", "kill", cycles="faults", mistake="forgets")
    command = [Path(sys.executable).with_name("kingslayer"), "shrink", result.folder.path, "--jobs=1", "--to", tmp_path]
    inner.run(command, cwd=ROOT, check=True, timeout=120)

    OWN.clear()
    case = read_case(next(tmp_path.glob("*.case.toml")))
    assert case.bug.promises == (PERMITS,)
    assert 3 <= len(case.script) <= 4


@pytest.mark.parametrize("base", ["register", "lock", "election", "tasks"])
@pytest.mark.parametrize("cycles", ["all", "faults"])
def test_each_extensible_primitive_takes_a_promise(run, base, cycles):
    faults = ["partition"] if cycles == "faults" else []
    summary = run("Extended", f"my_{base}", *faults, cycles=cycles).summary
    assert summary.verdict == "valid", (summary.error, summary.reasons, summary.anomalies[:1])


def test_a_script_cannot_choose_a_value_that_its_operation_lacks(run, wording):
    assert run("Extended", "my_register", script="a: write; a: reset(to=-2); a: read").summary.verdict == "valid"
    with wording.raises(kingslayer.UsageError, "to=7"):
        run("Extended", "my_register", script="a: write; a: reset(to=7)")


def test_a_class_is_a_workload_that_only_a_command_loads(run):
    assert run("memory", f"{MODULE}:Settings", "partition", bug="stale-reads").summary.verdict == "invalid"
    result = run("memory", f"{MODULE}:Settings", "partition")
    assert result.summary.verdict == "valid"

    LOADED.clear()
    assert kingslayer.check(result.folder.path)[0].verdict == "unknown"
    assert not LOADED


def test_check_loads_the_workload_that_a_night_names(run, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = run("memory", f"{MODULE}:Settings", "partition", bug="stale-reads")
    LOADED.clear()
    Path("night.toml").write_text(f'[[runs]]\nworkloads = ["{MODULE}:Settings"]')
    assert kingslayer.check(result.folder.path)[0].verdict == "invalid"


def test_an_exception_in_a_generator_names_its_line(run):
    with pytest.raises(kingslayer.ContractError) as raised:
        run("memory", f"{MODULE}:Crashing")
    assert gives(str(raised.value), f"own_system.py:{own_system.Crashing.generator.__code__.co_firstlineno + 1}")


@pytest.mark.parametrize(
    ("system", "promise", "options", "verdict", "state"),
    [
        ("WithWorkloads", "settings.linearizable", {}, "valid", PromiseState.HELD),
        ("WithWorkloads", "settings.linearizable", {"bug": "stale-reads"}, "invalid", PromiseState.BROKEN),
        ("Stale", "settings.linearizable", {"bug": "stale-reads"}, "valid", PromiseState.WITHDRAWN),
        ("WithWorkloads", "idle.agreeable", {}, "unknown", PromiseState.NOT_TESTED),
    ],
)
def test_each_checker_of_a_named_class_is_a_promise(run, system, promise, options, verdict, state):
    workload = promise.partition(".")[0]
    summary = run(system, workload, "partition", **options).summary
    OWN.clear()

    standing = standings([PromiseRun(workload, summary)], {})[0]
    assert (summary.verdict, standing.promise.name, standing.state) == (verdict, promise, state)


def test_a_clean_run_of_a_named_class_speaks_for_a_fix_only_with_the_fault_of_the_bug(run):
    result = run("WithWorkloads", "settings", "partition")
    bugs = [Bug(promises=("settings.linearizable",), faults=(fault,)) for fault in ("partition", "kill")]
    assert [chances.tests(bug, result.record.config, result.summary) for bug in bugs] == [True, False]


def test_try_runs_a_named_class():
    def tried(system):
        return {calls.name: calls for calls in try_system(configure(f"{MODULE}:{system}", {"nodes": 3}), Quiet())}

    correct = tried("WithWorkloads")
    assert correct["settings"].proved
    assert gives(correct["idle"].skipped[0], "idle.agreeable")
    assert gives(tried("WithCrashing")["settings"].mistakes["settings"][0].text, "ZeroDivisionError")


def test_an_inherited_bug_may_affect_a_new_primitive_but_not_the_extension_of_another():
    def check(system, workload):
        config = configure(f"{MODULE}:{system}", {"workload": workload, "options": {"bug": "stale-reads"}})
        check_bug(config, system_of(config))

    check("Semaphores", "semaphore")
    check("Extended", "my_register")
    with pytest.raises(kingslayer.UsageError):
        check("Extended", "my_lock")
