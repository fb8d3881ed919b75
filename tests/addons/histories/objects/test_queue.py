"""FIFO queues: each anomaly beside the nearest valid history, and the verdicts of the oracle."""

from __future__ import annotations

import pytest

from kingslayer.addons.histories.objects.fifo_queue import FifoQueue
from kingslayer.api.errors import HistoryError
from kingslayer.checkers import MODELS
from kingslayer.history.history import History
from tests.checkers.agreement import agree, agree_with_search, verdict_of
from tests.checkers.drawn_history import draw
from tests.checkers.object_specs import QueueSpec

_SPEC = QueueSpec()

ANOMALIES = [
    (
        "never enqueued",
        ["enqueue 1 : [-]", "dequeue 2 :    [-]"],
        ["enqueue 1 : [-]", "enqueue 2 : [", "dequeue 2 :    [-]"],
        ["process 1", 2, "0.60", "enqueue"],
        2,
    ),
    (
        "never enqueued",
        ["dequeue 1 : [-]", "enqueue 1 :    [-]"],
        ["dequeue 1 : [--]", "enqueue 1 :  [-]"],
        ["process 0", 1, "0.30", "enqueue", "process 1", "0.40"],
        3,
    ),
    (
        "dequeued twice",
        ["enqueue 1 : [-]", "dequeue 1 :    [-]", "dequeue 1 :       [-]"],
        ["enqueue 1 : [-]", "dequeue 1 :    [-]", "dequeue 1 :       [-?"],
        ["process 1", 1, "0.60", "process 2", "0.90"],
        4,
    ),
    (
        "dequeued out of order",
        ["enqueue 1 : [-]", "enqueue 2 :    [-]", "dequeue 2 :       [-]", "dequeue 1 :          [-]"],
        ["enqueue 1 : [-]", "enqueue 2 :    [-]", "dequeue 2 :       [-]", "dequeue 1 :        [---]"],
        ["process 0", 1, "0.30", "process 1", 2, "0.40", "process 2", "0.90", "process 3", "1.00"],
        6,
    ),
    (
        "lost element",
        ["enqueue 1 : [-]", "enqueue 2 :    [-]", "dequeue 2 :       [-]"],
        ["enqueue 1 : [-]", "enqueue 2 :    [-]", "dequeue 2 :       [-]", "dequeue : [-?"],
        ["process 2", 2, "0.90", 1, "0.30", "process 1", "0.40"],
        5,
    ),
    (
        "element missed",
        ["enqueue 1 : [-]", "dequeue :    [-]", "dequeue 1 :       [-]"],
        ["enqueue 1 : [-]", "dequeue :    [-]", "dequeue 1 :     [---]"],
        ["process 1", "0.40", "0.60", "process 0", 1],
        4,
    ),
]


@pytest.mark.parametrize(("kind", "bad", "good", "facts", "events"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(
    kind: str, bad: list[str], good: list[str], facts, events: int, wording
) -> None:
    """Each anomaly is found and explained, and the nearest valid history is valid."""
    (anomaly,) = verdict_of(FifoQueue(), _SPEC, draw(*bad)).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == (kind, events)
    wording(anomaly.summary, *facts)
    assert verdict_of(FifoQueue(), _SPEC, draw(*good)).status == "valid"


def test_an_unknown_dequeue_takes_one_value_and_not_two(wording) -> None:
    """One dequeue of unknown outcome cannot have taken two lost values."""
    lines = [
        "enqueue 1 : [-]",
        "enqueue 2 :    [-]",
        "enqueue 3 :       [-]",
        "dequeue : [-?",
        "dequeue 3 :          [-]",
    ]
    (anomaly,) = verdict_of(FifoQueue(), _SPEC, draw(*lines)).anomalies
    assert anomaly.kind == "lost element"
    wording(anomaly.summary, 1, "dequeue")
    assert verdict_of(FifoQueue(), _SPEC, draw(*lines, "dequeue : [")).status == "valid"


def test_an_emptiness_is_proved_by_a_chain_of_values() -> None:
    """The witness of a wrong empty dequeue has the fewest values that were in the queue all that time."""
    lines = [
        "enqueue 1 : []",
        "dequeue :    [------]",
        "enqueue 2 :    []",
        "dequeue 1 :       []",
        "enqueue 3 :       []",
    ]
    (anomaly,) = verdict_of(FifoQueue(), _SPEC, draw(*lines)).anomalies
    assert anomaly.kind == "element missed"
    assert len(anomaly.witness) == 6


@pytest.mark.parametrize("seed", range(2))
def test_random_histories_get_the_oracles_verdict(seed: int) -> None:
    """Small histories get the oracle's verdict, with minimal witnesses."""
    agree(FifoQueue(), _SPEC, seed, 1_000)


def test_longer_histories_get_the_general_engines_verdict() -> None:
    """Histories of up to 24 operations get the verdict of the general search."""
    agree_with_search(FifoQueue(), MODELS["fifo-queue"], _SPEC, 50)


def test_values_that_come_twice_are_left_to_the_general_engine() -> None:
    """If a value was enqueued twice, the general search decides."""
    history = draw("enqueue 1 : [-]", "enqueue 1 :    [-]", "dequeue 1 :       [-]", "dequeue 1 :          [-]")
    verdict = FifoQueue().check(history)
    assert (verdict.status, verdict.engine) == ("valid", "forward search")


def test_null_cannot_be_enqueued(wording) -> None:
    """It is an error to enqueue null, because a dequeue of null means that the queue was empty."""
    with wording.raises(HistoryError, "null", "enqueue"):
        FifoQueue().check(draw("enqueue : [-]"))


def test_nothing_happened() -> None:
    """An empty history is valid."""
    assert FifoQueue().check(History([])).status == "valid"
