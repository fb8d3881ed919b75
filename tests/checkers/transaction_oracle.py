"""Small random histories of transactions, and an oracle that tries every order."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from itertools import chain, combinations, permutations
from random import Random
from typing import Any, NamedTuple

from kingslayer.checkers.transactions.checker import ListAppend, RwRegister
from kingslayer.checkers.transactions.levels import DECIDED
from kingslayer.history.history import History
from kingslayer.history.op import Op

KEYS = "xy"
CHECKERS: dict[str, type[ListAppend]] = {"append": ListAppend, "w": RwRegister}
TRIED = [*DECIDED]
"""The levels that the checker must decide as the oracle does."""
DEFINED = ["prefix", "update-atomic", "consistent-view", "parallel-snapshot-isolation", "update-serializable"]
"""Further levels that the oracle knows. The checker may answer unknown."""
_ATOMIC = ("read-atomic", "causal", "causal-cerone", "prefix", "update-atomic", "parallel-snapshot-isolation")


class Tried(NamedTuple):
    """A transaction.

    Attributes:
        parts: [f, key, value]; the reads have their answers.
        begin, end: places of its events.
        outcome: ok, fail or info.
        process: the process that did it.
    """

    parts: list[list[Any]]
    begin: int
    end: int
    outcome: str
    process: int


def small_history(random: Random, write: str) -> list[Tried]:
    """Return two to five transactions, which see each other's writes more or less as they should."""
    count = random.randint(2, 5)
    versions: dict[str, list[Any]] = {key: [] for key in KEYS}
    order = sorted(chain(range(count), range(count)), key=lambda _: random.random())
    if random.random() < 0.3:  # one after the other
        order = sorted(order)
    tried = []
    for number in range(count):
        parts: list[list[Any]] = []
        own: dict[str, list[Any]] = {key: [] for key in KEYS}
        outcome = random.choices(("ok", "info", "fail"), (8, 1, 1))[0]
        for part in range(random.randint(1, 3)):
            key = random.choice(KEYS)
            if random.random() < 0.5:
                value = 10 * number + part + 1
                parts.append([write, key, value])
                own[key].append(value)
                continue
            seen = versions[key][: max(0, len(versions[key]) - random.choice((0, 0, 0, 1, 2)))] + own[key]
            parts.append(["r", key, seen if write == "append" else seen[-1] if seen else None])
        if outcome != "fail" or random.random() < 0.3:
            for key, values in own.items():
                at = len(versions[key]) if random.random() < 0.9 else random.randint(0, len(versions[key]))
                versions[key][at:at] = values
        begin, end = (place for place, each in enumerate(order) if each == number)
        tried.append(Tried(parts, begin, end, outcome, number))
    if random.random() < 0.3:
        misread(random, write, tried)
    free = random.random() < 0.5  # transactions that do not overlap can be of one process
    return sorted(
        (each._replace(process=0) if free and not _overlaps(each, tried) else each for each in tried),
        key=lambda each: each.begin,
    )


def misread(random: Random, write: str, tried: Sequence[Tried]) -> None:
    """Change the answer of one read to values that anybody wrote to its key, at any time."""
    parts = [part for each in tried for part in each.parts]
    if reads := [part for part in parts if part[0] == "r"]:
        read = random.choice(reads)
        written = [value for f, key, value in parts if f != "r" and key == read[1]]
        if write == "w":
            read[2] = random.choice([None, *written])
        else:
            read[2] = random.sample(written, min(len(written), random.randint(0, 2)))


def _overlaps(one: Tried, others: Sequence[Tried]) -> bool:
    return one.outcome == "info" or any(
        one is not each and one.begin < each.end and each.begin < one.end for each in others
    )


def history_of(tried: Sequence[Tried]) -> History:
    """Return the events of some transactions."""
    events = {}
    for each in tried:
        asked = [[f, key, None if f == "r" else value] for f, key, value in each.parts]
        events[each.begin] = Op(each.begin, each.begin, each.process, "invoke", "txn", value=asked)
        answer = each.parts if each.outcome == "ok" else asked
        events[each.end] = Op(each.end, each.end, each.process, each.outcome, "txn", value=answer)  # type: ignore[arg-type]
    return History([events[place] for place in sorted(events)])


def allows(level: str, write: str, tried: Sequence[Tried]) -> bool:
    """Return whether some order explains what the transactions read."""
    if level not in DEFINED and ("snapshot" in level or "serializable" in level):
        return _can_run(level, write, [each for each in tried if each.outcome != "fail"])
    unknown = [each for each in tried if each.outcome == "info"]
    certain = [each for each in tried if each.outcome == "ok"]
    subsets = (some for count in range(len(unknown) + 1) for some in combinations(unknown, count))
    orders = (order for some in subsets for order in permutations([*certain, *some]))
    return any(_explains(level, write, order, tried) for order in orders)


