"""Growing lists: each anomaly beside the nearest valid history, and the verdicts of the oracle."""

from __future__ import annotations

import pytest

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.checkers import MODELS, checker_for
from kingslayer.checkers.objects.append import Append
from kingslayer.history.history import History
from tests.checkers.agreement import agree, agree_with_search, verdict_of
from tests.checkers.drawn_history import draw
from tests.checkers.object_specs import AppendSpec

_SPEC = AppendSpec()

ANOMALIES = [
    (
        "element never appended",
        ["append 1 : [-]", "read [1,2] :    [-]"],
        ["append 1 : [-]", "append 2 :[-?", "read [1,2] :    [-]"],
        ["process 1", 2, "0.60"],
        2,
    ),
    (
        "element never appended",
        ["read [1] : [-]", "append 1 :    [-]"],
        ["read [1] : [--]", "append 1 :   [-]"],
        ["process 0", 1, "0.30", "process 1", "0.40"],
        3,
    ),
    (
        "duplicate element",
        ["append 1 : [-]", "read [1,1] :    [-]"],
        ["append 1 : [-]", "read [1] :    [-]"],
        ["process 1", 1, "0.60"],
        2,
    ),
    (
        "inconsistent order",
        ["append 1 : [--]", "append 2 : [--]", "read [1,2] :     [-]", "read [2,1] :     [-]"],
        ["append 1 : [--]", "append 2 : [--]", "read [1,2] :     [-]", "read [1,2] :     [-]"],
        ["process 2", 1, "process 3", 2],
        4,
    ),
    (
        "inconsistent order",
        ["append 1 : [-]", "append 2 :    [-]", "read [2,1] :       [-]"],
        ["append 1 : [-]", "append 2 :  [---]", "read [2,1] :       [-]"],
        ["process 0", 1, "0.30", "process 1", 2, "0.40", "process 2"],
        5,
    ),
    (
        "stale read",
        ["append 1 : [", "read [1] : [-]", "read [] :    [-]"],
        ["append 1 : [", "read [1] : [---]", "read [] :    [-]"],
        ["process 1", 1, "0.30", "process 2", "0.40"],
        4,
    ),
    (
        "stale read",
        ["append 1 : [-]", "read [] :    [-]", "read [1] :     [--]"],
        ["append 1 : [---]", "read [] :    [-]", "read [1] :     [--]"],
        ["process 0", 1, "0.30", "process 1", "0.40"],
        4,
    ),
    (
        "lost append",
        ["append 1 : [-]", "read [] :    [-]"],
        ["append 1 : [-?", "read [] :    [-]"],
        ["process 0", 1, "0.30", "process 1", "0.40"],
        4,
    ),
    (
        "lost append",
        ["append 1 : [-]", "append 2 :    [-]", "read [2] : [------]"],
        ["append 1 : [-]", "append 2 :  [--]", "read [2] : [------]"],
        ["process 0", 1, "0.30", "process 1", 2, "0.40", "process 2"],
        5,
    ),
]


@pytest.mark.parametrize(("kind", "bad", "good", "facts", "events"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(
    kind: str, bad: list[str], good: list[str], facts, events: int, wording
) -> None:
    """Each anomaly is found and explained, and the nearest valid history is valid."""
    (anomaly,) = verdict_of(Append(), _SPEC, draw(*bad)).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == (kind, events)
    wording(anomaly.summary, *facts)
    assert verdict_of(Append(), _SPEC, draw(*good)).status == "valid"


@pytest.mark.parametrize("seed", range(2))
def test_random_histories_get_the_oracles_verdict(seed: int) -> None:
    """Small histories get the oracle's verdict, with minimal witnesses."""
    agree(Append(), _SPEC, seed, 1_500)


def test_an_element_that_was_appended_twice_is_left_to_the_general_engine() -> None:
    """Histories with repeated elements get the oracle's verdict by the general search."""
    verdicts = agree(Append(), AppendSpec(distinct=False), 5, 150)
    assert any("forward search" in verdict.engine for verdict in verdicts)


def test_longer_histories_get_the_general_engines_verdict() -> None:
    """Histories of up to 24 operations get the verdict of the general search."""
    agree_with_search(Append(), MODELS["append"], _SPEC, 30)


def test_values_are_equal_where_json_says_so() -> None:
    """Elements compare as in JSON, where true is not 1, and null is the empty list."""
    lines = ["append true : [-]", "append [1,2] :    [-]", "read [true,[1,2]] :       [-]", "read null :[]"]
    assert Append().check(draw(*lines)).status == "valid"
    assert Append().check(draw("append 1 : [-]", "read [true] :    [-]")).status == "invalid"


def test_a_read_that_is_no_list_is_an_error(wording) -> None:
    """A read that is not a list is an error, which names the event."""
    with wording.raises(HistoryError, "event 3", 7):
        Append().check(draw("append 1 : [-]", "read 7 :    [-]"))


def test_an_unknown_operation_is_an_error(wording) -> None:
    """An operation that the checker does not know is an error."""
    with wording.raises(UsageError, "append", "read", "remove"):
        Append().check(draw("remove 1 : [-]"))


def test_nothing_happened() -> None:
    """An empty history is valid."""
    assert checker_for("append").check(History([])).status == "valid"
