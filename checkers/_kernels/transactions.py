"""Transactions, taken apart. Each is a list of its parts."""

from __future__ import annotations

from typing import Any

import cython


def flatten(
    transactions: list[Any],
    kinds: dict[Any, int],
    of_lists: cython.bint,
    kind: cython.longlong[::1],
    keys: list[Any],
    values: list[Any],
) -> None:
    """Take transactions apart. A part is [kind, key, value]. As in Elle, a read of null may lack its value.

    Args:
        transactions: each a list of parts.
        kinds: the numbers of the kinds: 1 for reads.
        of_lists: the value of a read is a list; null is an empty one.
        kind: room for the kind of each part.
        keys, values: receive those of each part.

    Raises:
        KeyError: a part has an unknown kind.
        TypeError: a transaction, a part or the value of such a read is no list.
        ValueError: a part has another length.
    """
    at: cython.Py_ssize_t = 0
    parts: list
    part: list
    for transaction in transactions:
        parts = _listed(transaction)
        for raw_part in parts:
            part = _listed(raw_part)
            if len(part) != 3 and (len(part) != 2 or kinds[part[0]] != 1):
                raise ValueError(part)
            kind[at] = kinds[part[0]]
            keys.append(part[1])
            value = part[2] if len(part) == 3 else None
            if of_lists and kind[at] == 1:
                value = [] if value is None else _listed(value)
            values.append(value)
            at += 1


def _listed(value: Any) -> list[Any]:
    if type(value) is tuple:
        return list(value)
    if type(value) is not list:
        raise TypeError(value)
    return value


def number_all(names: list[Any], known: dict[Any, int], numbers: cython.longlong[::1]) -> None:
    """Number hashable objects: equal ones get the same number.

    Args:
        names: the objects.
        known: the numbers of some objects. New ones are added.
        numbers: room for the numbers.
    """
    at: cython.Py_ssize_t
    for at in range(len(names)):
        number = known.get(names[at])
        if number is None:
            number = len(known)
            known[names[at]] = number
        numbers[at] = number


def tell(answers: list[Any], kinds: dict[str, int], first_reader: int) -> tuple[list[Any], ...]:
    """Split a key space's answers to transactions into columns; see facet_values.Committed.

    Args:
        answers: each {"revision": revision, "parts": [part, …]}. A part is [kind, key, other, …], or if it saw keys,
            [kind, first, end, [[key, value, revision], …]].
        kinds: the numbers of the kinds: 0 for the one that compares a revision.
        first_reader: parts of this kind, and of those with a greater number, saw keys.

    Returns:
        A list with the revision of each transaction; four lists with the transaction, the kind, the key and the other
        value of each part; and four with the part, the key, the value and the revision of each key that was seen.

    Raises:
        KeyError: a part has an unknown kind, or an answer lacks something.
        TypeError: something has another type.
        ValueError: something has another length.
    """
    transaction_revisions: list = []
    transaction_of_part: list = []
    kind: list = []
    keys: list = []
    others: list = []
    seen_by: list = []
    seen_keys: list = []
    values: list = []
    revisions: list = []
    parts: list
    part: list
    seen: list
    entry: list
    for answer in answers:
        if type(answer["revision"]) is not int:
            raise TypeError(answer)
        transaction_revisions.append(answer["revision"])
        parts = _listed(answer["parts"])
        for raw_part in parts:
            part = _listed(raw_part)
            if len(part) < 3:
                raise ValueError(part)
            if type(part[1]) is not str:
                raise TypeError(part)
            kind_number = kinds[part[0]]
            if kind_number == 0 and type(part[2]) is not int:
                raise TypeError(part)
            if kind_number >= first_reader:
                if len(part) != 4 or type(part[2]) is not str:
                    raise ValueError(part)
                seen = _listed(part[3])
                for raw_entry in seen:
                    entry = _listed(raw_entry)
                    if len(entry) != 3:
                        raise ValueError(entry)
                    if type(entry[0]) is not str or type(entry[2]) is not int:
                        raise TypeError(entry)
                    seen_by.append(len(kind))
                    seen_keys.append(entry[0])
                    values.append(entry[1])
                    revisions.append(entry[2])
            transaction_of_part.append(len(transaction_revisions) - 1)
            kind.append(kind_number)
            keys.append(part[1])
            others.append(part[2])
    return transaction_revisions, transaction_of_part, kind, keys, others, seen_by, seen_keys, values, revisions


def find_longest(keys: cython.longlong[::1], lists: list[Any], longest: cython.longlong[::1]) -> None:
    """Find the longest list of each key; of several, the first one.

    Args:
        keys: of the lists.
        lists: the lists.
        longest: receives the place of a list for each key. All -1 at first.
    """
    at: cython.Py_ssize_t
    elements: list
    other: list
    for at in range(len(lists)):
        if longest[keys[at]] >= 0:
            elements = lists[at]
            other = lists[longest[keys[at]]]
            if len(elements) <= len(other):
                continue
        longest[keys[at]] = at


def compare(longest: list[Any], which: cython.longlong[::1], lists: list[Any], differs: cython.longlong[::1]) -> None:
    """Find the lists that are not the beginning of a longer one.

    Args:
        longest: the longer lists.
        which: for each list, the place of the one to compare it with.
        lists: the lists.
        differs: receives 1 for each list that differs. All 0 at first.
    """
    at: cython.Py_ssize_t
    place: cython.Py_ssize_t
    elements: list
    other: list
    for at in range(len(lists)):
        elements = lists[at]
        other = longest[which[at]]
        for place in range(len(elements)):
            if elements[place] is other[place]:
                continue
            if elements[place] != other[place] or (type(elements[place]) is bool) != (type(other[place]) is bool):
                differs[at] = 1  # for Python, true equals 1
                break


def count_keys(
    when: cython.longlong[::1],
    key: cython.longlong[::1],
    change: cython.longlong[::1],
    asked: cython.longlong[::1],
    first: cython.longlong[::1],
    end: cython.longlong[::1],
    tree: cython.longlong[::1],
    count: cython.longlong[::1],
) -> None:
    """Count the keys that existed in some ranges at some moments, with a binary indexed tree (Fenwick, 1994).

    Args:
        when: the moments at which keys came or went, sorted.
        key: their numbers.
        change: 1: the key came; -1: it went.
        asked: the moment before which each range is counted, sorted.
        first, end: the ranges.
        tree: a zero for each key, and one more.
        count: receives the numbers of keys.
    """
    at: cython.Py_ssize_t = 0
    question: cython.Py_ssize_t
    place: cython.longlong
    total: cython.longlong
    for question in range(len(asked)):
        while at < len(when) and when[at] < asked[question]:
            place = key[at] + 1
            while place < len(tree):
                tree[place] += change[at]
                place += place & -place
            at += 1
        total = 0
        place = end[question]
        while place > 0:
            total += tree[place]
            place -= place & -place
        place = first[question]
        while place > 0:
            total -= tree[place]
            place -= place & -place
        count[question] = total
