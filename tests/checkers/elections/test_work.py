"""The checker of a leader's work: each anomaly beside its valid twin, and against an oracle."""

from __future__ import annotations

import re
from collections import defaultdict
from itertools import combinations, groupby
from math import inf
from statistics import median

import pytest
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from kingslayer.checkers.elections.late_work import LONG_NS, PACE_SHARE, TURNS, late_work_in
from kingslayer.checkers.elections.work import EXTRA_ROUNDS_MIN, SingleWorker
from kingslayer.checkers.elections.work_log import NOTICE_NS, TURN_NS_MAX, Shard, work_in
from kingslayer.history.op import WORK
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, fault, history, stall
from tests.seeds import examples

TWO = "two nodes work at once"
LOOK_S = 0.1


def work(letters, step_s, **more):
    """Return one action for each digit, which is the number of its node. A space is a step without work."""
    actions = []
    for step, letter in enumerate(letters, 1):
        value = {"since_ns": round((step * step_s - LOOK_S) * SECOND_NS), "line": "working"} | more
        if letter != " ":
            actions.append(
                Did(WORK, None, None, "ok", value, NO_CALL, step * step_s, f"{WORK}:n{letter}", f"n{letter}")
            )
    return actions


def with_effects(kind, begin, end, *effects, **params):
    inject, heal = fault(kind, begin, end, ["n1"])
    value = inject.value | {"effects": effects} | params
    return [inject._replace(value=value, answer=value), heal]


def found(letters, *more, step_s=0.5, **promised):
    verdict = SingleWorker(**promised).check(history([work(letters, step_s), *more]))
    return ", ".join(anomaly.kind for anomaly in verdict.anomalies) or verdict.status


@pytest.mark.parametrize(
    ("letters", "more", "expected"),
    [
        ("1111212121212121", [], TWO),
        ("1111222222222222", [], "valid"),
        ("1111221222222222", [], "valid"),  # one late action
        ("1111212122222222", [], "valid"),  # the old leader notices in time
        ("1111        2222", [], "valid"),  # it merely hangs
        ("1111212121212121", [stall(4.6, 5.4)], "valid"),
        ("1111212121212121", [stall(8.1, 9.5)], TWO),
        ("1111212121212121", [with_effects("service-cut", 1, 9, "cuts-links", "loses-service")], TWO),
        ("1111212121212121", [with_effects("clock", 1, 9, "skews-clocks")], "valid"),
        ("1111212121212121", [with_effects("statement", 1, 9, "loses-service")], "valid"),
        ("1111212121212121", [with_effects("statement", 1, 1.2, "loses-service", once=True)], "valid"),
        ("1111" + "21" * 9, [with_effects("statement", 1, 1.2, "loses-service", once=True)], TWO),
        ("", [], "unknown"),
    ],
)
def test_only_lasting_work_side_by_side_is_an_anomaly(letters, more, expected):
    assert found(letters, *more) == expected


def test_a_declared_tolerance_replaces_the_default():
    assert (found("1111212121212121", tolerance_s=6), found("1111212121212121", tolerance_s=3)) == ("valid", TWO)


@pytest.mark.parametrize("kind", ["statement", "query-reset", "clock"])
def test_no_fault_excuses_a_long_overlap_at_full_pace(kind):
    throughout = with_effects(kind, 2.1, 20, "skews-clocks" if kind == "clock" else "loses-service")
    alone = "1 1 1 1 "
    assert found(alone + "12" * 26, throughout, step_s=0.25) == TWO
    assert found(alone + "12" * 16, throughout, step_s=0.25) == "valid"
    assert found(alone + "1 2 " * 15, throughout, step_s=0.25) == "valid"  # they hand the work back and forth


@pytest.mark.parametrize(("other_shard", "expected"), [("a", "invalid"), ("b", "valid")])
def test_each_shard_has_its_own_leader(other_shard, expected):
    both = [work("1 " * 8, 0.5, shard="a"), work(" 2" * 8, 0.5, shard=other_shard)]
    assert SingleWorker().check(history(both)).status == expected


@pytest.mark.parametrize(("letters", "handovers"), [("1111222222", 1), ("1111212122", 0), ("1111111111", 0)])
def test_an_overlap_is_no_evidence(letters, handovers):
    cut = with_effects("service-cut", 1, 9, "cuts-links", "loses-service")
    (check,) = SingleWorker().check(history([work(letters, 0.5), cut])).checks
    assert check.counts["handovers"] == handovers


