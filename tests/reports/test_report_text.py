"""The verdict as text for a terminal."""

from __future__ import annotations

import msgspec

from kingslayer.history import checks
from kingslayer.history.causes import Cause, Problem
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Anomaly, Coverage, FaultOutcome, OpCounts, Summary
from kingslayer.reports.text import KINDS_MAX, checked, coverage_table, explain
from kingslayer.reports.words import outcome_text
from tests.reports.sample import sample


def test_a_valid_run_says_what_was_checked(wording) -> None:
    """The text names the size of the history, what was proved, and the faults."""
    run = sample(4_000)
    first, *rest = explain(run.summary, run.history)
    wording(first, "VALID")
    text = " ".join(rest)
    wording(
        text, f"{run.summary.ops.invoke:,}", len(run.history.columns.keys), "partition (3)", "pause (2)", "kill (3)"
    )


def test_a_check_that_was_not_done_is_named_once() -> None:
    """A check that was not done is not also called partly done."""
    missing = checks.not_checked("delivery", "a task is missing"), checks.gap("delivery", "no task came back")
    assert checked(Summary(verdict="unknown", checks=missing)).count("delivery") == 1


def test_a_verdict_claims_only_what_it_proved(wording) -> None:
    """A stored verdict without `proved` does not say that a key is linearizable."""
    one = sample(1_000, seconds=5)
    text = " ".join(explain(msgspec.structs.replace(one.summary, proved=()), one.history))
    assert "linearizable" not in text
    wording(text)


def test_an_invalid_run_shows_the_witness_of_each_anomaly(wording) -> None:
    """Each anomaly comes with a table of its operations, and with the faults that were active."""
    run = sample(4_000, anomalies=3)
    lines = explain(run.summary, run.history)
    wording(lines[0], "INVALID", "stale read", "not linearizable", "split brain")
    start = lines.index("stale read on key x")
    assert lines[start + 2 : start + 7] == [
        "      start      end  process       node  operation  outcome",
        "    5.100 s  5.104 s  process 1001  n2    write 4    ok",
        "    6.201 s  6.205 s  process 1002  n3    write 9    ok",
        "    6.207 s  6.210 s  process 1003  n5    read       ok → 9",
        "    6.213 s  6.214 s  process 1004  n1    read       ok → 4",
    ]
    wording(lines[start + 7], "#0", "partition", "n1 n4", "n2 n3 n5")


def test_a_long_witness_ends_with_the_operation_that_contradicts() -> None:
    """Only the first operations of a long table are left out, and values are cut around their difference."""
    same = list(range(100))
    calls = [("append", at, at) for at in range(50)] + [("read", None, [*same, 7]), ("read", None, [*same, 8])]
    events = [
        Op(2 * at + done, 2 * at + done, 0, "ok" if done else "invoke", f, value=answer if done else asked)
        for at, (f, asked, answer) in enumerate(calls)
        for done in (False, True)
    ]
    anomaly = Anomaly(checker="c", kind="k", summary="s", witness=tuple(range(len(events))))
    lines = explain(Summary(verdict="invalid", anomalies=(anomaly,)), History(events), 200)
    at = lines.index("    and 12 earlier operations")
    assert [line[-6:] for line in lines[at - 2 : at]] == [",99,7]", ",99,8]"]


def test_a_terminal_shows_the_first_anomaly_of_each_kind(wording) -> None:
    """At most KINDS_MAX anomalies are shown, each of another kind; the report has all."""
    kinds = ["lost write", "lost write", *map(str, range(KINDS_MAX))]
    anomalies = tuple(Anomaly(checker="c", kind=kind, summary=f"number {at}") for at, kind in enumerate(kinds))
    lines = explain(Summary(verdict="invalid", anomalies=anomalies), History([]))
    wording(lines[0], "INVALID", "lost write", 2)
    shown = [line.strip() for line in lines if line.startswith("  Number")]
    assert shown == ["Number 0.", *(f"Number {at}." for at in range(2, KINDS_MAX + 1))]
    wording(lines[-1], len(kinds), "anomalies")


