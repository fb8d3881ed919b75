"""A user's test with `each_scenario` gets its runs from the suite's plan."""

import json

import pytest

from kingslayer.harness.plugin import runs

pytest_plugins = ["pytester"]

TEST = """
import json, pathlib, pytest
from kingslayer.harness.plugin.runs import RunWorkload

def test_mine(run_workload, each_workload, each_scenario, monkeypatch):
    def note(self, config, *_):
        pathlib.Path("options.json").write_text(json.dumps([config.options, config.rate]))
    monkeypatch.setattr(RunWorkload, "_run", note)
    run_workload(each_workload, nemesis=each_scenario, rate=77)
"""


@pytest.mark.parametrize(("is_virtual", "conditions"), [(False, "yes"), (True, None)])
def test_only_a_simulated_seed_keeps_its_faults_without_conditions(pytester, monkeypatch, is_virtual, conditions):
    monkeypatch.setattr(runs, "is_virtual", lambda config: is_virtual)
    pytester.makepyfile(TEST)
    result = pytester.runpytest("--cluster=3", "--cluster-system=memory", "-k", "test_mine and leader-under-fire-lock")
    result.assert_outcomes(passed=1)

    options, rate = json.loads((pytester.path / "options.json").read_text())
    assert (options.get("conditions"), rate) == (conditions, 77)
