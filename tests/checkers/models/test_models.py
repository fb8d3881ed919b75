"""The anomalies of each model of the general search, and models of users."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.addons.histories.conventions import CONVERGENT
from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.checkers import MODEL_NAMES, MODELS, Linearizable, ModelOp, checker_for, model
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Verdict

_DOCS = Path(__file__).parents[3] / "docs"

Call = tuple[int, str, Any, Any]
"""Process, f, what was asked, and what was answered; or "?" for an unknown outcome."""


def _one_by_one(*calls: Call) -> History:
    """Return a history in which each call begins after the one before has returned."""
    events: list[Op] = []
    for process, f, asked, answer in calls:
        lost = answer == "?"
        events.append(Op(len(events), len(events) * 10**8, process, "invoke", f, value=asked))
        value = asked if lost else answer
        events.append(Op(len(events), len(events) * 10**8, process, "info" if lost else "ok", f, value=value))
    return History(events, "calls")


def _check(name: str, *calls: Call) -> Verdict:
    return checker_for(name).check(_one_by_one(*calls))


def _acquire(process: int) -> Call:
    return (process, "acquire", None, None)


def _release(process: int) -> Call:
    return (process, "release", None, None)


SUBMIT: Call = (0, "submit", None, None)

ANOMALIES: dict[str, tuple[str, str, list[Call], list[Call]]] = {
    "two hold a semaphore of one": (
        "semaphore:1",
        "double grant",
        [(1, "acquire", None, None), (2, "acquire", None, None)],
        [(1, "acquire", None, None), (1, "release", None, "?"), (2, "acquire", None, None)],
    ),
    "more permits than there are": (
        "semaphore:3",
        "double grant",
        [(1, "acquire", 2, 2), (2, "acquire", 2, 2)],
        [(1, "acquire", 2, 2), (2, "acquire", None, None)],
    ),
    "more given back than held": (
        "semaphore:3",
        "released without holding",
        [(1, "acquire", 1, 1), (2, "release", 2, 2)],
        [(1, "acquire", 2, 2), (2, "release", 2, 2)],
    ),
    "held by another, although by nobody else twice": (
        "reentrant-mutex",
        "double grant",
        [
            (1, "acquire", None, None),
            (1, "acquire", None, None),
            (1, "release", None, None),
            (2, "acquire", None, None),
        ],
        [
            (1, "acquire", None, None),
            (1, "acquire", None, None),
            (1, "release", None, None),
            (1, "release", None, None),
        ],
    ),
    "the greater one came out": (
        "priority-queue",
        "dequeued out of order",
        [(1, "enqueue", 1, 1), (1, "enqueue", 2, 2), (2, "dequeue", None, 2)],
        [(1, "enqueue", 1, 1), (1, "enqueue", 2, 2), (3, "dequeue", None, "?"), (2, "dequeue", None, 2)],
    ),
    "one that nobody put in": (
        "priority-queue",
        "never enqueued",
        [(1, "enqueue", 1, 1), (2, "dequeue", None, 7)],
        [(1, "enqueue", 7, "?"), (2, "dequeue", None, 7)],
    ),
    "one came out twice": (
        "priority-queue",
        "dequeued twice",
        [(1, "enqueue", [1, 2], None), (2, "dequeue", None, [1, 2]), (3, "dequeue", None, [1, 2])],
        [(1, "enqueue", [1, 2], None), (2, "dequeue", None, [1, 2]), (3, "dequeue", None, None)],
    ),
    "found empty": (
        "priority-queue",
        "element missed",
        [(1, "enqueue", 1, 1), (2, "dequeue", None, None)],
        [(1, "enqueue", 1, "?"), (2, "dequeue", None, None)],
    ),
    "two workers at one epoch": (
        "task",
        "double claim",
        [SUBMIT, (1, "claim", None, 1), (2, "claim", None, 1)],
        [SUBMIT, (1, "claim", None, 1), (2, "claim", None, 2)],
    ),
    "completed after it was taken away": (
        "task",
        "stale completion",
        [SUBMIT, (1, "claim", None, 1), (2, "claim", None, 2), (1, "complete", 1, 1)],
        [SUBMIT, (1, "claim", None, 1), (2, "claim", None, 2), (2, "complete", 2, 2)],
    ),
    "submitted again": (
        "task",
        "submitted twice",
        [SUBMIT, (1, "submit", None, None)],
        [(0, "submit", None, "?"), (1, "submit", None, None)],
    ),
    "an old status": (
        "task",
        "stale status",
        [SUBMIT, (1, "claim", None, 1), (1, "fail", 1, 1), (2, "status", None, "claimed")],
        [SUBMIT, (1, "claim", None, 1), (1, "fail", 1, "?"), (2, "status", None, "claimed")],
    ),
    "half of a write": (
        "multi-register",
        "not linearizable",
        [(1, "write", {"x": 1, "y": 1}, None), (2, "read", None, {"x": 1, "y": None})],
        [(1, "write", {"x": 1}, None), (2, "read", None, {"x": 1, "y": None})],
    ),
}


@pytest.mark.parametrize("what", ANOMALIES)
def test_an_anomaly_and_its_valid_twin(what: str) -> None:
    """Each anomaly has its kind and a sentence that names its processes, and the nearest valid history is valid."""
    name, kind, bad, good = ANOMALIES[what]
    (anomaly,) = _check(name, *bad).anomalies
    assert anomaly.kind == kind
    for index in anomaly.witness:
        assert f"process {_one_by_one(*bad).events[index].process} " in f"{anomaly.summary} "
    assert _check(name, *good).status == "valid"


def test_the_sentence_tells_who_did_what_and_when(wording) -> None:
    """The sentence names the impossible operation first, then those that make it impossible, with their times."""
    (anomaly,) = _check("task", SUBMIT, (1, "claim", None, 1), (2, "claim", None, 1)).anomalies
    wording(anomaly.summary, "process 2", 1, "0.40", "0.50", "process 0", "0.00", "0.10", "process 1", "0.20", "0.30")


@pytest.mark.parametrize(
    ("name", "calls", "facts"),
    [
        ("multi-register", [(1, "write", 7, 7)], [7]),
        ("semaphore:2", [(1, "acquire", 0, 0)], [0]),
        ("priority-queue", [(1, "enqueue", "a", "a")], ['"a"']),
        ("task", [(1, "claim", None, "x")], ["claim", "x"]),
        ("task", [(1, "status", None, 5)], ["status", 5]),
    ],
)
def test_a_value_that_a_model_cannot_read_is_an_error(name: str, calls: list[Call], facts, wording) -> None:
    """The error names the event and the value."""
    with wording.raises(HistoryError, "event", *facts):
        _check(name, *calls)


@pytest.mark.parametrize("name", MODEL_NAMES)
def test_every_model_has_its_checker(name: str) -> None:
    """Every model name gives a checker that accepts limits, and finds no anomaly in an empty history."""
    checker = checker_for(name.replace(":N", ":2"), time_limit_s=5.0)
    assert checker.check(_one_by_one()).status == (
        "unknown" if name in ("bank", "kafka", "lock", "election", "task-claim", *CONVERGENT) else "valid"
    )


def test_a_semaphore_has_permits(wording) -> None:
    """A semaphore without permits is an error."""
    with wording.raises(UsageError, 0):
        checker_for("semaphore:0")


def test_the_documented_model_works(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Any) -> None:
    """The code in docs/addons/histories.md runs as it is, and finds an invalid stack."""
    code = "\n".join(re.findall(r"```python\n(.*?)```", (_DOCS / "addons/histories.md").read_text(), re.DOTALL))
    monkeypatch.chdir(tmp_path)
    pushes: list[Call] = [(1, "push", [1], None), (1, "push", [2], None)]
    for pops, status in (([[2], [1]], "valid"), ([[1]], "invalid"), (["?", [1]], "valid")):
        calls = [(2 + number, "pop", None, answer) for number, answer in enumerate(pops)]
        lines = [msgspec.json.encode(op) for op in _one_by_one(*pushes, *calls).events]
        (tmp_path / "history.jsonl").write_bytes(b"\n".join(lines) + b"\n")
        exec(compile(code, "addons/histories.md", "exec"), {})
        assert capsys.readouterr().out.split("\n")[0] == status


def test_values_reach_a_users_step_as_json() -> None:
    """`step` gets JSON values, with tuples in place of lists."""
    asked: list[Any] = []

    def step(state: Any, op: Any) -> Any:
        asked.append((op.value, op.result))
        return state

    history = _one_by_one((1, "do", [True, {"a": [1]}], None), (1, "do", 1, True), (2, "do", None, "?"))
    assert Linearizable(model("any", 0, step, unknown="lost")).check(history).status == "valid"
    assert asked == [((True, {"a": (1,)}), None), (1, True), (None, "lost")]


@pytest.mark.parametrize(
    ("written", "x", "y", "status"),
    [("ok", 1, 2, "valid"), ("ok", 1, None, "invalid"), ("?", None, None, "valid"), ("?", None, 2, "invalid")],
)
def test_transactions_of_several_registers_are_atomic(written: str, x: object, y: object, status: str) -> None:
    """A read sees all writes of a transaction, or none of them if its outcome is unknown."""
    writes = [["write", "x", 1], ["write", "y", 2]]
    read = (1, "txn", [["read", "x", None], ["read", "y", None]], [["read", "x", x], ["read", "y", y]])
    assert _check("multi-register", (0, "txn", writes, "?" if written == "?" else writes), read).status == status


@given(st.lists(st.tuples(st.sampled_from(["get", "put", "append"]), st.text("ab", max_size=4)), unique=True))
def test_a_lost_write_of_kv_matters_as_long_as_a_read_shows_it(steps):
    """The search may forget it only afterwards."""
    kinds = [ModelOp(*step) for step in steps]
    until = MODELS["kv"].useful_until(kinds, range(len(kinds)), [op.f != "get" for op in kinds])
    for op, last in zip(kinds, until, strict=True):
        shown = [row for row, read in enumerate(kinds) if read.f == "get" != op.f and op.value in read.value]
        assert last >= max(shown, default=-1)


def test_a_micro_operation_that_begins_with_a_list_is_an_error() -> None:
    parts = [[["read"], "x", 1]]
    with pytest.raises(HistoryError, match="txn"):
        _check("multi-register", (0, "txn", parts, parts))
