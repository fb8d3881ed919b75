"""The anomalies of registers: kind, sentence and witness of each, and the nearest valid history."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest

from kingslayer.checkers import checker_for
from kingslayer.harness.run.judge import judge
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Anomaly
from tests.checkers.drawn_history import draw


def _status(*lines: str) -> str:
    return checker_for("cas-register").check(draw(*lines)).status


def _anomaly(*lines: str) -> Anomaly:
    verdict = checker_for("cas-register").check(draw(*lines))
    assert verdict.status == "invalid"
    (anomaly,) = verdict.anomalies
    return anomaly


def test_stale_read(wording) -> None:
    """A read that begins after a newer write returned must not see the old value. If they overlap, it may."""
    stale = _anomaly("w4 : [-]", "w9 :     [-]", "r4 :         [--]", "r9 :              [-]")
    assert stale.kind == "stale read"
    wording(stale.summary, "process 2", 4, "0.90", "process 1", 9, "0.70")
    assert stale.witness == (0, 1, 2, 3, 4, 5)
    assert _status("w4 : [-]", "w9 :     [----]", "r4 :         [--]", "r9 :              [-]") == "valid"


def test_stale_read_of_the_initial_value(wording) -> None:
    """A read must not see the initial value after a write returned."""
    stale = _anomaly("w9 : [-]", "r- :     [-]", "r9 :         [-]")
    assert (stale.kind, stale.witness) == ("stale read", (0, 1, 2, 3))
    wording(stale.summary, "null", 9)
    assert _status("w9 : [-?", "r- :     [-]", "r9 :         [-]") == "valid"


def test_resurrected_value(wording) -> None:
    """If a client read a newer value whose write had not succeeded, later reads must not see the older one again.

    If there is only one such read, that one is stale.
    """
    lines = ["w4 : [", "w9 :  [", "r4 :   [-]", "r9 :       [-]", "r4 :           [-]"]
    found = _anomaly(*lines, "r4 :               [-]")
    assert (found.kind, len(found.witness)) == ("resurrected value", 6)
    wording(found.summary, "process 3", 9, "0.70", "0.90")
    found = _anomaly(*lines)
    assert (found.kind, len(found.witness)) == ("stale read", 6)
    wording(found.summary, "process 3", 9, "0.90", "process 2", 4)
    assert _status(*lines[:-1], "r4 :        [--]") == "valid"
    assert _status(*lines, "w4 :  [") == "valid"


def test_value_never_written(wording) -> None:
    """A read must not see a value that only a failed write wrote. The witness shows that write."""
    found = _anomaly("w4 : [-]", "r7 :     [-]", "w7!: [---]")
    assert (found.kind, found.witness) == ("value never written", (1, 3, 4, 5))
    wording(found.summary, 7, "process 2", "fail")
    assert _status("w4 : [-]", "r7 :     [-]", "w7 : [---?") == "valid"


def test_future_read(wording) -> None:
    """A read that returned before the first write of its value began cannot have seen it."""
    found = _anomaly("r4 : [-]", "w4 :     [-]")
    assert (found.kind, found.witness) == ("future read", (0, 1, 2))
    wording(found.summary, "process 0", 4, "0.30", "process 1", "0.50")
    assert _status("r4 : [---]", "w4 :    [-]") == "valid"


def test_lost_update_of_two_cas(wording) -> None:
    """Only one of two cas can replace a value that was there once."""
    found = _anomaly("w4   : [-]", "c4>8 :     [--]", "c4>9 :      [--]")
    assert found.kind == "lost update"
    wording(found.summary, 4, "process 0")
    assert _status("w4   : [-]", "c4>8 :     [--]", "c4>9!:      [--]") == "valid"
    assert _status("w4   : [-]", "c4>8 :     [--]", "c8>9 :      [--]") == "valid"
    wording(_anomaly("c->8 : [-]", "c->9 : [-]").summary, "null")


def test_lost_update_of_a_write(wording) -> None:
    """A write is lost if nothing ever saw its value and the old value stays."""
    found = _anomaly("w4 : [-]", "w9 :     [-]", "r4 :         [-]", "r4 :             [-]")
    assert found.kind == "lost update"
    wording(found.summary, 9, 2, 4)
    assert _status("w4 : [-]", "w9 :     [-?", "r4 :         [-]", "r4 :             [-]") == "valid"


def test_cas_on_an_overwritten_value_loses_the_write(wording) -> None:
    """A cas that replaces an overwritten value has lost the newer write, even if a read saw it."""
    lines = ["w4   : [-]", "w9   :     [-]", "r9   :         [-]"]
    found = _anomaly(*lines, "c4>7 :             [-]")
    assert found.kind == "lost update"
    wording(found.summary, "0.70", 4)
    assert _status(*lines, "c9>7 :             [-]") == "valid"


def test_failed_cas_is_evidence_of_what_it_observed(wording) -> None:
    """A failed cas that reports what it saw is a read. Any other failed cas gives no evidence."""
    found = _anomaly("w4     : [-]", "w9     :     [-]", "c7>8!4 :         [-]", "r9     :             [-]")
    assert found.kind == "stale read"
    wording(found.summary, "process 2", 7, 4)
    assert _status("w4     : [-]", "w9     :     [-]", "c7>8!9 :         [-]") == "valid"
    assert _status("w4     : [-]", "c4>8!  :     [-]", "r4     :         [-]") == "valid"


def test_a_read_is_called_a_read_though_a_failed_cas_saw_the_same_value_before() -> None:
    """The sentence names the operation of the witness, not an equal one."""
    stale = _anomaly("w4 : [-]", "c2>3!4 :     [-]", "w9 :         [-]", "r4 :             [-]")
    assert stale.summary.startswith("process 3 read 4 (started")


def test_failed_cas_that_saw_what_it_asked_for(wording) -> None:
    """A cas must not fail if it saw the value that it asked for."""
    found = _anomaly("w4     : [-]", "c4>8!4 :     [-]")
    wording(found.summary, "process 1", 4, "0.70")
    assert _status("w4     : [-]", "w5     :     [-]", "c4>8!5 :     [-]") == "valid"


def test_an_anomaly_without_a_pattern_lists_the_operations(wording) -> None:
    """If no pattern explains what is wrong with an operation, the sentence lists the others."""
    lines = ["w4 : [--]", "w9 : [--]", "r4 :      [---]", "r9 :      [---]"]
    found = _anomaly(*lines)
    assert found.kind == "stale read"
    wording(found.summary, "process 3", 9, "0.60", "1.00", "process 0", 4, "0.10", "0.40", "process 1", "process 2")
    assert _status(*lines[:3], "r9 :   [------]") == "valid"


@pytest.mark.parametrize(
    "lines",
    [
        (),
        ("w4 : [-]",),
        ("w4 : [",),
        ("w4 : [?", "c4>5 : [?", "r- : [?"),
        ("r- : [-]",),
        ("w4!: [-]", "r- : [-]"),
    ],
)
def test_little_histories_are_valid(lines: tuple[str, ...]) -> None:
    """Histories with no operation, one operation, or only unknown outcomes are valid."""
    assert _status(*lines) == "valid"


def test_an_unknown_write_may_take_effect_late() -> None:
    """A write of unknown outcome may take effect at any time after its invocation, but only once."""
    assert _status("w4 : [?", "w9 :    [-]", "r9 :        [-]", "r4 :            [-]") == "valid"
    assert _status("r4 : [-]", "w4 :     [-?") == "invalid"
    assert _status("w4 : [?", "w9 :    [-]", "r4 :     [-------]", "r9 :   [---------]", "r4 : [-------]") == "valid"


def test_each_key_is_reported_once_and_the_first_ten_in_full(wording) -> None:
    """The first ten invalid keys are explained, and the others are counted."""
    events: list[Any] = []
    for key in range(14):
        drawing = draw("w4 : [-]", "w9 :     [-]", "r4 :         [-]" if key else "r9 :         [-]", key=f"k{key}")
        events += drawing.events
    numbered = [msgspec.structs.replace(op, index=at, time=at) for at, op in enumerate(events)]
    verdict = checker_for("cas-register").check(History(numbered))
    assert [anomaly.key for anomaly in verdict.anomalies] == [f"k{key}" for key in range(1, 11)]
    wording(verdict.reasons, 3)


def test_a_rare_kind_is_reported_although_ten_other_keys_came_first() -> None:
    events: list[Any] = []
    for key in range(14):
        events += draw("w4 : [-]", "w9 :     [-]", f"r{4 if key < 13 else 7} :         [-]", key=f"k{key}").events
    numbered = [msgspec.structs.replace(op, index=at, time=at) for at, op in enumerate(events)]
    summary = judge(History(numbered), [checker_for("cas-register")])
    assert {anomaly.kind for anomaly in summary.anomalies} == {"stale read", "value never written"}


@pytest.mark.parametrize(
    ("value", "other"),
    [(True, 1), ([1, {"b": None, "a": False}], [1, {"a": 0, "b": None}]), ("1", 1), ({}, [])],
)
def test_values_are_any_json(value: Any, other: Any) -> None:
    """Values compare as in JSON, where true is not 1, and sentences show them as JSON."""
    write = {"f": "write", "key": {"name": [1]}, "process": 0, "value": value}
    read = {"f": "read", "key": {"name": [1]}, "process": 0}
    for seen, status in ((value, "valid"), (other, "invalid")):
        fields = [{**write, "type": "invoke"}, {**write, "type": "ok"}, {**read, "type": "invoke"}]
        fields.append({**read, "type": "ok", "value": seen})
        history = History([Op(index=at, time=at, **event) for at, event in enumerate(fields)])
        verdict = checker_for("register").check(history)
        assert verdict.status == status
    (anomaly,) = verdict.anomalies
    assert anomaly.key == {"name": [1]}
    assert anomaly.summary.startswith(f"process 0 read {json.dumps(other)} (finished")
