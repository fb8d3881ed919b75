"""The reduction of proofs, on sets of numbers."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count

from hypothesis import given
from hypothesis import strategies as st

from kingslayer.checkers.linearizability.shrink import shortest_end, shrink

MEMBERS = st.integers(0, 30)
REASONS = st.lists(st.frozensets(MEMBERS, max_size=6), min_size=1, max_size=4)


class Proofs:
    """Proves if a set contains one of the reasons. Counts the calls."""

    def __init__(self, reasons: Sequence[frozenset[int]]) -> None:
        self.reasons = reasons
        self.asked = 0

    def __call__(self, part: Sequence[int]) -> bool:
        self.asked += 1
        return any(reason <= set(part) for reason in self.reasons)


def never() -> bool:
    return False


@given(REASONS, st.permutations(range(31)))
def test_every_single_one_is_needed(reasons: list[frozenset[int]], order: list[int]) -> None:
    """The result is a proof, and every member of it is necessary."""
    proves = Proofs(reasons)
    found = shrink(order, proves, never)
    assert proves(found)
    assert not any(proves([each for each in found if each != left_out]) for left_out in found)
    assert len(found) == len(set(found))


@given(REASONS, st.permutations(range(31)), st.integers(0, 12))
def test_out_of_time_it_is_still_a_proof(reasons: list[frozenset[int]], order: list[int], questions: int) -> None:
    """Whenever the time is over, the result is a proof and a part of the given one."""
    proves, ticks = Proofs(reasons), count()
    found = shrink(order, proves, lambda: next(ticks) >= questions)
    assert proves(found)
    assert set(found) <= set(order)


@given(st.integers(0, 200), st.integers(0, 200), st.integers(0, 300))
def test_the_shortest_end_of_what_is_alike(size: int, needed: int, questions: int) -> None:
    """The result has as many members as are needed, from the end. If the time is over, it may have more."""
    alike, needed = list(range(size)), min(size, needed)

    def proves(part: Sequence[int]) -> bool:
        return len(part) >= needed

    assert shortest_end(alike, proves, never) == alike[size - needed :]
    ticks = count()
    assert len(shortest_end(alike, proves, lambda: next(ticks) >= questions)) >= needed


def test_what_stands_first_is_left_out_first() -> None:
    """If there are two reasons, the later one is kept."""
    assert shrink(range(10), Proofs([frozenset({1, 2}), frozenset({7, 8})]), never) == [7, 8]


def test_few_of_many_and_all_of_many_take_few_questions() -> None:
    """The search needs few calls to find two necessary members among a thousand, or to find that all are necessary."""
    two = Proofs([frozenset({3, 700})])
    assert sorted(shrink(range(1000), two, never)) == [3, 700]
    assert two.asked < 60
    every = Proofs([frozenset(range(200))])
    assert len(shrink(range(200), every, never)) == 200
    assert every.asked < 220
