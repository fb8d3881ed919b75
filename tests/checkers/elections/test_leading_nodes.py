"""The checkers of exclusive leadership and of succession: each anomaly beside its valid twin, and against oracles."""

from __future__ import annotations

from itertools import combinations

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kingslayer.checkers.elections.exclusive import ExclusiveLeader
from kingslayer.checkers.elections.succession import Succession
from kingslayer.history.op import STATUS
from tests.checkers.histories import SECOND_NS, Did, fault, history, stall
from tests.seeds import examples

NODES = ("n1", "n2", "n3")
ANSWER_S = 0.01


def answers(node: str, roles: str, step_s: float) -> list[Did]:
    """Return one status for each letter: a digit leads that term, "-" follows, "l" learns, and " " is no answer."""

    def answer(role: str) -> dict[str, object]:
        if role.isdigit():
            return {"role": "leader", "term": int(role), "leader": None}
        return {"role": "learner" if role == "l" else "follower", "term": 0, "leader": None}

    process, times = f"{STATUS}:{node}", ((at * step_s, at * step_s + ANSWER_S) for at in range(len(roles)))
    return [
        Did(STATUS, None, None, "info" if it == " " else "ok", answer(it), *next(times), process, node) for it in roles
    ]


def verdict(checker, rows, *more, step_s: float = 0.5):
    told = [answers(node, roles, step_s) for node, roles in zip(NODES, rows, strict=False)]
    return checker.check(history([*told, *more], unit_ns=SECOND_NS))


def found(checker, rows, *more, step_s: float = 0.5) -> str:
    result = verdict(checker, rows, *more, step_s=step_s)
    return ", ".join(anomaly.kind for anomaly in result.anomalies) or result.status


TWO = "two nodes lead at once"


@pytest.mark.parametrize(
    ("rows", "more", "expected"),
    [
        (["111111--", "--222222"], [], TWO),
        (["11111---", "--222222"], [], "valid"),  # the deposed leader hears the news within the tolerance
        (["11111111", "11111111"], [], TWO),
        (["111-1111", "1111-111"], [], "valid"),
        (["1111 1111", "--22222--"], [], "unknown"),  # it may have stepped down while it was silent
        (["11 11 11 11", "--222222222"], [], "unknown"),
        (["1111     1--", "----22222222"], [], "valid"),  # it hears the news as soon as it answers again
        (["11111    11-", "---222222222"], [fault("pause", 2.2, 4.4, ["n1"])], "valid"),
        (["11113333", "--2222--"], [], "valid"),
        (["111111--", "--222222"], [stall(1.2, 1.9)], "unknown"),
        (["111111--", "--222222"], [stall(3.0, 3.5)], TWO),
        (["11111111", "--222222"], [stall(3.0, 3.2)], TWO),  # the proof was complete before the stall
        (["111111--", "--222222"], [fault("clock", 0, 3, ["n1"])], "unknown"),
        (["111111--", "--222222", "--------"], [fault("clock", 0, 3, ["n3"])], TWO),
        (["111111--", "--222222"], [fault("partition", 0, 3)], TWO),
    ],
)
def test_an_overlap_is_an_anomaly_only_beyond_the_tolerance(rows, more, expected):
    """A pause, another role or another term ends a reign. A gap, a stall or a wrong clock leaves it undecided."""
    assert found(ExclusiveLeader(1.0), rows, *more) == expected


@pytest.mark.parametrize(("rows", "count"), [(["1111", "----"], 2), (["1111", "    "], 0), (["----", "----"], 0)])
def test_exclusion_counts_the_answers_beside_a_leader(rows, count):
    """Without any, the judge withholds the verdict."""
    assert [*verdict(ExclusiveLeader(1.0), rows).situations.values()] == [count]


@pytest.mark.parametrize(("rows", "count"), [(["111---333---", "---222---444"], 1), (["111---", "---222"], 0)])
def test_short_reigns_test_exclusion_once_a_replaced_leader_had_time_to_break_it(rows, count):
    """Faults at statements can make a correct elector change its leader all the time."""
    assert [*verdict(ExclusiveLeader(1.0), rows).situations.values()] == [count]


@settings(max_examples=examples(200), deadline=None)
@given(
    st.lists(st.lists(st.sampled_from(["1", "111", "22", "-", " "]), max_size=6).map("".join), min_size=2, max_size=3)
)
def test_exclusion_agrees_with_its_oracle(rows):
    """Two nodes must each give four equal answers of a leader in the same rounds, which span more than a second."""
    windows = ((one[at : at + 4], other[at : at + 4]) for one, other in combinations(rows, 2) for at in range(len(one)))
    is_broken = any(all(window in ("1111", "2222") for window in pair) for pair in windows)
    assert bool(verdict(ExclusiveLeader(1.0), rows).anomalies) == is_broken


