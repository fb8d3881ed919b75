"""A failed operation whose value was read: the witness shows it, and the sentence names the two possible culprits."""

from __future__ import annotations

import pytest

from kingslayer.checkers import Linearizable, checker_for, model
from kingslayer.checkers.models import ModelOp
from tests.checkers.drawn_history import draw

BLAMED = {
    "register": (["write 1 : [-]", "write 7!:    [-]", "read 7 :       [-]"], ["write", 7, "process 1"]),
    "cas-register": (["write 1 : [-]", "c1>7 !:    [-]", "read 7 :       [-]"], ["cas", 1, 7, "process 1"]),
    "set": (["add 1 : [-]", "add 7!:    [-]", "read [1,7] :       [-]"], ["add", 7, "process 1"]),
    "append": (["append 1 : [-]", "append 7!:    [-]", "read [1,7] :       [-]"], ["append", 7, "process 1"]),
    "fifo-queue": (["enqueue 7!:    [-]", "dequeue 7 :       [-]"], ["enqueue", 7, "process 0"]),
    "kv": (['append "ab" : [-]', 'append "cd"!:    [-]', 'get "abcd" :       [-]'], ["append", '"cd"', "process 1"]),
}


@pytest.mark.parametrize("name", BLAMED)
def test_a_failed_write_that_was_read_is_shown(name: str, wording) -> None:
    """Either the database or the client is wrong, and the events of the failed write are in the witness."""
    lines, facts = BLAMED[name]
    history = draw(*lines)
    (anomaly,) = checker_for(name).check(history).anomalies
    wording(anomaly.summary, *facts, "failed")
    failed = next(op for op in history.events if op.type == "fail")
    assert {failed.index - 1, failed.index} <= set(anomaly.witness)


@pytest.mark.parametrize(
    ("name", "lines"),
    [
        ("counter", ["add 1 : [-]", "add 1!:    [-]", "read 3 :       [-]"]),
        ("cas-register", ["c1>2!: [-]", "read 2 :    [-]"]),
        ("kv", ['put "bb" : [-]', 'put "a"!:    [-]', 'get "bba" :       [-]']),
        ("register", ["w1 : [-]", "w7!:    [-]", "w7 :       [-]", "w1 :          [-]", "r7 :             [-]"]),
        ("register", ["write 1 : [-]", "write 8!:    [-]", "read 7 :       [-]"]),
        ("register", ["write 1 : [-]", "read 7 :       [-]", "write 7!:          [-]"]),
    ],
)
def test_other_failed_writes_are_not_blamed(name: str, lines: list[str]) -> None:
    """Another write may have written the value, or the failed one cannot have led to it, or came later."""
    (anomaly,) = checker_for(name).check(draw(*lines)).anomalies
    assert "`fail`" not in anomaly.summary


def test_models_of_users_blame_failed_operations_too() -> None:
    """The general search explains a model that it does not know in the same way."""

    def step(state: int, op: ModelOp) -> int | None:
        return max(state, op.value) if op.f == "raise" else state if op.result in (None, state) else None

    history = draw("raise 3 : [-]", "raise 9!:    [-]", "read 9 :       [-]")
    (anomaly,) = Linearizable(model("maximum", 0, step)).check(history).anomalies
    assert "The raise of 9 by process 1 failed" in anomaly.summary


@pytest.mark.parametrize("name", ["mutex", "owner-mutex"])
def test_a_failed_release_may_explain_a_double_grant(name: str, wording) -> None:
    """The sentence names it, and says what is wrong then. A release before the first grant explains nothing."""
    grant, release = "0 acquire :   [-]", "0 release!:      [-]"
    (anomaly,) = checker_for(name).check(draw(grant, release, "1 acquire :         [-]")).anomalies
    wording(anomaly.summary, "process 0")
    assert len(anomaly.witness) == 6
    (anomaly,) = checker_for(name).check(draw("0 release!: []", grant, "1 acquire :         [-]")).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == ("double grant", 4)


def test_a_mutex_that_was_granted_too_often_is_explained_by_counting(wording) -> None:
    """If grants overlap, none of them is the wrong one."""
    history = draw("acquire : [-]", "acquire : [-]", "acquire : [-]", "release : [-]")
    (anomaly,) = checker_for("mutex").check(history).anomalies
    wording(anomaly.summary, 3, 1)


def test_a_failed_addition_may_explain_a_counter_that_is_too_high(wording) -> None:
    """A failed addition explains no counter that is too low."""
    high, low = (
        checker_for("counter").check(draw("add 1 : [-]", "add 1!: [-]", f"read {value} :     [-]")).anomalies[0]
        for value in (2, 0)
    )
    wording(high.summary, "process 1", "failed")
    assert "failed" not in low.summary
