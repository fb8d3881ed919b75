"""The order of writes that no read shows: the search, the pruning, long histories, and what a verdict says."""

from __future__ import annotations

from itertools import combinations, product
from random import Random
from typing import Any

import numpy as np
import pytest

from kingslayer.checkers.transactions import checker, decision, visibility
from kingslayer.checkers.transactions.checker import RwRegister
from kingslayer.checkers.transactions.graph import Dag, components, table
from kingslayer.checkers.transactions.levels import DECIDED, LEVELS, needs_real_time
from kingslayer.checkers.transactions.pruning import Intervals, implied
from kingslayer.checkers.transactions.search import Effort, Search
from kingslayer.history.history import History
from tests import kernel_forms
from tests.checkers.transaction_histories import SEARCHED, simulated, try_one
from tests.checkers.transaction_oracle import Tried, agree, history_of, small_history
from tests.checkers.transactions.test_transactions import each

HALF: list[list[list[Any]]] = [
    [["w", "x", 1], ["w", "y", 1]],
    [["w", "x", 2], ["w", "y", 2]],
    [["r", "x", 1], ["r", "y", 2]],
]
"""A reader sees half of each of two transactions."""


def puzzle(random: Random) -> tuple[Dag, Intervals]:
    """Return pairs of intervals, with edges from beginnings to ends: no single order closes a cycle."""
    count = 2 * random.randint(2, 6)
    edges = {(at, count + at) for at in range(count)}
    others = ((one, other) for one, other in product(range(count), repeat=2) if one // 2 != other // 2)
    edges |= {(one, count + other) for one, other in others if random.random() < 3 / count}
    source, target = np.array(sorted(edges)).T.copy()
    order = np.array([*random.sample(range(count), count), *range(count, 2 * count)])
    every = np.arange(count)
    return Dag(source, target, order, 1), Intervals(every, every // 2, every, every + count)


def is_solvable(dag: Dag, intervals: Intervals) -> bool:
    """Try both orders of each pair."""
    size, firsts = len(dag.order), intervals.begin[::2]
    choices = (firsts + np.array(flips) for flips in product((0, 1), repeat=len(firsts)))
    graphs = ((np.append(dag.source, intervals.end[first]), np.append(dag.target, first ^ 1)) for first in choices)
    return any(components(size, *graph).max() == size - 1 for graph in graphs)


@pytest.mark.parametrize("form", kernel_forms.FORMS)
def test_the_search_agrees_with_trying_every_order(form: str) -> None:
    """The search is right even if it is interrupted to prune. The order that it finds has no overlap."""
    random, statuses = Random(1), set()
    for number in range(150):
        dag, intervals = puzzle(random)
        (begin, group, of, end), size = intervals, len(dag.order)
        tables = table(len(of), of, end), table(size, begin, of), table(size, end, of)
        edges = table(size, dag.source, dag.target)
        search = Search(kernel_forms.load("intervals", form).Order(dag.order, edges, begin, group, *tables))
        status = search.run(Effort(steps=4 * number))
        if status == "unknown":
            status = search.run(Effort()) if search.know(implied(dag, intervals, search.certain())) else "invalid"
        assert (status == "valid") == is_solvable(dag, intervals)
        place = np.argsort(dag.order)
        if status == "valid":
            assert np.all(place[dag.source] < place[dag.target])
            assert np.all((place[end[::2]] < place[begin[1::2]]) | (place[end[1::2]] < place[begin[::2]]))
        statuses.add(status)
    assert statuses == {"valid", "invalid"}


def test_pruning_and_stronger_levels_change_no_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a quick search, every history with a choice goes through both."""
    monkeypatch.setattr(decision, "QUICK_STEPS", 0)
    random = Random(2)
    assert {try_one("w", random) for _ in range(100)} == {"valid", "invalid"}


def test_blocks_of_writers_change_no_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    """What a transaction knows of is followed from block to block."""
    monkeypatch.setattr(visibility, "BLOCK", 2)
    random = Random(3)
    levels = ("monotonic-atomic-view", "read-atomic", "causal-cerone", "causal") * 20
    assert {agree("w", level, small_history(random, "w")) for level in levels} == {"valid", "invalid"}


def beside(tried: list[Tried], more: list[list[list[Any]]]) -> History:
    """Return a history with more transactions, which last from its middle to its end."""
    spread = [one._replace(begin=9 * one.begin, end=9 * one.end) for one in tried]
    places = [(9 * len(tried) + at, 18 * len(tried) + at) for at in range(1, len(more) + 1)]
    return history_of([*spread, *(Tried(parts, *at, "ok", at[0]) for parts, at in zip(more, places, strict=True))])


@pytest.mark.parametrize("level", SEARCHED)
def test_a_thousand_transactions_of_twenty_clients_are_decided(level: str, wording) -> None:
    """A correct database is valid, without a remark. Three wrong transactions among them are the whole witness."""
    tried = simulated(Random(4), "w", level, 997)
    verdict = RwRegister(level).check(history_of(tried))
    assert verdict.reasons == ()
    wording(verdict.proved, level)
    (anomaly,) = RwRegister(level).check(beside(tried, HALF)).anomalies
    assert (anomaly.kind, len(anomaly.witness)) == ("fractured read", 6)


def test_a_long_history_says_what_stayed_open(monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """A search that ran out of time, or of steps, has proved no level."""
    history = history_of(simulated(Random(5), "w", "serializable", 200))
    for level in ("serializable", "causal-cerone"):
        assert RwRegister(level, time_limit_s=1e-9).check(history).status == "unknown"
    for name, value in (("EXACT_MAX", 100), ("STEPS", 0)):
        monkeypatch.setattr(checker, name, value)
    verdict = RwRegister("serializable").check(history)
    assert (verdict.status, verdict.proved) == ("unknown", ())
    wording(verdict.reasons[0], "--time-limit")


def test_an_inferred_order_is_explained(wording) -> None:
    """The summary refutes one order and then the other one, and a remark names the weakest level that is broken."""
    verdict = RwRegister().check(each(*HALF))
    wording(verdict.anomalies[0].summary, "T1", "T2", "T3", "x", "y")
    wording(verdict.reasons, "read-atomic")


def test_an_anomaly_that_needs_two_assumptions_is_found(wording) -> None:
    """Neither key has an impossible order by itself, but each of the four combinations is impossible."""
    writers = [[["w", key, value], ["w", f"{key}{value}", 1]] for key in "xy" for value in (1, 2)]
    readers = [
        [["r", key, value], ["r", f"{other}1", 1], ["r", f"{other}2", 1]]
        for key, other in ("xy", "yx")
        for value in (1, 2)
    ]
    (anomaly,) = RwRegister("serializable").check(each(*writers, *readers)).anomalies
    wording(anomaly.summary, 8)
    for left_out in range(4):
        kept = [reader for at, reader in enumerate(readers) if at != left_out]
        assert RwRegister("serializable").check(each(*writers, *kept)).status == "valid"


def test_a_key_that_nobody_can_decide_is_in_no_witness() -> None:
    """Without one of the two writes of its value, the key would seem to prove something."""
    twice: list[list[list[Any]]] = [[["w", "z", 1], ["w", "v", 1]], [["w", "z", 1]], [["r", "z", 1], ["r", "v", None]]]
    (anomaly,) = RwRegister().check(each(*twice, *HALF)).anomalies
    assert anomaly.witness == (3, 4, 5, 9, 10, 11)


@pytest.mark.parametrize("level", LEVELS)
def test_each_of_elles_levels_passes_a_serial_history(level: str) -> None:
    """None passes a value that nobody wrote."""
    for seen, status in ((1, "valid"), (2, "invalid")):
        assert RwRegister(level).check(each([["w", "x", 1]], [["r", "x", seen]])).status == status


def test_levels_come_after_those_that_they_imply() -> None:
    """The search for the weakest broken level counts on that. Only some levels need the real time."""
    assert not any(one.implies(other) for one, other in combinations(DECIDED.values(), 2))
    assert all(map(needs_real_time, ("", "linearizable", "causal,strong-PL-2")))
    assert not needs_real_time("[:serializable :causal]")


def test_a_long_history_is_judged_by_its_witnesses(monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """They name the levels that are ruled out. Pruning alone finds the anomaly, also far from where it looks first."""
    monkeypatch.setattr(checker, "EXACT_MAX", 10)
    monkeypatch.setattr(decision, "QUICK_STEPS", 0)
    others: list[list[list[Any]]] = [[["w", number, 1]] for number in range(40)]
    verdict = RwRegister("serializable").check(each(HALF[0], *others[:20], HALF[1], *others[20:], HALF[2]))
    assert [len(anomaly.witness) for anomaly in verdict.anomalies] == [6]
    wording(verdict.reasons, "read-atomic")


def test_a_write_of_the_initial_value_decides_nothing(wording) -> None:
    """A read of it may have seen either one."""
    verdict = RwRegister(initial=0).check(each([["w", "x", 0]], [["r", "x", 0]]))
    assert verdict.status == "unknown"
    wording(verdict.reasons, 0, "x")


def test_many_updates_of_one_version_are_one_lost_update() -> None:
    """Two of them prove it."""
    history = each(*([["r", "x", None], ["w", "x", value]] for value in (1, 2, 3)))
    assert [anomaly.kind for anomaly in RwRegister("cursor-stability").check(history).anomalies] == ["lost update"]
