"""A run whose script has broken the promise of its case is no evidence of a fix."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from benchmarks.generated import recoveries
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import read_case
from kingslayer.harness.bugs.replay.repetition import Repetition
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.session.outcome import Outcome
from kingslayer.nemesis.schedule.write import table

RENEWAL = "a: try_acquire ttl=medium; wait until aged; a: extend; kill all; wait until expiring; b: try_acquire"
EXCLUSION = "lock.exclusion"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def case_of_forgotten_renewal():
    server = recoveries.wrong_servers()["lock: forgets extend at a restart"] | {"outage_s": 1}
    run = {"system": "tests.support.generated.recovering:Recovering", "backend": "simulated", "rate": 50, "seed": 1}
    run["options"] = {"case": json.dumps(server)}
    path = Path("renewal.case.toml")
    path.write_text(table("", {"script": RENEWAL, "bug": {"promises": [EXCLUSION]}, "run": run}))
    return read_case(path)


def tried_once(case, known=()):
    repetition = Repetition(case, case.config, luck_max=0.01, known=known)
    config = repetition.begin_run()
    repetition.add(Outcome(config, testbeds.run(config, Path("store"), has_report=False).summary))
    return repetition


def test_the_mark_of_another_case_does_not_excuse_the_own_script():
    case = case_of_forgotten_renewal()
    other = case._replace(bug=Bug(promises=(EXCLUSION,), requests=("extend",)), known="T-1")
    assert tried_once(case, [other.as_known()]).answer == "back"


@pytest.mark.parametrize("has_script_failed", [False, True])
def test_a_bug_of_the_load_is_not_the_bug_of_the_script(has_script_failed):
    """The verdict lists only the load's anomaly, which breaks the same promise."""
    case = case_of_forgotten_renewal()
    (failed,) = tried_once(case).outcomes
    of_load = replace(failed.summary.anomalies[0], key="k0")
    if not has_script_failed:
        correct = json.loads(case.config.options["case"]) | {"unstored": {}}
        case = case._replace(config=replace(case.config, options=case.config.options | {"case": json.dumps(correct)}))
    (played,) = tried_once(case).outcomes
    assert bool(played.summary.anomalies) == has_script_failed

    repetition = Repetition(case, case.config, luck_max=0.01)
    repetition.add(Outcome(repetition.begin_run(), replace(played.summary, verdict="invalid", anomalies=(of_load,))))
    assert (len(repetition.hits), len(repetition.others)) == ((1, 0) if has_script_failed else (0, 1))


def test_a_condition_that_the_script_cannot_meet_proves_no_fix():
    case = case_of_forgotten_renewal()._replace(bug=Bug(promises=(EXCLUSION,), kinds=("stale read",)))
    assert tried_once(case).answer == "not judged"


@pytest.mark.parametrize("faults", ["", " under restart"])
def test_a_withdrawn_promise_is_not_fixed(monkeypatch, faults):
    entries = (EXCLUSION + faults, "lock.lasts")
    monkeypatch.setattr("kingslayer.api.system_info.SystemInfo.withdrawn", lambda _: entries)
    assert tried_once(case_of_forgotten_renewal()).answer == "not judged"


TWO_KILLS = """
[bug]
faults = ["kill"]

[found]
hits = 5
tries = 5
unit = "episode"
shrunk = true

[run]
system = "memory"
backend = "simulated"
nodes = 3
time_limit = 20
rate = 20
seed = 1

[episode]
first = 1
rest = 1

[[fault]]
kind = "kill"
at = 0
lasts = 1
params = {{ target = "one", nodes = ["n2"] }}

[[fault]]
kind = "kill"
when = "log line"
pattern = "{pattern}"
from = 0.5
until = 4
lasts = 1
params = {{ target = "one", nodes = ["moment"] }}
"""


@pytest.mark.parametrize(("pattern", "counts"), [("start", True), ("a line that the fix has reworded", False)])
def test_an_episode_counts_only_if_its_log_line_came(pattern, counts):
    path = Path("kills.case.toml")
    path.write_text(TWO_KILLS.format(pattern=pattern))
    assert bool(tried_once(read_case(path)).rate.tries) is counts
