"""Rules about the result of a pytest session, on its record as data. tests/harness/plugin has whole sessions."""

import json
import re
from pathlib import Path

import pytest

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import DESELECTED, RECORD, RecordedRun, RecordedTest, SessionRecord
from kingslayer.harness.session.result import result_of
from kingslayer.harness.session.views import files, promises, terminal
from kingslayer.harness.session.views.page import page_of
from kingslayer.history.evidence import ALL, Evidence
from kingslayer.history.verdict import Anomaly, FaultOutcome, Summary
from kingslayer.options.config import RunConfig
from kingslayer.primitives.lock import LOCK_EXCLUSION
from kingslayer.primitives.register import LINEARIZABLE
from kingslayer.promises import cluster
from kingslayer.workloads import suite
from tests.harness.plugin.test_session_page import status

SESSION = Path("store/session-1")
STALE_READ = Anomaly(checker="linearizable", kind="stale read", summary="")
OF_REGISTER_RUNS = {LINEARIZABLE.name: "", cluster.LIVENESS.name: ""}


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def ran(name, *anomalies, fault=None):
    """Return a test with one run of the workload register. It has failed if that run has anomalies."""
    summary = Summary(
        verdict="invalid" if anomalies else "valid",
        anomalies=anomalies,
        faults=(FaultOutcome(fault, True),) if fault else (),
        promises=OF_REGISTER_RUNS,
        evidence={} if anomalies else {LINEARIZABLE.name: {ALL: Evidence(1)}},
        store=f"store/memory-1-register/{name}",
    )
    config = RunConfig(system="memory", version="1", workload="register", nemesis=(fault,) if fault else ())
    runs = (RecordedRun(Outcome(config, summary)),)
    if anomalies:
        return RecordedTest(name, "failed", anomalies[0].kind, runs)
    return RecordedTest(name, "passed", runs=runs)


def record_of(*tests):
    exit_code = int(any(test.state == "failed" for test in tests))
    promised = OF_REGISTER_RUNS | {LOCK_EXCLUSION.name: ""}
    return SessionRecord(system="memory:1", header="", exit_code=exit_code, tests=tests, promises=promised)


def page_after(*tests):
    return files.write(SESSION, result_of(record_of(*tests)))


def test_the_top_names_a_primitive_that_did_not_run_if_nothing_else_is_untested(monkeypatch):
    """A page that counts untested promises must name one."""
    result = result_of(record_of(ran("test_it", fault="pause")))

    def changes():
        return " ".join(row.change for row in page_of(SESSION, result).untested)

    assert "run the workload" not in changes()
    monkeypatch.setattr(promises, "changes_to_make", lambda standings: [])
    assert "run the workload" in changes()


@pytest.mark.parametrize("is_deselected", [True, False])
def test_a_promise_whose_tests_were_deselected_is_not_blamed_on_the_failures(is_deselected):
    """Fixing the failure would not test it."""
    deselected = RecordedTest(f"{suite.__name__}::test_workload[lock]", "not run", DESELECTED)
    page = page_after(ran("test_it", STALE_READ), *([deselected] if is_deselected else []))

    assert status(page) == ("invalid", "failed")
    for text in (page.read_text(), (SESSION / "summary.md").read_text()):
        assert ("not selected" in text, "fix the failures" in text) == (is_deselected, not is_deselected)


def test_the_grid_blames_no_fault_for_an_anomaly_that_needs_none():
    """Without the run that has no fault, the same cell is red."""
    paused = ran("test_paused", STALE_READ, fault="pause")
    for tests, label in (([ran("test_quiet", STALE_READ), paused], "1 invalid anyway"), ([paused], "1 invalid")):
        page = page_after(*tests).read_text()
        assert re.search(rf'scope="row"[^>]*>pause</th>.*?>{label} <small', page, re.DOTALL)


def test_the_terminal_names_each_of_many_bugs():
    parts = ["log", "cache", "index", "queue", "timer", "socket", "parser"]
    lines = [f"panic: the {part} is broken" for part in parts]
    panics = [Anomaly(checker="log patterns", kind="panic", summary=line, logged=line) for line in lines]

    shown = terminal.lines(result_of(record_of(ran("test_it", *panics))), is_short=True)
    found = [line for line in shown if line.startswith("found: ")]
    assert len(found) == len(parts)
    assert all(any(f"the {part} " in line for line in found) for part in parts)


def test_a_record_is_not_trusted():
    """Damage, a later format, a path out of the store and a missing shard are errors."""
    RunFolder(SESSION).write_json(RECORD, record_of(ran("test_it")))
    file = SESSION / RECORD
    text = file.read_text()
    assert json.loads(text)["format"] == 1
    assert files.report([SESSION], None, print).exists()

    outside = re.sub(r'"store": ".*"', '"store": "../other"', text)
    for wrong in (text[:99], "[]", text.replace('"format": 1', '"format": 99'), outside):
        file.write_text(wrong)
        with pytest.raises(HistoryError, match=r"session\.json"):
            files.report([SESSION], None, print)
    with pytest.raises(UsageError, match="lost"):
        files.report([SESSION, Path("lost")], None, print)
