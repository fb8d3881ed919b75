"""The models that follow checkers of Jepsen: set-final, set-full, total-queue, and kafka in Jepsen's form."""

from __future__ import annotations

from itertools import product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.api.errors import HistoryError
from kingslayer.checkers import checker_for
from kingslayer.history.history import History
from kingslayer.history.op import Op
from tests.checkers.models.test_examples_of_the_page import history


def result(model: str, given: History) -> str:
    """Return the kind of the first anomaly, or else the status."""
    verdict = checker_for(model).check(given)
    return verdict.anomalies[0].kind if verdict.anomalies else verdict.status


@pytest.mark.parametrize(
    ("example", "final", "full"),
    [
        ("add 1; read → []; read → [1]", "valid", "valid"),
        ("add 1; add 2; read → [2]", "lost element", "lost element"),
        ("add 1; read → [1,2]", "element never added", "element never added"),
        ("add 1; read → [1,2]; read → [1]", "valid", "element never added"),
        ("add 1; fail add 2; read → [1,2]", "valid", "element never added"),
        ("add 1; info add 2; read → [1,2]; read → [1]", "valid", "element vanished"),
        ("add 1; read → [1,1]", "valid", "duplicate element"),
        ("add 1; add 2 & read → [1]", "unknown", "valid"),
        ("add 1; read → null", "unknown", "lost element"),
        ("read → [1]", "element never added", "element never added"),
        ("add 1", "unknown", "unknown"),
    ],
)
def test_sets_without_linearizability(example: str, final: str, full: str) -> None:
    """set-final looks at the last read alone, and set-full at all of them."""
    assert (result("set-final", history(example)), result("set-full", history(example))) == (final, full)


@pytest.mark.parametrize(
    ("example", "expected"),
    [
        ("enqueue 1; enqueue 2; dequeue → 2; drain → [1,2,1]", "valid"),
        ("enqueue 1; enqueue 2; drain → [2]", "lost element"),
        ("enqueue 1; enqueue 1; dequeue → 1; dequeue → null", "lost element"),
        ("enqueue 1; drain → null", "lost element"),
        ("enqueue 1; enqueue 2; dequeue → 2", "unknown"),
        ("enqueue 1 & drain → []", "unknown"),
        ("enqueue 1; info dequeue; drain → []", "unknown"),
        ("enqueue 1; enqueue 2; info dequeue; drain → []", "lost element"),
        ("enqueue 1; enqueue 2; info drain; drain → []", "unknown"),
        ("info enqueue 1; info enqueue 2; fail enqueue 3; drain → [2,3]", "valid"),
        ("enqueue 1; drain → [1,2]", "never enqueued"),
    ],
)
def test_a_queue_delivers_at_least_once(example: str, expected: str) -> None:
    """A value is lost only if it can be nowhere else."""
    assert result("total-queue", history(example)) == expected


@given(st.lists(st.sampled_from(["enqueue", "info enqueue", "dequeue", "again", "info dequeue"]), max_size=8))
def test_a_correct_queue_is_never_accused(steps: list[str]) -> None:
    """A correct queue passes whether the operations of unknown outcome took effect or not."""
    for puts, takes in product((True, False), repeat=2):
        queue, told = list[int](), []
        for number, step in enumerate(steps):
            if step.endswith("enqueue"):
                queue += [number] if puts or step == "enqueue" else []
                told.append(f"{step} {number}")
                continue
            told.append(step if step == "info dequeue" else f"dequeue → {queue[0] if queue else 'null'}")
            queue = queue[1:] if step == "dequeue" or (takes and step != "again") else queue
        expected = ("valid", "unknown") if takes and "info dequeue" in steps else ("valid",)
        assert result("total-queue", history("; ".join([*told, f"drain → {queue}"]))) in expected


def test_a_drain_returns_a_list(wording) -> None:
    """Anything else is an error of the file."""
    with wording.raises(HistoryError, "event 3", "drain"):
        result("total-queue", history("enqueue 1; drain → 1"))


def log(*steps: tuple[str, str, Any]) -> History:
    """Return the sends of a, b and c to the offsets 0, 1 and 2 of key 7, and more operations of one process."""
    events: list[Op] = []
    sends = [("ok", "send", [[":send", 7, [offset, message]]]) for offset, message in enumerate("abc")]
    for outcome, f, value in (*sends, *steps):
        events.append(Op(len(events), 0, 0, "invoke", f, value=None if outcome == "ok" else value))
        events.append(Op(len(events), 0, 0, outcome, f, value=value))  # type: ignore[arg-type]
    return History(events)


def poll(*offsets: int) -> tuple[str, str, Any]:
    """Return a poll as a file of EDN gives it."""
    pairs = " ".join(f'[{offset} "{"abcd"[offset]}"]' for offset in offsets)
    return "ok", "poll", [[":poll", f"#{{7 [{pairs}]}}"]]


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([poll(0), poll(), poll(1, 2)], "valid"),
        ([poll(0, 1)], "unknown"),
        ([poll(1, 2)], "message skipped"),
        ([poll(0), poll(2), ("ok", "assign", [7]), poll(1)], "message skipped"),
        ([poll(0), ("info", "poll", [[":poll"]]), poll(2), ("ok", "assign", [7]), poll(1)], "valid"),
        ([poll(0, 1), poll(1, 2)], "offsets went back"),
        ([("ok", "subscribe", [7]), poll(0, 1), poll(1, 2)], "valid"),
        ([("fail", "txn", [[":poll"], [":send", 7, "d"]]), poll(0, 1, 2, 3)], "element never appended"),
        ([("info", "txn", [[":poll"], [":send", 7, "d"]]), poll(0, 1, 2, 3)], "valid"),
        ([("ok", "send", [[":send", 7, "d"]]), ("fail", "send", [[":send", 7, "d"]]), poll(0, 1, 2, 3)], "valid"),
    ],
)
def test_logs_as_jepsen_writes_them(steps: list[Any], expected: str) -> None:
    """A poll goes on where the last one ended, unless the consumer may have moved."""
    assert result("kafka", log(*steps)) == expected


@pytest.mark.parametrize("value", [5, [[":seek", 7]], [[":poll", [1]]], [[":send", 7, ["x", 1]]]])
def test_other_operations_on_logs_are_refused(value: Any, wording) -> None:
    """The message shows the form."""
    with wording.raises(HistoryError, "event 7", "txn"):
        result("kafka", log(("ok", "txn", value)))