def test_unknown_and_error_say_why_and_never_sound_like_a_pass(wording) -> None:
    """The reasons stand below the verdict."""
    unknown = explain(Summary(verdict="unknown", reasons=("key a: out of time",)), History([]))
    wording(unknown[0], "UNKNOWN")
    assert "- Key a: out of time." in unknown
    interrupted = explain(Summary(verdict="unknown", interrupted=True), History([]))
    wording(interrupted[0], "UNKNOWN")
    error = explain(Summary(verdict="error", error="fault 0 was not verified", ops=OpCounts(invoke=1)), History([]))
    wording(error[0], "ERROR")
    assert "- Fault 0 was not verified." in error
    wording(error[1], 1, 0)


def test_only_verified_faults_count() -> None:
    """If a fault was not verified, the text says how many were."""
    faults = (FaultOutcome(kind="kill", verified=True), FaultOutcome(kind="kill", verified=False))
    text = " ".join(explain(Summary(verdict="valid", faults=faults), History([])))
    assert "Faults: kill (2), only 1 of 2 verified." in text


def test_reasons_are_listed_one_by_one() -> None:
    """Each shortfall has a line of its own, after the other errors."""
    few = ("only 3 of 9 operations succeeded", "no write succeeded")
    unverified = Problem(Cause.FAULT_UNVERIFIED, "fault 0 was not verified")
    summary = Summary(verdict="error").with_problems(
        [unverified, *(Problem(Cause.TOO_FEW_OPERATIONS, it) for it in few)]
    )
    assert explain(summary, History([]))[3:] == [
        "- Fault 0 was not verified.",
        "- Only 3 of 9 operations succeeded.",
        "- No write succeeded.",
    ]


def test_the_coverage_is_a_table() -> None:
    """Each kind of fault has a line, with its numbers below the titles."""
    assert coverage_table(Summary(verdict="valid")) == []
    rows = (Coverage(kind="pause", verified=12, leader=3), Coverage(kind="membership", verified=1, elections=1))
    head, pause, membership = coverage_table(Summary(verdict="valid", coverage=rows))
    at = head.index("hit leader") + len("hit leader")
    assert pause[:at].endswith(" 3")
    assert membership[:at].endswith(" -")
    assert membership.endswith(" 1")
    assert len({len(line) for line in (head, pause, membership)}) == 1
    assert len(head) <= 100


def test_control_characters_never_reach_the_terminal() -> None:
    """Whatever a system says in names, values and errors, no escape sequence of it is printed."""
    evil = "\x1b[2J\n\x07\u202e"
    events = [
        Op(0, 0, 1, "invoke", f"read{evil}", node=evil, key=evil, value=evil),
        Op(1, 9, 1, "fail", f"read{evil}", node=evil, key=evil, error=evil, observed=evil),
        Op(2, 10, evil, "invoke", "x"),
    ]
    anomaly = Anomaly(checker=evil, kind=evil, summary=f"a{evil}b", witness=(0, 2), key=evil)
    lines = explain(
        Summary(verdict="invalid", anomalies=(anomaly,), error=evil, reasons=(evil,), engine=evil), History(events)
    )
    assert all(line.isprintable() for line in lines)


def test_the_status_of_a_task_is_an_answer_like_any_other() -> None:
    """What a client's operation of this name saw is shown; only a node's own status has a role."""
    asked = Op(0, 0, 1, "invoke", "status", key="t1")
    told = msgspec.structs.replace(asked, index=1, type="ok", value={"state": "claimed", "epoch": 2})
    assert outcome_text(asked, told) == 'ok → state="claimed", epoch=2'


def test_work_is_shown_as_its_log_line() -> None:
    """The time of kingslayer's previous look at the log would push the line out of a short label."""
    work = Op(index=0, time=5, process="work:n1", type="ok", f="work", value={"since_ns": 4, "line": "started a job"})
    assert outcome_text(msgspec.structs.replace(work, value=None), work) == 'ok → "started a job"'
