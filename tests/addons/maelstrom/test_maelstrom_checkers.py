"""The checkers of Maelstrom's workloads: each anomaly beside its valid twin, and against brute force."""

from __future__ import annotations

from itertools import combinations, product
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kingslayer.addons.maelstrom.checkers.answers import EchoChecker, SuccessShare
from kingslayer.addons.maelstrom.checkers.convergence import ConvergentCounter, ConvergentSet, stable_latencies_ns
from kingslayer.api.protocols import Checker
from kingslayer.checkers.objects.kafka import Kafka
from kingslayer.history.history import History
from kingslayer.history.op import FINAL, RUN
from tests.checkers.histories import SECOND_NS, Did, history, stall
from tests.seeds import examples

END = Did(FINAL, process=RUN)
OUTCOMES = st.sampled_from(["ok", "fail", "info"])
SMALL = st.integers(0, 2)
few = settings(max_examples=examples(60), deadline=None)


def add(value: int, kind: str = "ok") -> Did:
    return Did("add", None, value, kind, value, node="n0")


def read(value: Any, node: str = "n0") -> Did:
    return Did("read", answer=value, node=node)


def send(message: int, offset: int, kind: str = "ok", process: int | None = None) -> Did:
    return Did("send", "k", message, kind, {"offset": offset}, process=process)


def poll(start: int, *pairs: tuple[int, int]) -> Did:
    return Did("poll", answer={"from": {"k": start}, "msgs": {"k": [*pairs]}})


def in_turn(*ops: Did) -> History:
    return history(op._replace(begin=2 * at, end=2 * at + 1) for at, op in enumerate(ops))


def found(checker: Checker, *ops: Did) -> str:
    verdict = checker.check(in_turn(*ops))
    return ", ".join(anomaly.kind for anomaly in verdict.anomalies) or verdict.status


SET, COUNTER, LOG = ConvergentSet(), ConvergentCounter(), Kafka()
SENT, ALL = [send(7, 1), send(8, 3), send(9, 5)], poll(0, (1, 7), (3, 8), (5, 9))
TWINS = [
    (EchoChecker(), "wrong echo", [], Did("echo", None, "a", "ok", "b"), Did("echo", None, "a", "ok", "a")),
    (SuccessShare(0.5), "unavailable", [add(1, "fail")], add(2, "info"), add(2)),
    (SET, "lost element", [add(1), read([]), END, read([1])], read([], "n1"), read([1, 1], "n1")),
    (SET, "lost element", [add(1), add(2, "info"), add(3, "info"), read([2]), END], read([1]), read([2, 1])),
    (SET, "unknown", [add(1), read([1], "n1"), END, read([1])], read([1]), read([1], "n1")),
    (COUNTER, "counter out of bounds", [add(1), add(-4, "info"), read(9), END], read(0), read(-3)),
    (COUNTER, "unknown", [add(1), read(1), END], add(2), read(1)),
    (LOG, "offset given twice", [*SENT, ALL], send(6, 1), send(6, 1, "info")),
    (LOG, "duplicate element", [*SENT, ALL], poll(6, (6, 9)), poll(5, (5, 9))),
    (LOG, "duplicate element", [*SENT, ALL, poll(6, (6, 9))], send(9, 6, "fail"), send(9, 6)),
    (LOG, "duplicate element", [*SENT, ALL, send(9, 6)], poll(6, (6, 9), (7, 9)), poll(6, (6, 9))),
    (LOG, "element never appended", [*SENT, ALL, poll(6, (6, 1))], send(1, 0, "fail"), send(1, 0, "info")),
    (LOG, "offsets went back", [*SENT, ALL], poll(4, (3, 8), (5, 9)), poll(4, (5, 9))),
    (LOG, "offsets went back", SENT, poll(0, (3, 8), (1, 7), (5, 9)), ALL),
    (LOG, "offsets went back", [send(7, 1), send(9, 5, process=9), ALL], send(8, 3, process=9), send(8, 3)),
    (LOG, "message skipped", [*SENT, ALL], poll(0, (1, 7), (5, 9)), poll(0, (1, 7))),
    (LOG, "message skipped", [*SENT, ALL], poll(2, (5, 9)), poll(0, (5, 9))),
    (LOG, "message skipped", SENT, poll(0, (3, 8), (5, 9)), ALL),
    (LOG, "unknown", SENT, poll(0, (1, 7)), ALL),
]


