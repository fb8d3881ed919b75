"""Growing sets: each anomaly beside the nearest valid history, and the verdicts of the oracle."""

from __future__ import annotations

import pytest

from kingslayer.addons.histories.objects.full_set import FullSet
from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.checkers import MODELS
from kingslayer.checkers.objects.growing_set import GrowingSet
from kingslayer.history.history import History
from tests.checkers.agreement import agree, agree_with_search, verdict_of
from tests.checkers.drawn_history import draw
from tests.checkers.object_specs import SetSpec

_SPEC = SetSpec(few=True)

ANOMALIES = [
    (
        "element never added",
        ["add 1 : [-]", "read [1,2] :    [-]"],
        ["add 1 : [-]", "add 2 :[-?", "read [1,2] :    [-]"],
        ["process 1", 2, "0.60"],
        2,
    ),
    (
        "element never added",
        ["read [1] : [-]", "add 1 :    [-]"],
        ["read [1] : [--]", "add 1 :   [-]"],
        ["process 0", 1, "0.30", "process 1", "0.40"],
        3,
    ),
    (
        "lost element",
        ["add 1 : [-]", "read [] :    [-]"],
        ["add 1 : [---]", "read [] :    [-]"],
        ["process 0", 1, "0.30", "process 1", "0.40"],
        4,
    ),
    (
        "lost element",
        ["add 1 : [-]", "add 2 :    [-]", "read [2] : [------]"],
        ["add 1 : [-]", "add 2 :  [--]", "read [2] : [------]"],
        ["process 0", 1, "0.30", 2, "0.40", "process 2"],
        5,
    ),
    (
        "element vanished",
        ["add 1 : [", "read [1] : [-]", "read [] :    [-]"],
        ["add 1 : [", "read [1] : [---]", "read [] :    [-]"],
        ["process 1", 1, "0.30", "process 2", "0.40"],
        4,
    ),
    (
        "reads disagree",
        ["add 1 : [", "add 2 : [", "read [1] : [-]", "read [2] : [-]"],
        ["add 1 : [", "add 2 : [", "read [1] : [-]", "read [1,2] : [-]"],
        ["process 2", 1, 2, "process 3"],
        4,
    ),
]


@pytest.mark.parametrize(("kind", "bad", "good", "facts", "events"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(
    kind: str, bad: list[str], good: list[str], facts, events: int, wording
) -> None:
    """Each anomaly is found and explained, and the nearest valid history is valid."""
    (anomaly,) = verdict_of(GrowingSet(), _SPEC, draw(*bad)).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == (kind, events)
    wording(anomaly.summary, *facts)
    assert verdict_of(GrowingSet(), _SPEC, draw(*good)).status == "valid"


@pytest.mark.parametrize("few", [True, False])
@pytest.mark.parametrize("seed", range(2))
def test_random_histories_get_the_oracles_verdict(seed: int, few: bool) -> None:
    """Small histories get the oracle's verdict, with minimal witnesses."""
    agree(GrowingSet(), SetSpec(few=few), seed, 500)


def test_longer_histories_get_the_general_engines_verdict() -> None:
    """Histories of up to 24 operations get the verdict of the general search."""
    agree_with_search(GrowingSet(), MODELS["set"], _SPEC, 50)


def test_values_are_equal_where_json_says_so() -> None:
    """Elements compare as in JSON, where true is not 1. Null is the empty set, and duplicates count once."""
    lines = ["add true : [-]", "add [1,2] : [-]", "read [[1,2],true,true] :    [-]", "read null :[]"]
    assert GrowingSet().check(draw(*lines)).status == "valid"
    assert GrowingSet().check(draw("add 1 : [-]", "read [true] :    [-]")).status == "invalid"


def test_a_read_that_is_no_list_is_an_error(wording) -> None:
    """A read that is not a list is an error, which names the event."""
    with wording.raises(HistoryError, "event 3", 7):
        GrowingSet().check(draw("add 1 : [-]", "read 7 :    [-]"))


def test_an_unknown_operation_is_an_error(wording) -> None:
    """An operation that the checker does not know is an error."""
    with wording.raises(UsageError, "set", "add", "read", "remove"):
        GrowingSet().check(draw("remove 1 : [-]"))


def test_nothing_happened() -> None:
    """An empty history is valid."""
    assert GrowingSet().check(History([])).status == "valid"


@pytest.mark.parametrize(
    ("kind", "bad", "good"),
    [
        ("lost element", ["add 1 : [-]", "read [] :    [-]"], ["add 1 :  [-]", "add 2 : [-]", "read [2] : [--]"]),
        (
            "lost element",
            ["add 1 : [-]", "add 2 : [-]", "read [2] :    [-]"],
            ["add 1 : [-]", "add 2 : [-]", "read [2] :    [-]", "read [1,2] :       [-]"],
        ),
        (
            "element vanished",
            ["add 1 : [", "read [1] : [-]", "read [] :    [-]"],
            ["add 1 : [", "add 2 : [", "read [1] : [-]", "read [2] :  [-]"],
        ),
        ("duplicate element", ["add 1 : [-]", "read [1,1] :    [-]"], ["add 1 : [-]", "read [1] :    [-]"]),
    ],
)
def test_a_full_set_may_be_read_late(kind: str, bad: list[str], good: list[str]) -> None:
    """Only what the last read lacks is lost."""
    assert [anomaly.kind for anomaly in FullSet().check(draw(*bad)).anomalies] == [kind]
    assert FullSet().check(draw(*good)).status == "valid"
