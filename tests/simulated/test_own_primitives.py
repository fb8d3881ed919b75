"""Whole runs of users' primitives and workloads, in virtual time."""

import subprocess
import sys
from pathlib import Path

import pytest

import kingslayer
from kingslayer.harness.findings.cases import read_case
from kingslayer.harness.subjects.cluster.configure import configure
from kingslayer.history.scripts import played_scripts
from kingslayer.primitives.registry import OWN
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from kingslayer.workloads.own.classes import LOADED
from tests.simulated import own_system
from tests.source import ROOT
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


def test_shrink_writes_the_script_of_a_lost_permit(run, tmp_path):
    result = run("Semaphores", "semaphore", "kill", cycles="faults", mistake="forgets")
    command = [Path(sys.executable).with_name("kingslayer"), "shrink", result.folder.path, "--jobs=1", "--to", tmp_path]
    subprocess.run(command, cwd=ROOT, check=True, timeout=120)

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


def test_an_exception_in_a_generator_names_its_line(run):
    with pytest.raises(kingslayer.ContractError) as raised:
        run("memory", f"{MODULE}:Crashing")
    assert gives(str(raised.value), f"own_system.py:{own_system.Crashing.generator.__code__.co_firstlineno + 1}")