def _must_precede(level: str, one: Tried, other: Tried) -> bool:
    in_session = "session" in level or level == "causal"
    is_ordered = one.process == other.process if in_session else level.startswith(("strong", "strict"))
    return is_ordered and one.outcome == "ok" and one.end < other.begin


def _written(each: Tried, key: Any, until: int | None = None) -> list[Any]:
    return [value for f, name, value in each.parts[:until] if f != "r" and name == key]


def _can_run(level: str, write: str, tried: Sequence[Tried]) -> bool:
    """Try every order of starts and commits. A transaction reads what was committed before its start."""
    keys = sorted({key for each in tried for _, key, _ in each.parts})
    changes = [{key for key in keys if _written(each, key)} for each in tried]

    def after(values: Sequence[Any], more: Sequence[Any]) -> tuple[Any, ...]:
        return (*values, *more) if write == "append" else (*values, *more)[-1:]

    def may_start(number: int, running: frozenset[int], done: frozenset[int], store: tuple[Any, ...]) -> bool:
        each = tried[number]
        if any("snapshot" not in level or changes[number] & changes[other] for other in running):
            return False
        if any(_must_precede(level, other, each) for at, other in enumerate(tried) if at not in done):
            return False
        return each.outcome != "ok" or all(
            after(store[keys.index(key)], _written(each, key, at)) == tuple(_listed(value))
            for at, (f, key, value) in enumerate(each.parts)
            if f == "r"
        )

    @cache
    def can_finish(running: frozenset[int], done: frozenset[int], store: tuple[Any, ...]) -> bool:
        waiting = [number for number in range(len(tried)) if number not in running | done]
        if not running and all(tried[number].outcome == "info" for number in waiting):
            return True
        for number in running:
            changed = tuple(after(old, _written(tried[number], key)) for key, old in zip(keys, store, strict=True))
            if can_finish(running - {number}, done | {number}, changed):
                return True
        return any(may_start(at, running, done, store) and can_finish(running | {at}, done, store) for at in waiting)

    return can_finish(frozenset(), frozenset(), ((),) * len(keys))


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [] if value is None else [value]


class _Read(NamedTuple):
    """A read, by places in the order of commits. `source` wrote what it saw; -1: nobody."""

    reader: int
    part: int
    key: Any
    source: int


def _explains(level: str, write: str, order: Sequence[Tried], tried: Sequence[Tried]) -> bool:
    """Return whether an order of commits fits a level without snapshots, by the axioms of Biswas and Enea."""
    if any(_must_precede(level, late, early) for early, late in combinations(order, 2)):
        return False
    reads = []
    for place, each in enumerate(order):
        for at, (f, key, value) in enumerate(each.parts):
            if f == "r" and each.outcome == "ok":
                if write == "w" and _is_interleaved(order, place, at) and not _buffers_writes(tried):
                    return False
                if "uncommitted" in level:
                    if not _fits_dirty(write, order, tried, place, at):
                        return False
                elif (source := _source(write, order, place, at)) is None:
                    return False
                elif source != place:
                    reads.append(_Read(place, at, key, source))
                own, seen = _written(each, key, at), _listed(value)
                last = own if write == "append" else own[-1:]
                if level in _ATOMIC and own and seen[-len(last) :] != last:
                    return False
    if level == "cursor-stability":
        return not _has_lost_update(write, order, reads)
    if level in ("consistent-view", "parallel-snapshot-isolation", "update-serializable"):
        return not _has_cycle(level, order, reads)
    return all(
        known <= read.source
        for read in reads
        for known in _known(level, order, reads, read)
        if known >= 0 and _written(order[known], read.key)
    )


def _is_interleaved(order: Sequence[Tried], place: int, at: int) -> bool:
    """Return whether a read between two writes of its transaction to a register saw the version of another one."""
    each = order[place]
    _, key, value = each.parts[at]
    is_between = 0 < len(_written(each, key, at)) < len(_written(each, key))
    return is_between and any(_written(other, key)[-1:] == [value] for other in order if other is not each)


def _buffers_writes(tried: Sequence[Tried]) -> bool:
    """Return whether no read after an own write saw an own value, and one saw a value from before its transaction."""
    seen = [
        (each, key, value)
        for each in tried
        for at, (f, key, value) in enumerate(each.parts)
        if f == "r" and each.outcome == "ok" and _written(each, key, at)
    ]
    return not any(value in _written(each, key) for each, key, value in seen) and any(
        value is None or (value in _written(other, key) and other.outcome != "info" and other.end < each.begin)
        for each, key, value in seen
        for other in tried
    )