@pytest.mark.parametrize(("checker", "kind", "before", "wrong", "right"), TWINS)
def test_twins(checker: Checker, kind: str, before: list[Did], wrong: Did, right: Did) -> None:
    """The last operation decides whether the history passes."""
    assert found(checker, *before, wrong) == kind
    assert found(checker, *before, right) == "valid"


def test_the_machine_does_not_make_a_program_unavailable() -> None:
    """Neither a timeout during a stall nor an operation that was cut off is an anomaly."""
    late = add(1, "info")._replace(end=5)
    assert SuccessShare(1).check(history([late, stall(1, 4)])).status == "unknown"
    assert SuccessShare(1).check(history([late, stall(6, 7)])).status == "invalid"
    assert SuccessShare(1).check(history([add(1)])).status == "valid"


def test_stable_latencies() -> None:
    """They last from the confirmation to the start of the last read without the element; lost elements have none."""
    ops = in_turn(add(1), read([1]), read([]), add(2), add(3), read([1, 2]))
    assert sorted(stable_latencies_ns(ops)) == [0, 3 * SECOND_NS]


@few
@given(st.lists(st.tuples(st.integers(-2, 2), OUTCOMES), max_size=4), st.integers(-3, 3), st.sets(st.integers(-2, 2)))
def test_final_reads_against_brute_force(adds: list[tuple[int, str]], total: int, shown: set[int]) -> None:
    """A final read is wrong exactly if no choice of the additions that happened explains it."""
    ways = {"ok": [True], "fail": [False], "info": [True, False]}
    choices = product(*(ways[kind] for _, kind in adds))
    worlds = [[value for (value, _), did in zip(adds, choice, strict=True) if did] for choice in choices]
    ops = [add(*each) for each in adds]
    assert (found(COUNTER, *ops, END, read(total)) == "counter out of bounds") == (total not in map(sum, worlds))
    assert (found(SET, *ops, END, read([*shown])) != "lost element") == any(map(shown.issuperset, worlds))
    assert (found(SuccessShare(1), *ops, END) == "valid") == all(kind == "ok" for _, kind in adds)


@few
@given(st.permutations([1, 2, 3]), st.lists(OUTCOMES, min_size=3, max_size=3), st.data())
def test_logs_against_brute_force(offsets: list[int], kinds: list[str], data: st.DataObject) -> None:
    """A history is invalid exactly if no log has all confirmed sends, and each poll as a slice."""
    true = sorted(zip(offsets, range(3), strict=True))
    parts = st.sampled_from([[*part] for size in range(4) for part in combinations(true, size)])
    noise = st.lists(st.tuples(st.integers(1, 3), SMALL), max_size=2)
    polls = data.draw(st.lists(st.tuples(st.integers(1, 3), parts | noise), max_size=2))
    places = ({"ok": [at], "fail": [0], "info": [0, 1, 2, 3]}[kind] for at, kind in zip(offsets, kinds, strict=True))
    logs = (sorted((at, message) for message, at in enumerate(choice) if at) for choice in product(*places))
    is_possible = any(
        all([pair for pair in log if pair[0] >= start][: len(pairs)] == pairs for start, pairs in polls)
        for log in logs
        if len(dict(log)) == len(log)
    )
    ops = [*map(send, range(3), offsets, kinds), *(poll(start, *pairs) for start, pairs in polls)]
    assert (found(LOG, *ops) in ("valid", "unknown")) == is_possible


def consumer(*steps):
    """Return four messages of the key 4, one full poll, and what a second consumer does: lists of offsets are polls."""
    ops = [Did("send", None, [["send", 4, at]], "ok", [["send", 4, [at, at]]]) for at in range(4)]
    for process, step in ((8, [0, 1, 2, 3]), *((9, step) for step in steps)):
        polled = Did("poll", answer=[["poll", {"4": [[at, at] for at in step]}]]) if type(step) is list else step
        ops.append(polled._replace(process=process))
    return ops


@pytest.mark.parametrize(("then", "kind"), [([3], "message skipped"), ([1, 2], "offsets went back"), ([2], "valid")])
def test_a_consumer_keeps_its_position_for_the_keys_that_an_assign_keeps(then, kind):
    """A consumer may poll from anywhere after it had given the key up. A failed assign gives up nothing."""
    keeps, drops = Did("assign", None, [4, 5]), Did("assign", None, [5])
    assert found(LOG, *consumer([0, 1], keeps, then)) == kind
    assert found(LOG, *consumer([0, 1], Did("assign", None, [5], "fail"), keeps, then)) == kind
    assert found(LOG, *consumer([0, 1], drops, keeps, then)) == "valid"
