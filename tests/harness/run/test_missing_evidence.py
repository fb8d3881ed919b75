"""A verdict lists its checks, and is never valid without naming what it lacks."""

import shutil
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from kingslayer import Cause, History
from kingslayer.addons.histories.check import check
from kingslayer.addons.histories.check import check as check_files
from kingslayer.checkers.every_run.log_patterns import Searched
from kingslayer.harness.cluster.evidence import antithesis, logs
from kingslayer.harness.run.judge import judge
from kingslayer.harness.stored_runs import report_text
from kingslayer.harness.subjects import criteria_of
from kingslayer.reports.text import explain
from tests.harness.cluster.driving.test_progress import fault, kinds, run
from tests.harness.evidence_systems import Chatty, Memory
from tests.source import ROOT

WORKLOADS = ("register", "lock", "election", "task-claim")
NODES = ("n1", "n2", "n3")


@pytest.fixture(scope="module")
def valid_runs(tmp_path_factory):
    """A run of each workload in which every check has its evidence."""
    runs = {name: run(tmp_path_factory.mktemp("run"), "Memory", fault(), workload=name, nodes=3) for name in WORKLOADS}
    assert [(result.summary.verdict, gaps(result.summary)) for result in runs.values()] == [("valid", set())] * 4
    return runs


def gaps(summary):
    """Return the names of the checks that were not done, or not fully. A short run may miss a rare situation."""
    missing = (each for each in summary.checks if each.result == "not checked")
    return {each.name for each in missing if each.required or not each.why.startswith("the run had no ")}


def without(events, name, nodes):
    """Return events without the evidence of one check, on some nodes if the evidence is about nodes."""
    first, final = (next(op.index for op in events if op.f == f) for f in ("inject", "final"))
    if name == "progress":
        early = [op for op in History(events).operations() if op.answer and op.answer.index < first]
        unknown = {op.answer.index: replace(op.answer, type="info", value=op.invocation.value) for op in early}
        return [unknown.get(op.index, op) for op in events]
    is_gone = {
        "log patterns": lambda op: op.f == "searched" and op.node in nodes,
        "divergence": lambda op: op.f == "digest" and op.node in nodes,
        "recovery": lambda op: op.f == "ready" and op.node in nodes and op.index > first,
        "single leader": lambda op: str(op.process).startswith("status"),
        "durability": lambda op: str(op.key).startswith(("canary", "kept")) and op.index > first,
        "liveness": lambda op: type(op.process) is int and op.index > final,
        "whole run": lambda op: op.f == "end",
    }[name]
    return [op for op in events if not is_gone(op)]


EVIDENCE = [
    "progress",
    "log patterns",
    "divergence",
    "recovery",
    "single leader",
    "durability",
    "liveness",
    "whole run",
]


@given(
    st.sampled_from(WORKLOADS),
    st.sets(st.sampled_from(EVIDENCE), min_size=1, max_size=2),
    st.sets(st.sampled_from(NODES), min_size=1),
)
def test_evidence_that_is_taken_away_is_named(valid_runs, workload, names, nodes):
    """The run is not valid any more, and nobody is accused."""
    result = valid_runs[workload if "durability" not in names else workload.replace("task-claim", "lock")]
    events = [*result.history.events]
    for name in sorted(names):
        events = without(events, name, nodes)
    history = History([replace(op, index=index) for index, op in enumerate(events)])
    summary = judge(history, criteria_of(result.record).checkers())
    assert gaps(summary) >= names
    assert not summary.anomalies
    assert summary.verdict != "valid"


@given(st.sampled_from(WORKLOADS), st.integers(0, 8), st.sampled_from([None, KeyError, MemoryError, KeyboardInterrupt]))
def test_a_checker_without_a_result_is_named(valid_runs, workload, at, error):
    """The checker may return nothing, crash, run out of memory, or be interrupted."""

    def broken(_):
        if error:
            raise error

    result = valid_runs[workload]
    checkers = [*criteria_of(result.record).checkers()]
    checkers[at] = SimpleNamespace(name=checkers[at].name, check=broken)
    summary = judge(result.history, checkers)
    assert (summary.verdict, checkers[at].name in gaps(summary)) == ("unknown", True)


def test_replicas_that_were_never_compared_are_named_everywhere(tmp_path):
    """verdict.json, the terminal and the report have the check."""
    result = run(tmp_path, "Apart", nodes=3)
    assert (result.summary.verdict, gaps(result.folder.summary())) == ("unknown", {"divergence"})
    assert "checked: divergence" in " ".join(explain(result.summary, result.history))
    assert "<td>divergence</td>" in report_text(result.folder.path, print)


