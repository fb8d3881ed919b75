"""Unique ids: each anomaly beside the nearest valid history, and the verdicts of the oracle."""

from __future__ import annotations

import pytest

from kingslayer.addons.maelstrom.checkers.unique_ids import GrowingIds, UniqueIds
from kingslayer.api.errors import HistoryError
from kingslayer.history.history import History
from tests.checkers.agreement import agree, verdict_of
from tests.checkers.drawn_history import draw
from tests.checkers.object_specs import IdsSpec

ANOMALIES = [
    (
        False,
        "id given twice",
        ["generate 7 : [-]", "generate 7 :    [-]"],
        ["generate 7 : [-]", "generate 6 :    [-]", "generate : [?"],
        ["process 0", 7, "0.30", "process 1", "0.60"],
    ),
    (
        True,
        "ids went back",
        ["generate 7 : [-]", "generate 6 :    [-]"],
        ["generate 7 : [-]", "generate 6 :  [-]"],
        ["process 0", 7, "0.30", "process 1", "0.40", 6],
    ),
]


def _checker(growing: bool) -> UniqueIds:
    return GrowingIds() if growing else UniqueIds()


@pytest.mark.parametrize(("growing", "kind", "bad", "good", "facts"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(
    growing: bool, kind: str, bad: list[str], good: list[str], facts, wording
) -> None:
    """Each anomaly is found and explained, and the nearest valid history is valid."""
    checker, spec = _checker(growing), IdsSpec(growing=growing)
    (anomaly,) = verdict_of(checker, spec, draw(*bad)).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == (kind, 4)
    wording(anomaly.summary, *facts)
    assert verdict_of(checker, spec, draw(*good)).status == "valid"


@pytest.mark.parametrize("growing", [True, False])
@pytest.mark.parametrize("seed", range(2))
def test_random_histories_get_the_oracles_verdict(seed: int, growing: bool) -> None:
    """Small histories of each kind of ids get the oracle's verdict, with minimal witnesses."""
    agree(_checker(growing), IdsSpec(growing=growing), seed, 500)


def test_ids_are_equal_where_json_says_so() -> None:
    """Ids compare as in JSON, where true is not 1."""
    assert UniqueIds().check(draw("generate true : [-]", "generate 1 :    [-]")).status == "valid"
    assert UniqueIds().check(draw("generate [1] : [-]", "generate [1] :    [-]")).status == "invalid"


def test_growing_strings(wording) -> None:
    """Growing ids may be strings, but not strings and integers."""
    checker = GrowingIds()
    assert checker.check(draw('generate "a" : [-]', 'generate "b" :    [-]')).status == "valid"
    assert checker.check(draw('generate "b" : [-]', 'generate "a" :    [-]')).status == "invalid"
    with wording.raises(HistoryError, "int", "str"):
        checker.check(draw('generate "a" : [-]', "generate 1 :    [-]"))


def test_nothing_happened() -> None:
    """An empty history is valid."""
    assert GrowingIds().check(History([])).status == "valid"
