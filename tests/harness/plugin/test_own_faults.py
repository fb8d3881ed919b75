"""Own faults in conftest.py, in a test file and inside a test, on the simulator."""

from __future__ import annotations

pytest_plugins = ["pytester"]

CONFTEST = """
import kingslayer

@kingslayer.fault
def shared(node): ...
"""
TESTS = """
import pytest
import kingslayer

SIMULATED = {"system": "coordinator", "backend": "simulated", "nodes": 3}

@kingslayer.fault(while_stopped=True)
async def of_file(node): ...

def test_by_name(run_workload):
    result = run_workload(nemesis="shared,of-file", time_limit=6, rate=50, seeds=2, **SIMULATED)
    assert {fault.kind for fault in result.summary.faults} == {"shared", "of-file"}

def test_in_an_experiment(experiment):
    hit = []

    @kingslayer.fault
    def local(node):
        hit.append(node.name)

    local.took(lambda node: node.name in hit)
    with experiment("register", **SIMULATED) as run:
        with run.partition("n1"), run.fault(local, "n1", "n3"), run.fault("of-file", "n2"):
            assert hit == ["n1", "n3"]
        with pytest.raises(kingslayer.UsageError, match="not a fault"):
            run.fault(print, "n1")
"""
OTHER_FILE = """
import pytest
import kingslayer

@pytest.mark.parametrize("name", ["of-file", "local"])
def test_unknown(run_workload, name):
    with pytest.raises(kingslayer.UsageError, match="unknown fault"):
        run_workload(nemesis=name, system="memory", backend="simulated")
"""


def test_a_test_knows_the_faults_of_its_file_and_of_conftest_and_no_others(pytester):
    pytester.makeconftest(CONFTEST)
    pytester.makepyfile(test_a=TESTS, test_b=OTHER_FILE)
    pytester.runpytest("--cluster-seed=1").assert_outcomes(passed=4)


ADMINISTERED = """
from dataclasses import replace
import kingslayer
from kingslayer.clusters.systems.memory.system import Memory

@kingslayer.fault
def reload(node): ...

async def snapshot(system, node):
    return {"node": node.name}

class Administered(Memory):
    info = replace(Memory.info, own_faults=[reload])
    actions = {"snapshot": snapshot}
"""
SUITE = ("--cluster=3", "--cluster-system=administered:Administered", "--cluster-seed=1", "--cluster-rate=20")


def unperformed(result):
    return [line.split(": ")[1] for line in result.outlines if line.startswith("not performed: ")]


def test_the_short_suite_performs_own_faults_and_actions_or_names_them(pytester):
    """A fault in conftest.py belongs to no system, so it is used only by name."""
    pytester.makeconftest(CONFTEST)
    pytester.makepyfile(administered=ADMINISTERED)
    pytester.syspathinsert()
    short_suite = [item.name for item in pytester.inline_genitems(*SUITE)[0]]
    assert "test_workload[own-faults]" in short_suite

    result = pytester.runpytest(*SUITE, "-k", "own-faults")
    assert (result.ret, unperformed(result)) == (0, ["shared"])
    result = pytester.runpytest(*SUITE, "-k", "[register]", "--cluster-nemesis=pause")
    assert (result.ret, unperformed(result)) == (0, ["snapshot", "reload", "shared"])
