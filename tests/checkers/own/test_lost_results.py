"""A step function that reads the result of a lost answer."""

import itertools

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer import Operation, Primitive
from tests.checkers.own.sent import Sent, status_of


def increases(last, request):
    return request.result if request.ok and request.result > last else None


def counts(last, request):
    return request.result if request.result == last + 1 else None


def repeats(first, request):
    first = first or request.result
    return first if request.result == first else None


def stays_near(last, request):
    return request.result if request.ok and last - 1 <= request.result <= last + 2 else None


def checks_type(last, request):
    return request.result if isinstance(request.result, int) and request.result == last + 1 else None


def looks_up(last, request):
    return request.result if request.result in {last + 1, last + 2} else None


def formats(last, request):
    return request.result if f"{request.result}" == str(last + 1) else None


def asks_for_type(last, request):
    return request.result if type(request.result) is int and request.result == last + 1 else None


def catches_errors(last, request):
    try:
        return request.result if request.result % 100 == last + 1 else None
    except TypeError:
        return None


def verdict(function, *results, returns=int, initial=0):
    """Judge successive requests. None stands for a lost answer."""
    primitive = Primitive("mine", {"next": Operation("key", returns=returns)})
    primitive.step("It is right", initial=initial)(function)
    sent = [
        Sent("next", at_s, "info" if result is None else "ok", result=result) for at_s, result in enumerate(results)
    ]
    return status_of(primitive, *sent)


@pytest.mark.parametrize(
    ("function", "wrong", "right"),
    [
        (increases, (5, None, 1), (5, None, 6)),
        (increases, (5, None, None, 9, 9), (5, None, None, 9, 10)),
        (counts, (1, None, 4), (1, None, 3)),
        (repeats, (None, 3, 4), (None, 3, 3)),
    ],
)
def test_a_key_is_judged_on_after_a_lost_answer(function, wrong, right):
    assert [verdict(function, *results) for results in (wrong, right)] == ["invalid", "valid"]


@pytest.mark.parametrize(("returns", "values"), [(str, "ab"), (float, (1.5, 2.5)), (int | str, (1, 2))])
def test_a_lost_result_has_one_value(returns, values):
    found = [verdict(repeats, None, values[0], last, returns=returns, initial="") for last in values]
    assert found == ["valid", "invalid"]


def test_each_field_of_a_lost_struct_has_one_value():
    def same_id(first, request):
        first = first or (request.result.id,)
        return first if first == (request.result["id"],) and request.result.items == [] else None

    receipt = msgspec.defstruct("Receipt", [("id", int), ("items", list[int])])
    receipts = [{"id": number, "items": []} for number in (1, 2)]
    found = [verdict(same_id, None, receipts[0], last, returns=receipt, initial=()) for last in receipts]
    assert found == ["valid", "invalid"]


def test_a_lost_result_may_be_none_or_a_flag():
    def resets(count, request):
        if not request.ok:
            return None
        return 0 if request.result is None else counts(count, request)

    assert verdict(resets, 1, None, 1, returns=int | None) == "valid"
    assert verdict(resets, 1, None, 1) == "invalid"


@given(
    st.sampled_from(
        [increases, counts, repeats, stays_near, checks_type, looks_up, formats, asks_for_type, catches_errors]
    ),
    st.lists(st.sampled_from([None, 1, 2, 3, 4]), max_size=4).filter(lambda results: results.count(None) in (1, 2)),
)
def test_no_history_is_accused_that_some_results_would_explain(function, results):
    if verdict(function, *results) == "invalid":
        for filled in itertools.product(*(range(-1, 6) if result is None else [result] for result in results)):
            assert verdict(function, *filled) == "invalid"


def test_many_lost_results_leave_the_rest_of_a_key_unjudged_and_the_run_valid():
    assert verdict(increases, 5, *[None] * 8, *range(30, 150, 20)) == "valid"