DEAD, FOLLOWS = "11" + " " * 10, "-" * 12
KILL = fault("kill", 1.5, 10.5, ["n1"])


@pytest.mark.parametrize(
    ("rows", "more", "expected"),
    [
        ([DEAD, FOLLOWS, FOLLOWS], [KILL], "no successor"),
        ([DEAD, "---------222", FOLLOWS], [KILL], "valid"),
        ([DEAD, FOLLOWS, FOLLOWS], [fault("pause", 1.5, 10.5, ["n1"])], "no successor"),
        ([DEAD, FOLLOWS, FOLLOWS], [fault("kill", 1.5, 5.5, ["n1"])], "unknown"),
        ([DEAD, FOLLOWS, FOLLOWS], [fault("kill", 1.5, 2.5, ["n1"])], "valid"),  # shorter than a failover
        ([DEAD, FOLLOWS, "--" + " " * 10], [fault("kill", 1.5, 10.5, ["n1", "n3"])], "valid"),  # no majority
        ([DEAD, FOLLOWS, "l" * 12], [KILL], "valid"),  # one of two voters is no majority
        ([DEAD, FOLLOWS, "----   -----"], [KILL], "unknown"),
        ([DEAD, FOLLOWS, FOLLOWS], [KILL, stall(4, 5)], "unknown"),
        ([DEAD, FOLLOWS, FOLLOWS], [KILL, stall(10, 11)], "no successor"),
        ([DEAD, FOLLOWS, FOLLOWS], [KILL, fault("partition", 2, 10, number=1)], "valid"),
        ([DEAD, FOLLOWS, FOLLOWS], [fault("kill", 1.5, 10.5, ["n1"], inject="info")], "valid"),
    ],
)
def test_a_successor_must_come_while_a_majority_is_up(rows, more, expected):
    """Eight failover times without one are an anomaly. A shorter or disturbed wait proves nothing."""
    assert found(Succession(NODES, 1.0), rows, *more, step_s=1) == expected


def test_a_run_that_never_lost_its_leader_says_so():
    """The check is listed as missed, and counts no successor."""
    result = verdict(
        Succession(NODES, 1.0), ["1" * 12, FOLLOWS, DEAD.replace("1", "-")], fault("kill", 1.5, 10.5, ["n3"])
    )
    assert [(check.result.name, check.required) for check in result.checks] == [("NOT_CHECKED", False)]


LATER = st.lists(st.sampled_from(["-----", "-----", "-", " ", "2"]), min_size=12, max_size=12).map(
    lambda parts: "--" + "".join(parts)[:12]
)


@settings(max_examples=examples(200), deadline=None)
@given(LATER, LATER, st.integers(3, 12))
@example("-" * 14, "-" * 14, 9)
@example("-" * 14, "-" * 14, 8)
def test_succession_agrees_with_its_oracle(second, third, last):
    """The checker accuses exactly if, for eight seconds, both survivors follow and never miss two answers in a row."""
    during = [row[2 : last + 1] for row in (second, third)]
    is_broken = last - 1 >= 8 and not any("2" in row or "  " in row for row in during)
    kill = fault("kill", 1.5, last + 0.5, ["n1"])
    assert bool(verdict(Succession(NODES, 1.0), ["11", second, third], kill, step_s=1).anomalies) == is_broken


def exit_of(node: str, at_s: float) -> Did:
    value = {"time_ns": int(at_s * SECOND_NS), "code": 3, "born_ns": 0, "is_excused": True}
    return Did("ended", None, None, "ok", value, 30, 30, f"ended:{node}", node)


@pytest.mark.parametrize(
    ("first", "more", "expected"),
    [
        (DEAD, [exit_of("n3", 7.5)], "no successor"),
        (DEAD, [], "valid"),
        (DEAD + "4444444", [exit_of("n3", 7.5)], "valid"),
        (DEAD, [exit_of("n3", 7.5), stall(6.2, 7)], "valid"),
        (DEAD, [exit_of("n3", 7.5), fault("partition", 6, 7, number=1)], "valid"),
    ],
)
def test_successors_that_all_exit_are_no_successors(first, more, expected):
    """One exit, a later leader that lasts, a stall or a further fault proves nothing."""
    rows = [first, "---22", "------33"]
    assert found(Succession(NODES, 1.0), rows, KILL, exit_of("n2", 4.5), *more, step_s=1) == expected


def test_a_successor_that_lasts_after_its_restart_is_a_successor():
    rows = [DEAD, "---22", "------33".ljust(len(DEAD)) + "4" * 12]
    assert found(Succession(NODES, 1.0), rows, KILL, exit_of("n2", 4.5), exit_of("n3", 7.5), step_s=1) == "valid"
