"""Verdicts: how several make one, and the one object that --json prints."""

from __future__ import annotations

import itertools

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.history.verdict import Anomaly, FaultOutcome, OpCounts, Summary, Verdict, merge

ANOMALY = Anomaly(checker="c", kind="stale read", summary="s", witness=(1, 2), key="k")
SEVERITY = ("valid", "unknown", "invalid")

verdicts = st.builds(
    lambda status, engine, reason: Verdict(
        status=status,
        anomalies=(ANOMALY,) * (status == "invalid"),
        engine=engine,
        proved=(f"{engine} holds",) * (status == "valid"),
        reasons=(reason,),
    ),
    st.sampled_from(SEVERITY),
    st.sampled_from(["", "search", "stats"]),
    st.text(max_size=3),
)


@given(st.lists(verdicts, min_size=1, max_size=5))
def test_the_worst_wins_and_nothing_is_lost(parts: list[Verdict]) -> None:
    """Invalid beats unknown beats valid, in any order; every anomaly and every reason is kept."""
    merged = merge(parts)
    assert merged.status == max((part.status for part in parts), key=SEVERITY.index)
    assert len(merged.anomalies) == sum(len(part.anomalies) for part in parts)
    if merged.status == "unknown":
        parts = [part for status in ("unknown", "valid") for part in parts if part.status == status]
    assert list(merged.reasons) == list(itertools.chain.from_iterable(part.reasons for part in parts))
    assert set(filter(None, merged.engine.split(" + "))) == {part.engine for part in parts if part.engine}


@given(st.lists(verdicts, min_size=1, max_size=5))
def test_only_a_valid_verdict_proves_something(parts: list[Verdict]) -> None:
    """A valid verdict has what each part proved, once; any other claims nothing about all operations."""
    merged = merge(parts)
    proved = {sentence for part in parts for sentence in part.proved}
    assert sorted(merged.proved) == (sorted(proved) if merged.status == "valid" else [])


def test_nothing_checked_is_unknown() -> None:
    """No checker at all is not a pass."""
    assert merge([]).status == "unknown"


@pytest.mark.parametrize(("verdict", "code"), [("valid", 0), ("invalid", 1), ("unknown", 3), ("error", 4)])
def test_exit_codes(verdict: str, code: int) -> None:
    """Each verdict has the exit code that the documentation says."""
    assert msgspec.convert({"verdict": verdict}, Summary).exit_code == code


def test_the_summary_is_as_the_format_says() -> None:
    """The object's fields, their names and their shapes."""
    summary = Summary(
        verdict="invalid",
        anomalies=(ANOMALY,),
        ops=OpCounts(4, 2, 1, 1),
        faults=(FaultOutcome("kill", True),),
        seed=7,
        store="store/x",
    )
    assert msgspec.json.decode(msgspec.json.encode(summary)) == {
        "verdict": "invalid",
        "anomalies": [{"checker": "c", "kind": "stale read", "summary": "s", "witness": [1, 2], "key": "k"}],
        "ops": {"invoke": 4, "ok": 2, "fail": 1, "info": 1},
        "faults": [{"kind": "kill", "verified": True}],
        "coverage": [],
        "checks": [],
        "engine": "",
        "proved": [],
        "seconds": {"parse": 0.0, "check": 0.0},
        "seed": 7,
        "store": "store/x",
        "cause": None,
        "problems": [],
        "error": None,
        "shortfall": [],
        "errors_without_fault": [],
        "reasons": [],
        "interrupted": False,
    }
    assert msgspec.json.decode(msgspec.json.encode(summary), type=Summary) == summary


def test_the_first_reason_of_an_unknown_verdict_is_its_cause():
    parts = [Verdict(status="valid", reasons=("a note",)), Verdict(status="unknown", reasons=("the cause",))]
    assert merge(parts).reasons == ("the cause", "a note")
