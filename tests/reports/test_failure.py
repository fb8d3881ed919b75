"""A failure fits on one screen, and no note contradicts its verdict."""

import pytest
from msgspec.structs import replace

from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Anomaly, Circumstances, Summary
from kingslayer.promises.standing import PromiseRun
from kingslayer.reports.failure import ADVICE, failure_lines, main_anomaly
from kingslayer.reports.text import remarks
from tests.reports.test_report_clues import fault, history, op
from tests.wording import gives

DECLARE = f'{ADVICE}: without = ["register.linearizable under restart", "{"another.promise" * 5}"]'
MISSED = "the scenario tested nothing"


def failed(*faults, blamed=()):
    """Return a run with many stale reads and many notes, and its history."""
    events = history(op(1, "write", 1, 1), *faults, *(op(at_s, "read") for at_s in range(10, 40)))
    witness = tuple(event.index for event in events.events if event.process == 0)
    anomaly = Anomaly(
        checker="",
        kind="stale read",
        summary="old",
        key="k",
        witness=witness,
        circumstances=Circumstances(blamed=blamed),
    )
    summary = Summary(
        verdict="invalid",
        store="store/run",
        anomalies=(anomaly,) * 9,
        promises={"register.linearizable": ""},
        reasons=("4 more anomalies were found", MISSED, "23 more anomalies were found", "unsafe but fenced", DECLARE),
        checks=(checks.not_checked("scenario", MISSED, Cause.FAULT_MISSED),),
    )
    return PromiseRun("register", summary), events


def test_a_failure_has_the_promise_the_proof_the_fault_and_the_advice(wording):
    lines = failure_lines(*failed(fault(0, 2)), number=1, columns=100)
    wording("\n".join(lines), "INVALID", "register.linearizable", "kill")
    assert len(lines) <= 20
    assert lines[-1] == DECLARE


@pytest.mark.parametrize(("blamed", "shown"), [((0,), [True, False]), ((), [False, True])])
def test_the_fault_that_the_judge_blames_takes_the_place_of_the_suspects(blamed, shown):
    text = "\n".join(failure_lines(*failed(fault(0, 2), fault(1, 38.3), blamed=blamed), number=1, columns=100))
    assert ["#0" in text, "#1" in text] == shown


@pytest.mark.parametrize(("lasts_s", "is_active"), [(1, False), (50, True)])
def test_a_fault_that_has_ended_is_not_called_active(lasts_s, is_active):
    lines = failure_lines(*failed(fault(0, 2, lasts_s=lasts_s)), number=1, columns=100)
    assert any("Active" in line for line in lines) == is_active


def test_an_anomaly_refutes_the_note_that_nothing_was_tested():
    summary = failed()[0].summary
    assert gives(remarks(summary), 27)
    assert not gives(remarks(summary), "scenario")
    assert gives(remarks(replace(summary, verdict="unknown", anomalies=())), "scenario")


def test_a_new_bug_is_shown_in_place_of_a_known_one():
    run, events = failed()
    assert (main_anomaly(run.summary, events), main_anomaly(run.summary, events, among=[3, 5])) == (1, 3)