def test_an_alarm_at_the_start_of_a_long_log_is_found_and_stored(tmp_path):
    """The run keeps only the end of the log, and the alarm beside it."""
    result = run(tmp_path, "Chatty")
    assert kinds(result) == {"data race"}
    assert "DATA RACE" in result.folder.logs()["n1"]["server.log.alarms"]


@pytest.mark.parametrize("padding", range(900, 1010, 12))
def test_an_alarm_on_the_border_of_two_chunks_is_found_once(tmp_path, monkeypatch, padding):
    """An alarm of two lines is found once, although a chunk of the log ends within it."""

    async def boot(self, nodes):
        await Memory.boot(self, nodes)
        nodes[0].log("x\n" * (padding // 2) + "thread 'a' panicked at a.rs:1:2:\nboom" + "\nx" * 1000)

    monkeypatch.setattr(Chatty, "boot", boot)
    monkeypatch.setattr(logs, "CHUNK_BYTES", 1000)
    monkeypatch.setattr(logs, "OVERLAP_BYTES", 100)
    events = run(tmp_path, "Chatty", time_limit_s=1.0).history.non_client_events
    assert [op.value["line"][-4:] for op in events if op.f == "log"] == ["boom"]


@pytest.mark.parametrize(
    ("system", "found", "cause"),
    [
        ("Crashes", {"panic"}, None),
        ("CrashesAfterBanner", {"server crashed"}, None),
        ("RunsOutOfMemory", set(), Cause.ENVIRONMENT_FAILED),
    ],
)
def test_a_crash_is_not_excused_by_what_cannot_have_caused_it(tmp_path, system, found, cause):
    """Neither later damage nor a flag of the JVM excuses a crash. A real lack of memory leaves the run unknown."""
    faults = fault("pause", 0.5, params='target = "one", nodes = ["n3"]')
    faults += fault("damage", 4, params='target = "one", nodes = ["n2"], how = "flip", files = "log"')
    result = run(tmp_path, system, faults, nodes=3)
    assert (kinds(result), result.summary.cause) == (found, cause)


def test_a_crash_loop_is_one_panic(tmp_path):
    """The anomaly has the count, although the messages differ in a number."""
    result = run(tmp_path, "CrashLoop", fault(params='target = "one", nodes = ["n3"]'), nodes=3)
    (note,) = (each.summary for each in result.summary.anomalies if each.kind == "panic")
    assert "(the first of " in note


def test_a_run_holds_its_scenario(tmp_path):
    """One that missed its situation is still unknown when its file is gone."""
    scenario = '[scenario]\nmistake = "None."\nreaches = "three leaders"\nnew_leaders = 3\n'
    result = run(tmp_path, "Memory", scenario + fault("pause", 0, 0.2, 'nodes = ["follower"]'), nodes=3)
    (tmp_path / "faults.toml").unlink()
    summary, _ = check(result.folder.path)
    assert (summary.verdict, summary.cause, summary.checks) == ("unknown", Cause.FAULT_MISSED, result.summary.checks)


def test_correct_etcd_on_an_overloaded_machine_is_not_accused(tmp_path):
    """In this run of 0.3.0, operations timed out before the first fault, too."""
    shutil.unpack_archive(ROOT / "tests/data/etcd-overloaded.zip", tmp_path)
    summary, _ = check(tmp_path)
    assert (summary.verdict, gaps(summary) >= {"liveness", "progress"}) == ("error", True)


def test_unreadable_lines_of_assertions_are_counted():
    """Raw bytes and a bare nan, as the SDK for C++ writes them, are read."""
    line = b'{"antithesis_assert":{"assert_type":"always","message":"m","hit":true,"must_hit":true,"condition":false,'
    output = b'{"antithesis_sdk":{}}\n' + line + b'"details":{"a":-nan,"b":"\xff"}}}\n' + line + b"\n" + line
    found = [*antithesis._assertions({1: output}, searched := Searched(0))]
    assert ([each.has_failed for _, each in found], searched.unreadable, searched.cut_off) == ([True], 1, 1)


@pytest.mark.parametrize("workload", WORKLOADS)
def test_a_time_limit_keeps_the_evidence_of_a_stored_run(valid_runs, workload):
    """The limit wraps the checkers from which the evidence is read."""
    result = valid_runs[workload]
    summary, _ = check_files(result.folder.path, time_limit_s=60)
    assert summary.evidence == result.summary.evidence != {}