def period_of(letters, step_s):
    steps = [len(rest) + 1 for _, rest in re.findall(r"(\d)(?=( *)\1)", letters)]
    return median(steps) * step_s if steps else 0


def works_side_by_side(letters, step_s):
    """Try each stretch of the work of each pair of nodes."""
    period_s = period_of(letters, step_s)
    for pair in combinations("123", 2):
        own = [(letter, step * step_s) for step, letter in enumerate(letters, 1) if letter in pair]
        turns = [[at_s for _, at_s in turn] for _, turn in groupby(own, lambda action: action[0])]
        rests_s = [later[0] - earlier[-1] for earlier, later in zip(turns, turns[2:], strict=False)]
        for first, end in combinations(range(len(turns) + 1), 2):
            stretch = turns[first:end]
            if len(stretch) < TURNS:
                continue
            rest_s = max(rests_s[first : end - 2])
            overlap_s = stretch[-2][-1] - LOOK_S - stretch[1][0]
            if rest_s <= TURN_NS_MAX / SECOND_NS and overlap_s > NOTICE_NS / SECOND_NS:
                return True

            # A slow leader may rest for longer. Then both nodes must keep its pace for the whole of a long overlap.
            before_s, after_s = [inf, *rests_s][first], [*rests_s, inf][end - 2]
            is_whole = rest_s <= 2 * period_s < min(before_s, after_s)
            actions = min(sum(map(len, stretch[second:-1:2])) for second in (1, 2))
            if is_whole and overlap_s > LONG_NS / SECOND_NS and actions * period_s >= PACE_SHARE * overlap_s:
                return True
    return False


def extra_rounds(letters, step_s):
    """Return the most turns that one node has beside a successor, beyond its time to notice and one late round."""
    notice_s = NOTICE_NS / SECOND_NS
    rest_s = max(notice_s, 2 * period_of(letters, step_s))
    turns = [(match[1], match.start(), match.end() - 1) for match in re.finditer(r"(\d)(?: *\1)*", letters)]

    # By the first step of each late turn: whether the leader kept its pace around it.
    late = {}
    leader = turns[-1][0]
    for node, first, last in reversed(turns):
        before, after = letters.rfind(leader, 0, first), letters.find(leader, last)
        break_s = inf if node == leader or before < 0 else (after - before) * step_s - LOOK_S
        is_brief = break_s <= TURN_NS_MAX / SECOND_NS and (last - first) * step_s - LOOK_S <= notice_s
        if break_s <= rest_s or is_brief:
            late[first] = break_s <= rest_s
        else:
            leader = node

    reigns = [(node, first) for node, first, _ in turns if first not in late]
    overstays = defaultdict(list)
    for node, first, _ in (turn for turn in turns if turn[1] in late):
        own_reign = max((begin for other, begin in reigns if other == node and begin < first), default=None)
        overstays[node, own_reign].append(first)

    counts = [0]
    for (_, own_reign), firsts in overstays.items():
        takeover = firsts[0] if own_reign is None else min(begin for _, begin in reigns if begin > own_reign)
        noticed = [first for first in firsts if (first - takeover) * step_s - LOOK_S > notice_s]
        counts.append(sum(late[first] for first in noticed if (first - noticed[0]) * step_s - LOOK_S > notice_s))
    return max(counts)


@settings(max_examples=examples(200))
@given(st.text("1122 3", min_size=1, max_size=24).filter(str.strip), st.sampled_from([0.25, 0.5, 2.0]))
@example("121 12121", 2.0)
@example("21112121", 2.0)
@example("112221222122212221222", 2.0)
def test_the_checker_agrees_with_the_oracle(letters, step_s):
    """The oracle is about overlaps. A very uneven pace can also make a burst, which test_late_work.py covers."""
    told = history([work(letters, step_s)])
    assume(not any(late.is_burst for late in late_work_in(told, Shard(work_in(told), ()), None)))
    rounds = extra_rounds(letters, step_s)
    if works_side_by_side(letters, step_s) or rounds >= EXTRA_ROUNDS_MIN:
        assert found(letters, step_s=step_s) == TWO
    else:
        assert found(letters, step_s=step_s) == ("unknown" if rounds else "valid")
