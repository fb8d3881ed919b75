"""Counters: each anomaly beside the nearest valid history, and the verdicts of the oracle."""

from __future__ import annotations

import random
from itertools import chain, combinations

import numpy as np
import pytest

from kingslayer.addons.histories.objects.counter import Counter, CounterBounds
from kingslayer.api.errors import HistoryError
from kingslayer.checkers import MODELS
from kingslayer.history.history import NEVER_COMPLETES, History
from tests.checkers.agreement import agree, agree_with_search, verdict_of
from tests.checkers.drawn_history import draw
from tests.checkers.object_histories import is_explained, small_history, tries
from tests.checkers.object_specs import CounterSpec, Try
from tests.kernel_forms import FORMS, load

ANOMALIES = [
    (
        ["add 1 : [-]", "read 0 :    [-]"],
        ["add 1 : [--]", "read 0 :   [-]"],
        ["process 1", 0, "0.40", "0.60", 1],
        4,
    ),
    (
        ["read 1 : [-]", "add 1 :    [-]"],
        ["read 1 : [--]", "add 1 :   [-]"],
        ["process 0", 1, "0.10", "0.30", 0],
        2,
    ),
    (
        ["add 2 : [", "read 3 : [-]"],
        ["add 2 : [", "read 2 : [-]"],
        ["process 1", 3, "0.30", 2],
        2,
    ),
    (
        ["add 1 : [", "read 1 : [-]", "read 0 :    [-]"],
        ["add 1 : [", "read 0 : [-]", "read 1 :    [-]"],
        ["process 1", 1, "0.10", "0.30", "process 2", 0, "0.40", "0.60"],
        4,
    ),
]


@pytest.mark.parametrize(("bad", "good", "facts", "events"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(bad: list[str], good: list[str], facts, events: int, wording) -> None:
    """Each anomaly is found and explained, and the nearest valid history is valid."""
    (anomaly,) = verdict_of(Counter(), CounterSpec(1, 2), draw(*bad)).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == ("counter out of bounds", events)
    wording(anomaly.summary, *facts)
    assert verdict_of(Counter(), CounterSpec(1, 2), draw(*good)).status == "valid"


@pytest.mark.parametrize("step", [1, -3])
@pytest.mark.parametrize("seed", range(2))
def test_random_histories_get_the_oracles_verdict(seed: int, step: int) -> None:
    """Small histories for each step get the oracle's verdict, with minimal witnesses."""
    agree(Counter(), CounterSpec(step), seed, 500)


@pytest.mark.parametrize("seed", range(2))
def test_additions_of_different_size_get_the_oracles_verdict(seed: int) -> None:
    """Small histories with unequal additions get the oracle's verdict, by bounds or by search."""
    rng = random.Random(seed)
    spec = CounterSpec(1, 2, -1)
    for _ in range(250):
        history = small_history(spec, lambda below: int(rng.random() * below))
        expected = "valid" if is_explained(spec, tries(history)) else "invalid"
        assert Counter().check(history).status == expected


def test_a_bound_is_proved_by_the_largest_additions(wording) -> None:
    """The witness of a read out of bounds has the fewest additions that prove it."""
    history = draw("add 5 : [-]", "add -2 : [-]", "add 7 : [-]", "read 4 :    [-]")
    (anomaly,) = CounterBounds().check(history).anomalies
    assert anomaly.witness == (2, 5, 6, 7)
    wording(anomaly.summary, 10)


def test_longer_histories_get_the_general_engines_verdict() -> None:
    """Histories of up to 24 operations get the verdict of the general search."""
    agree_with_search(Counter(), MODELS["counter"], CounterSpec(2), 50)


def _within_bounds(items: list[Try]) -> bool:
    adds = [item for item in items if item.f == "add"]
    for read in (item for item in items if item.f == "read"):
        sure = sum(add.value for add in adds if add.complete < read.invoke)
        loose = [add.value for add in adds if add.complete > read.invoke and add.invoke < read.complete]
        sums = [sure + sum(part) for part in chain(*(combinations(loose, size) for size in range(len(loose) + 1)))]
        if not min(sums) <= read.result <= max(sums):
            return False
    return True


@pytest.mark.parametrize("deltas", [(1,), (1, 2, -1), (-4, 3)])
@pytest.mark.parametrize("seed", range(2))
def test_bounds_are_those_of_every_choice_of_additions(seed: int, deltas: tuple[int, ...]) -> None:
    """In small histories the bounds are those of all sums of open additions."""
    rng = random.Random(seed)
    spec = CounterSpec(*deltas)
    for number in range(1_700):
        history = small_history(spec, lambda below: int(rng.random() * below))
        items = tries(history)
        status = CounterBounds().check(history).status
        assert status == ("valid" if _within_bounds(items) else "invalid")
        if number % 4 == 0 and is_explained(spec, items):
            assert status == "valid"


@pytest.mark.parametrize("form", FORMS)
def test_both_forms_of_the_kernel_agree(form: str) -> None:
    """The kernel gives the same answers compiled and as plain Python."""
    turns = load("turns", form)
    rng = random.Random(3)
    for _ in range(500):
        history = small_history(CounterSpec(1), lambda below: int(rng.random() * below))
        items = tries(history)
        target = np.array([item.result if item.f == "read" else -1 for item in items], np.int64)
        invoke = np.array([item.invoke for item in items], np.int64)
        ret = np.array([int(item.complete) if item.certain else NEVER_COMPLETES for item in items], np.int64)
        by_ret = np.flatnonzero(ret != NEVER_COMPLETES)
        by_ret = by_ret[np.argsort(ret[by_ret])]
        size = len(items)
        code = turns.count_up(target, invoke, ret, by_ret, np.empty(size, np.int64), np.empty(size, np.int64))
        assert (code == turns.FITS) == (Counter().check(history).status == "valid")


def test_a_sum_that_no_subset_makes_is_found_by_search() -> None:
    """A read of 3 is within its bounds, but additions of 2 and 4 cannot make it."""
    history = draw("add 2 : [-]", "add 4 : [-]", "read 3 : [-]")
    assert CounterBounds().check(history).status == "valid"
    verdict = Counter().check(history)
    assert (verdict.status, verdict.engine) == ("invalid", "forward search")


def test_numbers_that_do_not_fit_into_a_machine_word() -> None:
    """Additions of 2**70 are decided by search."""
    huge = 2**70
    assert Counter().check(draw(f"add {huge} : [-]", f"read {huge} :    [-]")).status == "valid"
    assert Counter().check(draw(f"add {huge} : [-]", "read 0 :    [-]")).status == "invalid"


def test_a_value_that_is_no_integer_is_an_error(wording) -> None:
    """A value that is not an integer is an error, which names the event."""
    with wording.raises(HistoryError, "event 0", "add", "x"):
        Counter().check(draw('add "x" : [-]'))
    with wording.raises(HistoryError, "event 1", "read", "null"):
        CounterBounds().check(draw("read : [-]"))


def test_nothing_happened() -> None:
    """An empty history is valid."""
    assert Counter().check(History([])).status == "valid"


def test_a_failed_addition_without_an_amount_hides_no_anomaly() -> None:
    history = draw("add -! : []", "add 1 :   []", "read 5 :     []")
    assert Counter().check(history).status == "invalid"
