"""Stacks, priority queues and unordered queues: each anomaly beside its valid twin, and the oracle's verdict."""

from __future__ import annotations

from typing import Any

import pytest

from kingslayer.checkers import MODELS, checker_for
from kingslayer.history.history import History
from kingslayer.history.op import Op
from tests.checkers.agreement import agree, agree_with_search, verdict_of
from tests.checkers.drawn_history import draw
from tests.checkers.model_specs import PriorityQueueSpec
from tests.checkers.object_specs import QueueSpec, StackSpec, UnorderedQueueSpec

SPECS = {"stack": StackSpec(), "priority-queue": PriorityQueueSpec(), "unordered-queue": UnorderedQueueSpec()}

ANOMALIES = [
    (
        "stack",
        "popped out of order",
        ["push 1 : [-]", "push 2 :    [-]", "pop 1 :       [-]", "pop 2 :          [-]"],
        ["push 1 : [-]", "push 2 :    [-]", "pop 1 :       [----]", "pop 2 :          [-]"],
    ),
    (
        "stack",
        "popped twice",
        ["push 1 : [-]", "pop 1 :    [-]", "pop 1 :       [-]"],
        ["push 1 : [-]", "pop 1 :    [-]"],
    ),
    ("stack", "element missed", ["push 1 : [-]", "pop :    [-]"], ["push 1 : [--]", "pop :   [-]"]),
    (
        "priority-queue",
        "dequeued out of order",
        ["enqueue 1 : [-]", "enqueue 2 : [-]", "dequeue 2 :    [-]", "dequeue 1 :       [-]"],
        ["enqueue 1 : [-]", "enqueue 2 : [-]", "dequeue 2 :    [---]", "dequeue 1 :      [-]"],
    ),
    (
        "unordered-queue",
        "element missed",
        ["enqueue 1 : [-]", "enqueue 2 : [-]", "dequeue 2 :    [-]", "dequeue :       [-]"],
        ["enqueue 1 : [-]", "enqueue 2 : [-]", "dequeue 2 :    [-]", "dequeue :       [-]", "dequeue 1 :      [-]"],
    ),
]


@pytest.mark.parametrize(("model", "kind", "bad", "good"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(model: str, kind: str, bad: list[str], good: list[str]) -> None:
    """An anomaly is named, with a witness that the oracle confirms; the nearest valid history is valid."""
    (anomaly,) = verdict_of(checker_for(model), SPECS[model], draw(*bad)).anomalies
    assert anomaly.kind == kind
    assert verdict_of(checker_for(model), SPECS[model], draw(*good)).status == "valid"


@pytest.mark.parametrize("model", SPECS)
def test_random_histories_get_the_oracles_verdict(model: str) -> None:
    """The histories have empty and unknown removals. Each witness is a minimal proof."""
    agree(checker_for(model), SPECS[model], 1, 1_000)


@pytest.mark.parametrize("model", ["stack", "priority-queue"])
def test_longer_histories_get_the_general_engines_verdict(model: str) -> None:
    """Histories of up to 24 operations are decided as by the general search."""
    agree_with_search(checker_for(model), MODELS[model], SPECS[model], 50)


def drained(model: str, values: list[Any], *enqueued: int) -> str:
    """Return the verdict on some enqueues and a drain after them."""
    events: list[Op] = []
    for value in enqueued:
        events.append(Op(len(events), len(events), 0, "invoke", "enqueue", value=value))
        events.append(Op(len(events), len(events), 0, "ok", "enqueue", value=value))
    events.append(Op(len(events), len(events), 1, "invoke", "drain"))
    events.append(Op(len(events), len(events), 1, "ok", "drain", value=values))
    return checker_for(model).check(History(events)).status


@pytest.mark.parametrize("model", ["unordered-queue", "fifo-queue", "priority-queue"])
def test_a_drain_takes_everything_out(model: str) -> None:
    """What a drain returns was dequeued, and what it does not return was lost."""
    assert drained(model, [1, 2], 1, 2) == "valid"
    assert drained(model, [1], 1, 2) == "invalid"
    assert drained(model, [1, 2, 3], 1, 2) == "invalid"


def test_the_order_of_a_queue_does_not_matter_to_an_unordered_one() -> None:
    """What is out of order in a FIFO queue is right in an unordered one."""
    history = draw("enqueue 1 : [-]", "enqueue 2 :    [-]", "dequeue 2 :       [-]", "dequeue 1 :          [-]")
    assert verdict_of(checker_for("fifo-queue"), QueueSpec(), history).status == "invalid"
    assert verdict_of(checker_for("unordered-queue"), SPECS["unordered-queue"], history).status == "valid"
