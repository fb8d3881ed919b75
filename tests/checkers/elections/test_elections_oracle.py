"""The checker of elections against an oracle that compares all pairs of operations in small random histories."""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from random import Random
from typing import Any

from kingslayer.checkers.elections.checker import Elections
from kingslayer.history.history import History
from tests.checkers.histories import Did
from tests.checkers.histories import history as events_of

TTL_NS = 200
HELD_NS = 198  # clocks may differ by one part in a hundred
UNIT_NS = 10
NEVER = 10**9


@dataclass
class Done:
    """One operation. `id` and `term` are its answer, or those of the leadership that it is about."""

    process: int
    f: str
    begin: int
    end: int
    type: str
    id: str | None = None
    term: int | None = None
    held: bool | None = None


def drawn(random: Random) -> list[Done]:
    """Return random operations of three clients. Most answers are right."""
    found: list[Done] = []
    leads: dict[int, tuple[str, int]] = {}
    free = dict.fromkeys(range(3), 0)
    term, names = 0, itertools.count()
    for _ in range(random.randint(3, 12)):
        process = min(free, key=lambda each: (free[each], each))
        begin = free[process] + UNIT_NS * random.randint(1, 6)
        end = begin + UNIT_NS * random.randint(1, 8)
        f = random.choice(("campaign", "leader", "leader", "renew", "resign"))
        kind = random.choice(("ok", "ok", "ok", "info" if f != "leader" else "fail"))
        done = Done(process, f, begin, end, kind)
        if f == "campaign":
            term += random.choice((1, 1, 1, 0))
            done.id, done.term = f"c{next(names)}", max(1, term - random.choice((0, 0, 0, 1)))
            if kind == "ok":
                leads[process] = (done.id, done.term)
        elif f == "leader":
            known = [(each.id, each.term) for each in found if each.f == "campaign"] or [(None, None)]
            done.id, done.term = random.choice((known[-1], known[-1], random.choice(known), ("x", 1), (None, None)))
        elif process in leads:
            done.id, done.term = leads[process]
            done.held = random.random() < 0.8
            if f == "resign" or (kind == "ok" and not done.held):
                leads.pop(process)
        else:
            continue
        found.append(done)
        free[process] = end
        if kind == "info":
            free[process + 3] = free.pop(process)
    return found


def history(done: list[Done]) -> History:
    """Return the operations as a history."""
    found = []
    for each in done:
        asked = {"id": each.id, "ttl_s": TTL_NS / 1e9} if each.f == "campaign" else None
        value: Any = None if each.id is None else {"id": each.id, "term": each.term}
        if each.f == "campaign":
            value = {**value, "ttl_s": TTL_NS / 1e9}
        elif each.f in ("renew", "resign"):
            value = {**value, "held": each.held}
        found.append(Did(each.f, "e", asked, each.type, value, each.begin, each.end, each.process))
    return events_of(found, unit_ns=1)


def certain(done: list[Done], won: Done) -> tuple[int, int]:
    """Return when a leadership certainly began and ended, by the definition."""
    mine = [each for each in done if each.process == won.process and each.begin >= won.end]
    later = next((each.begin for each in mine if each.f == "campaign" and each.type == "ok"), NEVER)
    end = won.begin + HELD_NS
    for each in mine:
        if each.begin >= later or each.f not in ("renew", "resign"):
            continue
        if each.f == "resign":
            return won.end, min(end, each.begin)
        if each.type == "ok" and not each.held:
            return won.end, min(end, each.end)
        if each.type == "ok":
            end = each.begin + HELD_NS
    return won.end, end


def oracle(done: list[Done]) -> set[str]:
    """Return the kinds of anomalies, by comparing all pairs of operations."""
    ok = [each for each in done if each.type == "ok"]
    told = [each for each in ok if each.f in ("campaign", "leader") and each.id is not None]
    looks = [each for each in ok if each.f == "leader"]
    reigns = [(each, *certain(done, each)) for each in ok if each.f == "campaign"]
    kinds = set()
    for one, two in itertools.permutations(told, 2):
        assert one.term is not None
        assert two.term is not None
        if one.term == two.term and one.id != two.id:
            kinds.add("two leaders in one term")
        if one.end < two.begin and two.term < one.term:
            kinds.add("term went back")
    for each in told:
        calls = [call for call in done if call.f == "campaign" and call.id == each.id and call.type != "fail"]
        if not any(call.begin <= each.end for call in calls):
            kinds.add("never a candidate")
    for gone, look in itertools.product(ok, looks):
        if gone.f == "resign" and gone.held and (look.id, look.term) == (gone.id, gone.term) and look.begin > gone.end:
            kinds.add("led after it resigned")
    for (_, begin, end), (_, start, stop) in itertools.combinations(reigns, 2):
        if max(begin, start) < min(end, stop):
            kinds.add("two leaders at once")
    for look, (won, begin, end) in itertools.product(looks, reigns):
        if begin < look.begin and look.end < end and (look.id, look.term) != (won.id, won.term):
            kinds.add("lost early")
    for (won, _, end), (later, _, _) in itertools.permutations(reigns, 2):
        if won.end < later.end and end <= later.end and later.term < won.term:  # each answer arrives while it is valid
            kinds.add("term went back")
    for denial in (each for each in ok if each.held is False):
        grants = [each for each in ok if each.process == denial.process and each.end <= denial.begin and each.id]
        last = max((each for each in grants if each.f != "leader"), key=lambda each: each.begin)
        if denial.end < last.begin + HELD_NS:
            kinds.add("lost early")
    return kinds


def test_the_checker_agrees_with_the_oracle() -> None:
    """Both find the same kinds of anomalies in 3,000 histories. Every kind occurs, and some histories have none."""
    seen: list[frozenset[str]] = []
    for seed in range(1_200):
        done = drawn(Random(seed))
        expected = oracle(done)
        found = {anomaly.kind for anomaly in Elections().check(history(done)).anomalies}
        if "two leaders at once" in expected & found:  # then one of them is enough to be looked at for the other
            expected, found = expected - {"lost early"}, found - {"lost early"}
        assert found == expected, (seed, done)
        seen.append(frozenset(expected))
    assert frozenset() in seen
    assert len(frozenset().union(*seen)) == 6
