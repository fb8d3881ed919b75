"""Mutexes: each anomaly beside the nearest valid history, and the verdicts of the oracle."""

from __future__ import annotations

import random

import numpy as np
import pytest

from kingslayer.addons.histories.objects.mutex import Mutex
from kingslayer.addons.histories.objects.owner_mutex import FencedMutex
from kingslayer.api.errors import HistoryError
from kingslayer.api.protocols import Checker
from kingslayer.checkers import MODELS, checker_for
from kingslayer.history.history import NEVER_COMPLETES, History
from tests.checkers.agreement import agree, agree_with_search, verdict_of
from tests.checkers.drawn_history import draw
from tests.checkers.object_histories import small_history, tries
from tests.checkers.object_specs import MutexSpec
from tests.kernel_forms import FORMS, load

SPECS = {"mutex": MutexSpec(), "owner": MutexSpec(owned=True), "fenced": MutexSpec(owned=True, fenced=True)}
_NAMES = {"mutex": "mutex", "owner": "owner-mutex", "fenced": "fenced-mutex"}

ANOMALIES = [
    (
        "mutex",
        "double grant",
        ["acquire : [-]", "acquire :    [-]"],
        ["acquire : [-]", "acquire :    [-]", "release : ["],
        ["process 1", "0.60", "process 0", "0.30"],
        4,
    ),
    (
        "mutex",
        "released while free",
        ["release : [-]", "acquire :    [-]"],
        ["release : [--]", "acquire :   [-]"],
        ["process 0", "0.30"],
        2,
    ),
    (
        "owner",
        "double grant",
        ["1 acquire : [-]", "2 acquire :    [-]", "2 release :       [-]", "1 release :          [-]"],
        ["1 acquire : [-]", "2 acquire :    [---]", "1 release :      [----]"],
        ["process 2", "0.60", "process 1", "0.30"],
        4,
    ),
    (
        "owner",
        "double grant",
        ["1 acquire : [-]", "1 acquire :    [-]"],
        ["1 acquire : [-]", "1 acquire! :   [-]"],
        ["process 1", "0.60", "0.30"],
        4,
    ),
    (
        "owner",
        "released without holding",
        ["1 acquire : [-]", "2 release :    [-]"],
        ["1 acquire : [-]", "2 release :    [-?"],
        ["process 2", "0.60"],
        2,
    ),
    (
        "owner",
        "released without holding",
        ["1 acquire : []", "1 release :   []", "1 release :     []"],
        ["1 acquire : []", "1 release :   []", "1 release! :    []"],
        ["process 1", "0.60"],
        4,
    ),
    (
        "fenced",
        "tokens went back",
        ["1 acquire 7 : [-]", "1 release :    [-]", "2 acquire 6 :       [-]"],
        ["1 acquire 7 : [-]", "1 release :    [-]", "2 acquire 8 :       [-]"],
        ["process 2", "token 6", "0.90", "process 1", "token 7", "0.30"],
        4,
    ),
    (
        "fenced",
        "double grant",
        ["1 acquire 7 : [-]", "2 acquire 8 :    [-]"],
        ["1 acquire 7 : [-]", "2 acquire 8 :    [-]", "1 release :   [-?"],
        ["process 2", "token 8", "0.60", "process 1", "token 7", "0.30"],
        4,
    ),
]


def _checker(name: str) -> Checker:
    return checker_for(_NAMES[name])


@pytest.mark.parametrize(("name", "kind", "bad", "good", "facts", "events"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(
    name: str, kind: str, bad: list[str], good: list[str], facts, events: int, wording
) -> None:
    """Each anomaly is found and explained, and the nearest valid history is valid."""
    (anomaly,) = verdict_of(_checker(name), SPECS[name], draw(*bad)).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == (kind, events)
    wording(anomaly.summary, *facts)
    assert verdict_of(_checker(name), SPECS[name], draw(*good)).status == "valid"


@pytest.mark.parametrize("name", SPECS)
@pytest.mark.parametrize("seed", range(3))
def test_random_histories_get_the_oracles_verdict(seed: int, name: str) -> None:
    """Small histories of each mutex get the oracle's verdict, with minimal witnesses."""
    agree(_checker(name), SPECS[name], seed, 500)


@pytest.mark.parametrize("name", SPECS)
def test_longer_histories_get_the_general_engines_verdict(name: str) -> None:
    """Histories of up to 24 operations get the verdict of the general search."""
    agree_with_search(_checker(name), MODELS[_NAMES[name]], SPECS[name], 50)


@pytest.mark.parametrize("form", FORMS)
def test_both_forms_of_the_kernel_agree_with_the_oracle(form: str) -> None:
    """The kernel gives the same answers compiled and as plain Python."""
    turns = load("turns", form)
    rng = random.Random(3)
    for _ in range(500):
        history = small_history(SPECS["mutex"], lambda below: int(rng.random() * below))
        items = tries(history)
        kind = np.array([item.f == "release" for item in items], np.int8)
        invoke = np.array([item.invoke for item in items], np.int64)
        ret = np.array([int(item.complete) if item.certain else NEVER_COMPLETES for item in items], np.int64)
        by_ret = np.flatnonzero(ret != NEVER_COMPLETES)
        by_ret = by_ret[np.argsort(ret[by_ret])]
        size = len(items)
        code = turns.take_turns(kind, invoke, ret, by_ret, np.empty(2 * size, np.int64), np.empty(size, np.int64))
        assert (code == turns.FITS) == (Mutex().check(history).status == "valid")


@pytest.mark.parametrize("name", ["owner", "fenced"])
def test_a_process_that_goes_on_after_an_unknown_outcome_is_left_to_the_general_engine(name: str) -> None:
    """If a process goes on after an unknown outcome, the general search decides."""
    lines = ["1 acquire 1 : []", "1 release :   [?", "1 acquire 2 :     []"]
    verdict = _checker(name).check(draw(*lines))
    assert (verdict.status, verdict.engine) == ("valid", "forward search")
    assert _checker(name).check(draw(lines[0], "1 acquire 2 :     [?", "1 acquire 3 :       []")).status == "invalid"


def test_a_long_proof_without_time_is_still_a_proof() -> None:
    """If there is no time to reduce a witness, it has every operation that had returned."""
    ticks = iter(range(10_000))
    lines = ["acquire : []", "release :   []", "acquire :     []", "acquire :       []"]
    (anomaly,) = Mutex(clock=lambda: 10.0 * next(ticks)).check(draw(*lines)).anomalies
    assert anomaly.witness == tuple(range(8))


def test_a_token_that_is_no_integer_is_an_error(wording) -> None:
    """A token that is not an integer is an error, which names the event."""
    with wording.raises(HistoryError, "event 1", "acquire", "x"):
        FencedMutex().check(draw('acquire "x" : [-]'))


@pytest.mark.parametrize("name", SPECS)
def test_nothing_happened(name: str) -> None:
    """An empty history is valid."""
    assert _checker(name).check(History([])).status == "valid"
