"""The checker of fencing: each anomaly beside its valid twin, and what counts as evidence."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kingslayer.checkers.elections.fencing import Fencing
from kingslayer.history.checks import CheckResult
from tests.checkers.elections.test_work import with_effects, work
from tests.checkers.histories import fault, history
from tests.seeds import examples

UNFENCED = "unfenced work"


def found(*events):
    verdict = Fencing().check(history(events))
    return ", ".join(anomaly.kind for anomaly in verdict.anomalies) or verdict.status


def pause(begin_s, healed, **params):
    inject, heal = fault("query-pause", begin_s + 1.2, begin_s + 5.2, ["n1"])
    value = inject.value | {"effects": ["pauses"]} | params
    number = {"key": begin_s}
    return [inject._replace(value=value, answer=value, **number), heal._replace(answer={"evidence": healed}, **number)]


@pytest.mark.parametrize(
    ("kind", "letters", "lines", "expected"),
    [
        ("query-pause", "11    222212222", 1, UNFENCED),
        ("query-pause", "11    222212222", 4, "valid"),  # a pool or a buffer may hold lines of earlier writes
        ("query-pause", "11    222222222", 1, "valid"),
        ("query-pause", "11    222211111", 1, "valid"),  # it may have won the lease back
        ("pause", "11    222212222", 1, "valid"),  # the store may have accepted the write before the pause
    ],
)
def test_without_a_record_a_late_line_accuses_only_if_nothing_explains_it(kind, letters, lines, expected):
    assert found(work(letters, 0.5, lines=lines), with_effects(kind, 1.2, 5.2, "pauses")) == expected


@pytest.mark.parametrize(
    ("letters", "late_writes", "expected"),
    [
        ("11    222222222", ["n1"], UNFENCED),
        ("11    222212222", [], "valid"),  # the record overrules the log
        ("11         1111", ["n1"], "valid"),  # nobody had taken over
    ],
)
def test_the_record_decides(letters, late_writes, expected):
    assert found(work(letters, 0.5), pause(0, {"late_writes": late_writes})) == expected


def test_a_write_is_not_late_while_one_of_the_leaders_shards_has_no_successor():
    shards = [work("11    222222222", 0.5, shard="a"), work("11", 0.5, shard="b")]
    assert found(*shards, pause(0, {"late_writes": ["n1"]})) == "valid"


@settings(max_examples=examples(100))
@given(st.lists(st.tuples(st.integers(0, 2), st.booleans(), st.booleans()), min_size=1, max_size=5))
def test_fencing_has_held_only_if_the_record_covers_each_query_of_a_round(episodes):
    letters = "".join("11    2222      " if has_successor else "11" + " " * 14 for _, _, has_successor in episodes)
    pauses = [
        pause(8 * number, {"late_writes": []} if has_record else {}, round_queries=2, held_position=position)
        for number, (position, has_record, _) in enumerate(episodes)
    ]
    (check,) = Fencing().check(history([work(letters, 0.5), *pauses])).checks
    assert (check.result is CheckResult.PASSED) == all((position, True, True) in episodes for position in (1, 2))


@pytest.mark.parametrize("healed", [{"late_writes": []}, {"no_record": "it failed"}])
def test_fencing_has_held_only_if_the_pause_of_all_threads_has_a_record_too(healed):
    position = {"round_queries": 1, "held_position": 1}
    pauses = [pause(0, healed, quiet_s=1.0, **position), pause(8, {"late_writes": []}, **position)]
    (check,) = Fencing().check(history([work("11    2222      " * 2, 0.5), *pauses])).checks
    assert (check.result is CheckResult.PASSED) == ("late_writes" in healed)