def _source(write: str, order: Sequence[Tried], place: int, at: int) -> int | None:
    """Return whose committed version a read saw, or its own place; None if there is no such version."""
    _, key, value = order[place].parts[at]
    own, seen = _written(order[place], key, at), _listed(value)
    versions: dict[int, list[Any]] = {-1: []}
    whole: list[Any] = []
    for other in range(place):
        if values := _written(order[other], key):
            whole = versions[other] = [*whole, *values] if write == "append" else values[-1:]
    for source, version in versions.items():
        if seen == version or (write == "append" and seen == [*version, *own]):
            return source
    partly = [[*whole, *own[: at + 1]] if write == "append" else [own[at]] for at in range(len(own))]
    return place if seen in partly else None


def _fits_dirty(write: str, order: Sequence[Tried], tried: Sequence[Tried], place: int, at: int) -> bool:
    """Return whether a read of anybody's writes fits the order of the writes."""
    each = order[place]
    _, key, value = each.parts[at]
    later = _written(each, key)[len(_written(each, key, at)) :]
    if write == "w":
        writers = [other for other in tried if other.outcome != "fail" and value in _written(other, key)]
        if any(other not in order for other in writers):
            return False
        return not later or all(_written(other, key)[-1:] != [value] for other in order[place + 1 :])
    if {*later} & {*value}:
        return True
    own = _written(each, key, at)
    value = value[: -len(own)] if own and value[-len(own) :] == own else value
    whole = [element for other in order if other.outcome == "ok" for element in _written(other, key)]
    seen = [element for element in value if element in whole]
    return seen == whole[: len(seen)]


def _has_lost_update(write: str, order: Sequence[Tried], reads: Sequence[_Read]) -> bool:
    """Return whether a write came between a read and the reader's own write of that key: Adya's G-cursor."""
    return any(
        _written(other, read.key)
        for read in reads
        if _written(order[read.reader], read.key)
        if write == "append" or not _written(order[read.reader], read.key, read.part)
        for other in order[read.source + 1 : read.reader]
    )


def _has_cycle(level: str, order: Sequence[Tried], reads: Sequence[_Read]) -> bool:
    """Return whether Adya's graph has a G-single or, at update-serializable, a G-update."""
    keys = [{key for f, key, _ in each.parts if f != "r"} for each in order]
    flows = {(one, other) for one, other in combinations(range(len(order)), 2) if keys[one] & keys[other]}
    flows |= {(read.source, read.reader) for read in reads}
    misses = {
        (read.reader, other)
        for read in reads
        for other in range(read.source + 1, len(order))
        if other != read.reader and read.key in keys[other]
    }

    def is_closed(edges: set[tuple[int, int]], reader: int, writer: int) -> bool:
        reached = {writer}
        for _ in order:
            reached |= {other for one, other in edges if one in reached}
        return reader in reached

    if level != "update-serializable":
        return any(is_closed(flows, *edge) for edge in misses)
    return any(
        is_closed({edge for edge in flows | misses if keys[edge[0]] or edge[0] == reader}, reader, writer)
        for reader, writer in misses
    )


def _known(level: str, order: Sequence[Tried], reads: Sequence[_Read], read: _Read) -> set[int]:
    """Return the transactions whose writes a read must see."""
    if level == "monotonic-atomic-view":
        return {other.source for other in reads if other.reader == read.reader and other.part < read.part}
    sources = {other.source for other in reads if other.reader == read.reader}
    if level == "read-atomic":
        return sources
    if level == "prefix":
        return {*range(max(sources) + 1)}
    if level == "update-atomic":
        keys = {key for f, key, _ in order[read.reader].parts if f != "r"}
        return sources | {place for place in range(read.reader) if any(_written(order[place], key) for key in keys)}
    known = {read.reader}
    for place in range(read.reader, -1, -1) if "causal" in level else ():
        if place in known:
            known |= {other.source for other in reads if other.reader == place}
            known |= {other for other in range(place) if _must_precede(level, order[other], order[place])}
    return known - {read.reader}


def agree(write: str, level: str, tried: Sequence[Tried]) -> str:
    """Compare the checker with the oracle in both directions, and return the verdict."""
    verdict = CHECKERS[write](level).check(history_of(tried))
    right = ["valid" if allows(level, write, tried) else "invalid", *["unknown"] * (level in DEFINED)]
    assert verdict.status in right, f"{level}: {tried}\n{verdict}"
    return verdict.status
