"""Small random histories of ordered keys, and an oracle that tries every order and every revision."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain, combinations, permutations
from random import Random
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer.api.facet_values import OldRange
from kingslayer.api.facets import Committed, Compare, Delete, Entry, Part, Put, Range
from kingslayer.checkers.transactions.keyspace import KeyspaceChecker
from kingslayer.history.history import History
from kingslayer.history.op import Op

KEYS = "abc"
State = Mapping[str, Entry]


class Tried(NamedTuple):
    """A transaction.

    Attributes:
        parts: with their answers.
        revision: the revision that the service told.
        begin, end: places of its events.
        outcome: ok, fail or info.
        old: its reads at old revisions, with their answers.
    """

    parts: Sequence[Part]
    revision: int
    begin: int
    end: int
    outcome: str = "ok"
    old: Sequence[OldRange] = ()


def carried_out(parts: Sequence[Part], state: State, revision: int) -> tuple[Sequence[Part], State]:
    """Return the parts with what they see, and the keys after them."""
    answers = []
    for part in parts:
        if isinstance(part, Compare):
            found = state.get(part.key)
            part = Compare(part.key, found.revision if found else 0)
        elif isinstance(part, Put):
            state = {**state, part.key: Entry(part.key, part.value, revision)}
        else:
            seen = [state[key] for key in sorted(state) if part.first <= key < part.end]
            part = replace(part, entries=seen)
            if isinstance(part, Delete):
                state = {key: entry for key, entry in state.items() if entry not in seen}
        answers.append(part)
    return answers, state


def small_history(random: Random) -> list[Tried]:
    """Return two to four transactions. A few see what they should not."""
    count = random.randint(2, 4)
    moments = sorted(chain(range(count), range(count)), key=lambda each: each + random.uniform(0, 2))
    states: list[State] = [{}]
    revision, tried = 0, []
    past: dict[int, State] = {}
    for number in range(count):
        parts = [_part(random, 10 * number)]
        if random.random() < 0.5 and not isinstance(parts[0], Put | Delete):
            parts.append(_part(random, 10 * number + 1))
        outcome = random.choices(("ok", "info", "fail"), (8, 2, 1))[0]
        now = states[-1 if random.random() < 0.9 else 0]
        revision += random.random() < 0.1  # somebody else changed another key
        answers, after = carried_out(parts, now, revision + 1)
        if outcome == "ok" or (outcome == "info" and random.random() < 0.5):
            revision += after != now
            states.append(after)
        told = revision if random.random() < 0.95 else max(1, revision + random.choice((-1, 1)))
        begin, end = (place for place, each in enumerate(moments) if each == number)
        old = [_old_range(random, past)] if past and number == count - 1 and random.random() < 0.5 else []
        tried.append(Tried(answers if outcome == "ok" else parts, told, begin, end, outcome, old))
        if revision:
            past[revision] = states[-1]
    return sorted(tried, key=lambda each: each.begin)


def _old_range(random: Random, past: Mapping[int, State]) -> OldRange:
    """Return a read at a revision. A few see the keys of another one."""
    revision = random.choice([*past])
    state = past[revision] if random.random() < 0.8 else random.choice([*past.values()])
    return OldRange("a", "z", revision, [state[key] for key in sorted(state)])


def _part(random: Random, value: int) -> Part:
    first = random.choice(KEYS)
    end = chr(ord(random.choice(KEYS[KEYS.index(first) :])) + 1)
    parts: list[Part] = [Compare(first), Put(first, value), Put(first, value), Range(first, end), Delete(first, end)]
    return random.choice(parts)


def history_of(tried: Sequence[Tried]) -> History:
    """Return the events of some transactions."""
    events = {}
    for number, each in enumerate(tried):
        asked = [replace(part, entries=()) if isinstance(part, Range | Delete) else part for part in each.parts]
        value = msgspec.to_builtins([*asked, *(replace(read, entries=()) for read in each.old)])
        events[each.begin] = Op(each.begin, each.begin, number, "invoke", "txn", value=value)
        answer = msgspec.to_builtins(Committed(each.revision, each.parts)) if each.outcome == "ok" else value
        if each.old and each.outcome == "ok":
            answer["old"] = msgspec.to_builtins(each.old)
        events[each.end] = Op(each.end, each.end, number, each.outcome, "txn", value=answer)  # type: ignore[arg-type]
    return History([events[place] for place in sorted(events)])


def allows(tried: Sequence[Tried]) -> bool:
    """Return whether some order explains the answers and the revisions."""
    unknown = [each for each in tried if each.outcome == "info"]
    certain = [each for each in tried if each.outcome == "ok"]
    at_any_time = [
        Tried([Range(read.first, read.end, read.entries)], read.revision, -1, 2 * len(tried))
        for each in certain
        for read in each.old
    ]
    certain += at_any_time
    top = max((each.revision for each in certain), default=0) + 1
    return any(
        _in_real_time(order) and _explains(order, 0, {}, top)
        for count in range(len(unknown) + 1)
        for happened in combinations(unknown, count)
        for order in permutations([*certain, *happened])
    )


def _in_real_time(order: Sequence[Tried]) -> bool:
    return not any(late.outcome == "ok" and late.end < early.begin for early, late in combinations(order, 2))


def _explains(order: Sequence[Tried], revision: int, state: State, top: int) -> bool:
    if not order:
        return True
    one = order[0]
    for told in [one.revision] if one.outcome == "ok" else range(revision, top + 1):
        answers, after = carried_out(one.parts, state, told)
        is_right = one.outcome != "ok" or [*answers] == [*one.parts]
        if is_right and told >= revision + (after != state) and _explains(order[1:], told, after, top):
            return True
    return False


def agree(random: Random) -> str:
    """Compare the checker with the oracle on a random history, and return the verdict."""
    tried = small_history(random)
    verdict = KeyspaceChecker().check(history_of(tried))
    is_allowed = allows(tried)
    assert verdict.status == "valid" or not is_allowed, f"{tried}\n{verdict}"
    is_certain = all(each.outcome != "info" for each in tried)
    assert not is_certain or verdict.status == "invalid" or is_allowed, f"{tried}"
    return verdict.status
