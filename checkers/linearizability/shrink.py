"""Reduce a proof to a part of it that is still a proof."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import chain
from typing import Final, TypeVar

T = TypeVar("T")

_GROWTH: Final = 4  # factor from one size to the next that is tried
_FIRST: Final = 8  # the first attempt keeps this many recent members
_RECENT: Final = 32  # proofs of recent members alone are tried below this size
_ONE_BY_ONE: Final = 4  # up to this many members, testing each one takes the fewest calls of `proves`

Proves = Callable[[Sequence[int]], bool]
"""Tells whether some members of a proof are a proof. Whatever contains a proof is one, too."""

Spent = Callable[[], bool]
"""Tells whether the time is over. Then the result is still a proof, but it may be larger than necessary."""


Split = Callable[[Sequence[int]], tuple[list[list[int]], list[int]]]
"""Splits a proof into groups whose members are interchangeable, in it and in each of its parts, and the rest."""


def narrow(
    latest_first: Sequence[int], split: Callable[[Sequence[int]], Sequence[list[int]]], proves: Proves, spent: Spent
) -> list[int]:
    """Reduce a proof to its recent members and the kinds of old members that it needs. Often it needs no old ones.

    Args:
        latest_first: the proof.
        split: returns old members by kind. The first kinds are left out first.
        proves: tells whether some members are a proof.
        spent: tells whether the time is over.

    Returns:
        A proof, in ascending order.
    """
    size = _FIRST
    while size < min(len(latest_first), _RECENT) and not spent():
        if proves(latest_first[:size]):
            return sorted(latest_first[:size])
        size *= _GROWTH
    recent = list(latest_first[:size])
    kinds = split(latest_first[size:])
    needed = shrink(kinds, lambda part: proves([*recent, *chain.from_iterable(part)]), spent)
    return sorted([*recent, *chain.from_iterable(needed)])


def smallest(kept: Sequence[int], split: Split, proves: Proves, spent: Spent) -> list[int]:
    """Reduce a proof to a part of which every member is necessary.

    The members of a group are interchangeable, so it is enough to find out how many are necessary. That keeps proofs
    with thousands of members affordable.

    Args:
        kept: the proof.
        split: returns groups and the rest. The first members of the rest are left out first. The groups may change when
            a member of the rest is left out.
        proves: tells whether some members are a proof.
        spent: tells whether the time is over.

    Returns:
        A proof, in ascending order.
    """
    proof = sorted(kept)
    previous = [-1]  # differs from every proof, so that the loop begins
    while proof != previous and not spent():
        previous = proof
        groups, ungrouped = split(proof)
        grouped = [at for group in groups for at in group]
        ungrouped = shrink(ungrouped, _beside(grouped, proves), spent)
        for number, group in enumerate(groups):
            others = [at for part in (ungrouped, *groups[:number], *groups[number + 1 :]) for at in part]
            groups[number] = shortest_end(group, _beside(others, proves), spent)
        proof = sorted([*ungrouped, *(at for group in groups for at in group)])
    return proof


def _beside(others: Sequence[T], proves: Callable[[Sequence[T]], bool]) -> Callable[[Sequence[T]], bool]:
    """Return a version of `proves` that always includes `others`."""
    return lambda part: proves([*others, *part])


def shrink(kept: Sequence[T], proves: Callable[[Sequence[T]], bool], spent: Spent) -> list[T]:
    """Reduce a proof to a part of which every member is necessary.

    The search looks for the shortest end of the sequence that is a proof. The first member of that end is necessary,
    together with any part of what follows it. So it is kept, and the search goes on in what follows (after QuickXplain,
    Junker 2004). It tries short ends first: they are the easiest to decide, and most proofs need few members.

    Args:
        kept: the proof. The first members are left out first.
        proves: tells whether some members are a proof.
        spent: tells whether the time is over.
    """
    needed: list[T] = []
    untested = list(kept)
    dense = False
    while untested and not spent():
        if len(untested) <= _ONE_BY_ONE:
            needed += [] if proves([*needed, *untested[1:]]) else untested[:1]
            untested = untested[1:]
            continue
        suffix = shortest_end(untested, _beside(needed, proves), spent, dense=dense)
        # If nothing could be left out, the next member is probably necessary too.
        dense = len(suffix) == len(untested)
        needed += suffix[:1]
        untested = suffix[1:]
    return [*needed, *untested]


def shortest_end(
    parts: Sequence[T], proves: Callable[[Sequence[T]], bool], spent: Spent, *, dense: bool = True
) -> list[T]:
    """Return the shortest end of a sequence that is a proof. If the members are interchangeable, no proof is smaller.

    Args:
        parts: the proof.
        proves: tells whether some members are a proof.
        spent: tells whether the time is over.
        dense: whether all members are probably necessary. Then that is tried first.
    """
    if dense and parts and not proves(parts[1:]):
        return list(parts)

    # Grow the length until the end is a proof, and then bisect.
    too_few = -1
    tried = 0
    enough = len(parts)
    while tried < enough and not spent():
        if proves(parts[len(parts) - tried :]):
            enough = tried
        else:
            too_few = tried
            tried = max(1, _GROWTH * tried)
    while enough - too_few > 1 and not spent():
        tried = (too_few + enough) // 2
        if proves(parts[len(parts) - tried :]):
            enough = tried
        else:
            too_few = tried
    return list(parts[len(parts) - enough :])
