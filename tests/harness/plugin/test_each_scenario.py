"""A user's test with `each_scenario` gets its runs from the suite's plan."""

import json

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


def test_a_users_test_gets_the_conditions_of_the_suite(pytester):
    pytester.makepyfile(TEST)
    result = pytester.runpytest("--cluster=3", "--cluster-system=memory", "-k", "test_mine and leader-under-fire-lock")
    result.assert_outcomes(passed=1)

    options, rate = json.loads((pytester.path / "options.json").read_text())
    assert (options.get("conditions"), rate) == ("yes", 77)
