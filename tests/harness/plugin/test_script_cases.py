"""Cases with a script: written by hand or by `shrink`, played, and refused for their mistakes."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from benchmarks.generated import recoveries
from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import check_script, read_case
from kingslayer.harness.bugs.replay.repeating import until_decided
from kingslayer.harness.bugs.shrink.run import shrink_script
from kingslayer.harness.cluster import testbeds
from kingslayer.history.scripts import played_scripts
from kingslayer.nemesis.schedule.write import table
from kingslayer.options.config import RunConfig
from kingslayer.reports import html  # noqa: F401 (inner sessions must find numpy loaded)
from kingslayer.reports.text import explain
from tests.source import ROOT
from tests.wording import gives

pytest_plugins = ["pytester"]

STORE = Path("store")
CASES = Path("regressions")
MEMORY = {"system": "memory", "backend": "simulated", "rate": 50}
RENEWAL = "a: try_acquire ttl=medium; wait until aged; a: extend; kill all; wait until expiring; b: try_acquire"
LATE_RELEASE = "a: try_acquire ttl=short; b: try_acquire until granted; a: release; c: try_acquire"
EXCLUSION = Bug(promises=("lock.exclusion",))


@pytest.fixture(autouse=True)
def project(pytester):
    pytester.makeini("[pytest]")
    pytester.syspathinsert(ROOT)


def written(steps, run=MEMORY, rest=""):
    """Write a case whose first step is on line 2."""
    CASES.mkdir(exist_ok=True)
    path = CASES / "mine.case.toml"
    lines = steps.replace("; ", "\n")
    path.write_text(f'script = """\n{lines}\n"""\n{rest}\n{table("[run]", run)}')
    return path


def played(steps, run=MEMORY):
    return testbeds.run(read_case(written(steps, run)).config, STORE, has_report=False)


def forgetting(mistake, **changes):
    server = recoveries.wrong_servers()[mistake] | {"outage_s": 1} | changes
    return MEMORY | {"system": "tests.support.generated.recovering:Recovering", "options": {"case": json.dumps(server)}}


@pytest.mark.parametrize(
    ("mistake", "steps", "kind"),
    [
        ("lock: forgets extend at a restart", RENEWAL, "double grant"),
        (
            "election: forgets campaign at a failover",
            "a: campaign ttl=long; kill leader; b: campaign",
            "two leaders at once",
        ),
        ("leases: forgets grant at a restart", "a: grant ttl=long; kill all; a: keep_alive", "lost early"),
        ("tasks: forgets claim at a restart", "a: claim ttl=long; kill all; b: claim", "double claim"),
    ],
)
def test_a_written_script_fails_the_wrong_server_and_passes_its_twin(mistake, steps, kind):
    wrong = played(steps, forgetting(mistake))
    scripts = played_scripts(wrong.history)
    assert kind in {anomaly.kind for anomaly in wrong.summary.anomalies if anomaly.key in scripts}
    assert played(steps, forgetting(mistake, unstored=[])).summary.verdict == "valid"


def test_steps_before_the_end_of_a_fault_are_played_while_it_lasts():
    result = played("a: try_acquire ttl=long; partition leader; a: extend; wait until the fault ends; any: try_acquire")
    (fault,) = result.history.faults
    scripts = played_scripts(result.history)
    renewals = [call for call in result.history.operations(["extend"]) if call.invocation.key in scripts]
    assert result.summary.verdict == "valid"
    assert {fault.active_ns <= call.begin_ns < fault.heal_ns for call in renewals} == {True}


@pytest.mark.parametrize(
    ("steps", "run"),
    [
        (LATE_RELEASE, MEMORY | {"concurrency": 2}),
        ("a: try_acquire; a: try_acquire", MEMORY),
        ("a: try_acquire ttl=short; pause all; wait until expiring; b: try_acquire", MEMORY),
        ("a: try_acquire; pause all lasts=5; b: try_acquire", MEMORY),
    ],
    ids=["too few clients", "an unsent request", "a missed moment", "a hold that ends within the fault"],
)
def test_a_script_that_is_not_played_to_its_end_is_no_pass(steps, run):
    summary = played(steps, run).summary
    assert "script" in [check.name for check in summary.checks if check.is_missing]


@pytest.mark.parametrize(
    ("step", "valid"),
    [
        ("a: extned", "extend"),
        ("a: is_held", "release"),
        ("a: extend tll=long", "ttl"),
        ("a: extend ttl=long", "grant"),
        ("b: try_acquire ttl=5", "medium"),
        ("b: try_acquire twice", "until granted"),
        ("b: release", "try_acquire"),
        ("b: release grant=c", "former"),
        ("any: release", "try_acquire"),
        ("wait until expird", "expired"),
        ("wait 5", "expired"),
        ("wait until the fault ends", "partition"),
        ("kil leader", "kill"),
        ("kill boss", "leader"),
        ("partition", "halves"),
        ("kill all lasts=long", "seconds"),
        ("kill all signal=9", "target"),
    ],
)
def test_a_wrong_step_gets_its_line_and_the_valid_names(step, valid):
    path = written(f"a: try_acquire; # {step}; {step}", forgetting("lock: forgets extend at a restart"))
    with pytest.raises(UsageError) as raised:
        check_script(read_case(path))
    assert f"{path}:4" in raised.value.message
    assert gives(raised.value.hint, valid)


@pytest.mark.parametrize(
    ("rest", "valid"),
    [
        ('[bug]\npromises = ["lock.exclusive"]', "lock.exclusion"),
        ('[bug]\nkinds = ["Stale read"]', "stale read"),
        ('[bug]\nfaults = ["crash"]', "kill"),
        ('[bug]\nrequests = ["late relase"]', "late release"),
        ('[bug]\npublished = "etcd 15247"', "etcd-15247"),
        ('\nknown = "T-1"', "promises"),
    ],
)
def test_a_wrong_bug_gets_its_line_and_the_valid_names(rest, valid):
    path = written("a: claim", rest=rest)
    with pytest.raises(UsageError) as raised:
        read_case(path)
    assert f"{path}:5" in raised.value.message
    assert gives(raised.value.hint, valid)


def test_the_promise_of_an_own_checker_may_have_any_kind():
    case = read_case(written("a: claim", {}, '[bug]\npromises = ["other.odd"]\nkinds = ["odd"]'))
    assert (case.bug.kinds, case.config.system, case.config.workload) == (("odd",), "kingslayer.toml", "task-claim")


def test_a_message_has_the_steps_of_its_script(wording):
    result = played(RENEWAL, forgetting("lock: forgets extend at a restart"))
    paragraphs = "\n".join(explain(result.summary, result.history)).split("\n\n")
    wording(paragraphs[1], *RENEWAL.split("; "))


def test_pytest_fails_passes_and_refuses_a_written_case(pytester):
    written(LATE_RELEASE, MEMORY | {"options": {"bug": "lock-foreign-release"}})
    pytester.runpytest().assert_outcomes(failed=1)
    written(LATE_RELEASE)
    pytester.runpytest().assert_outcomes(passed=1)
    written("a: try_acquire; b: release")
    assert pytester.runpytest().ret == 2


def test_a_script_loses_its_needless_steps_and_then_proves_the_fix():
    mistake = "lock: forgets try_acquire at a restart"
    run = played("a: try_acquire ttl=long; b: try_acquire; pause all; kill all; c: try_acquire", forgetting(mistake))
    shrunk = shrink_script(run.folder.path, CASES, print, bug=EXCLUSION)
    case = read_case(shrunk.test)
    assert case.script == ("a: try_acquire ttl=long", "kill all", "c: try_acquire")
    assert case.bug == shrunk.bug == replace(EXCLUSION, faults=("kill",))

    fixed = replace(case.config, options=case.config.options | forgetting(mistake, unstored=[])["options"])
    assert until_decided(case, STORE, 1, None, print).answer == "back"
    assert until_decided(case._replace(config=fixed), STORE, 1, None, print).answer == "gone"


def test_a_bug_outside_of_scripts_has_no_script_to_shrink():
    config = RunConfig(**MEMORY, time_limit_s=2, options={"bug": "stale-reads"})
    run = testbeds.run(config, STORE, has_report=False)
    assert shrink_script(run.folder.path, CASES, print, bug=Bug()) is None


def test_a_script_that_leaves_a_part_of_the_proof_to_the_usual_load_is_shrunk_last():
    """The load completes the tasks of scripts, too. So a script without `complete` can meet this bug by luck."""
    mistake = "tasks: reopens completed tasks at a restart"
    run = testbeds.run(recoveries.config(mistake, recoveries.wrong_servers()[mistake]), STORE, has_report=False)
    lines = []
    shrink_script(run.folder.path, CASES, lines.append, bug=Bug(promises=("tasks.final_completion",)))
    assert "complete" in next(line for line in lines if line.startswith("shrinking its script"))
