"""The kernels of the checkers of transactions, compiled and plain."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest

from tests import kernel_forms

KINDS = {"r": 1, "append": 0}


@pytest.fixture(params=kernel_forms.FORMS)
def kernel(request: pytest.FixtureRequest) -> Any:
    """The module in each form."""
    return kernel_forms.load("transactions", request.param)


def flat(kernel: Any, transactions: list[Any], *, of_lists: bool = True) -> tuple[list[Any], ...]:
    """Return the kinds, the keys and the values."""
    kind, keys, values = np.zeros(9, np.int64), list[Any](), list[Any]()
    kernel.flatten(transactions, KINDS, of_lists, kind, keys, values)
    return kind[: len(keys)].tolist(), keys, values


def test_transactions_become_columns(kernel: Any) -> None:
    """Null, or no value, is an empty list if reads are of lists. A tuple is as good as a list."""
    transactions = [[["append", "x", 1], ("r", "y")], [], (["r", "x", [1]],)]
    assert flat(kernel, transactions) == ([0, 1, 1], ["x", "y", "x"], [1, [], [1]])
    assert flat(kernel, transactions, of_lists=False) == ([0, 1, 1], ["x", "y", "x"], [1, None, [1]])


@pytest.mark.parametrize(
    ("part", "error"),
    [(["r", "x", 0], TypeError), (["r", "x", ""], TypeError), ("r12", TypeError), (["append", "x"], ValueError),
     (["r", "x", [], 1], ValueError), (["w", "x", 1], KeyError), ([["r"], "x", []], TypeError)],
)  # fmt: skip
def test_malformed_parts_are_refused(kernel: Any, part: Any, error: type[Exception]) -> None:
    """What is no part raises an error, whatever its type is."""
    with pytest.raises(error):
        flat(kernel, [[["append", "x", 1], part]])


def test_equal_names_get_one_number(kernel: Any) -> None:
    """Numbers go on from those that are known."""
    numbers, known = np.zeros(4, np.int64), {"b": 0}
    kernel.number_all(["a", "b", "a", 5], known, numbers)
    assert (numbers.tolist(), known) == ([1, 0, 1, 2], {"b": 0, "a": 1, 5: 2})


def test_the_longest_lists_are_compared_with_the_others(kernel: Any) -> None:
    """Of equally long lists, the first one counts. Equal elements need not be the same object."""
    lists = [[1], [10**9, 2], [10**9, 3], [], [1, 2, 3], [2], [int("1" + "0" * 9)]]
    keys = np.array([0, 2, 2, 0, 0, 0, 2])
    longest = np.full(3, -1)
    kernel.find_longest(keys, lists, longest)
    assert longest.tolist() == [4, -1, 1]
    differs = np.zeros(len(lists), np.int64)
    kernel.compare([lists[4], [], lists[1]], keys, lists, differs)
    assert differs.tolist() == [0, 0, 1, 0, 0, 1, 0]


def test_answers_of_a_key_space_become_lists(kernel: Any) -> None:
    """Parts that saw keys have entries. All else that is not as expected is refused."""
    kinds = {"put": 0, "range": 1}
    answers = [{"revision": 7, "parts": [["put", "a", 1], ["range", "a", "c", [["a", 1, 7], ["b", None, 3]]]]}]
    found = kernel.tell([*answers, {"revision": 8, "parts": []}], kinds, 1)
    assert found == ([7, 8], [0, 0], [0, 1], ["a", "a"], [1, "c"], [1, 1], ["a", "b"], [1, None], [7, 3])
    for part in (
        ["put", "a"], ["put", 1, 1], ["get", "a", 1], ["range", "a", "b"], ["range", "a", "b", None], 5,
        ["range", "a", "b", [["a", 1]]], ["range", "a", "b", [["a", 1, "7"]]], ["range", "a", "b", [[1, 1, 7]]],
    ):  # fmt: skip
        with pytest.raises((KeyError, TypeError, ValueError)):
            kernel.tell([{"revision": 1, "parts": [part]}], kinds, 1)


def test_keys_in_ranges_are_counted_at_any_moment(kernel: Any) -> None:
    """Only what came before a question counts."""
    when, key, change = np.array([1, 3, 5, 7]), np.array([0, 2, 0, 1]), np.array([1, 1, -1, 1])
    asked, first, end = np.array([1, 2, 4, 6, 9]), np.array([0, 0, 0, 0, 1]), np.array([3, 1, 3, 3, 2])
    count = np.zeros(5, np.int64)
    kernel.count_keys(when, key, change, asked, first, end, np.zeros(4, np.int64), count)
    assert count.tolist() == [0, 1, 2, 1, 1]
