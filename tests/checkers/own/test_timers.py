"""Limits and times in a step function."""

import pytest

from kingslayer import Operation, Primitive, Role
from kingslayer.checkers.own.checker import OwnPromise
from kingslayer.primitives.loading import primitives_in
from kingslayer.primitives.signatures import NUMBER
from tests.checkers.own.sent import Sent, history_of, status_of
from tests.source import ROOT
from tests.wording import gives


def hit(at_s, outcome="ok", **arguments):
    return Sent("hit", at_s, outcome, {"ttl_s": 10, **arguments}, lasts_s=0.001)


@pytest.mark.parametrize("limit", [20, 100, 1000])
def test_a_full_window_is_judged_while_its_hits_expire(limit):
    limiter = Primitive("limiter", {"hit": Operation("key", choices={"ttl_s": [10]})})

    @limiter.step("A key gets exactly its limit", initial=0, expires_within_s=1)
    def window(used, request):
        if request.f == "expire":
            return used - 1
        return used + request.ok if request.ok == (used < limit) else None

    full = [hit(2 * number / limit) for number in range(limit)]
    assert status_of(limiter, *full, hit(3, "fail"), hit(12, "fail"), hit(12.1), hit(12.2)) == "valid"
    assert status_of(limiter, *full, hit(3)) == "invalid"
    assert status_of(limiter, *full, hit(14, "fail")) == "invalid"


@pytest.mark.parametrize(("size", "gone", "status"), [(100, 0, "valid"), (9, 8, "valid"), (9, 99, "invalid")])
def test_many_grants_may_expire_in_any_order(size, gone, status):
    pool = Primitive(
        "pool", {"hit": Operation("key", "ttl_s", role=Role.TAKE), "gone": Operation("key", role=Role.READ)}
    )

    @pool.step("It names its only expired grant", initial=frozenset())
    def seats(expired, request):
        if request.f == "gone":
            return expired if {request.result} == expired else None
        if request.f == "expire":
            return expired | {request.grant}
        return expired if request.ok else None

    full = [hit(number / 100, **{NUMBER: number}) for number in range(size)]
    assert status_of(pool, *full, Sent("gone", 20, result=gone)) == status


@pytest.mark.parametrize(
    ("last", "status"),
    [
        (Sent("hit", 0.1, lasts_s=0.01), "invalid"),
        (Sent("hit", 0.1, lasts_s=0.2), "valid"),
        (Sent("hit", 0.1, "fail", lasts_s=0.2), "valid"),
        (Sent("hit", 0.3, "fail", lasts_s=0.01), "invalid"),
    ],
)
def test_a_token_bucket_is_judged_by_the_bounds_on_its_times(last, status):
    (limiter,) = primitives_in(ROOT / "examples/own/bucket.py", "")
    burst = [Sent("hit", number / 100, lasts_s=0.005) for number in range(3)]
    assert status_of(limiter, *burst, last) == status


def test_a_function_that_rejects_by_one_end_of_a_request_is_told_what_to_use():
    limiter = Primitive("limiter", {"hit": Operation("key")})
    limiter.step("One hit a second", initial=-9)(lambda last_s, hit: hit.begin_s if hit.begin_s > last_s + 1 else None)
    verdict = OwnPromise(limiter, limiter.promises[0]).check(history_of([Sent("hit", 0), Sent("hit", 0.95)]))
    assert verdict.status == "unknown"
    assert gives(verdict.checks[0].why, "begin_s", "request.since")


@pytest.mark.parametrize(("listed", "status"), [([1], "valid"), ([2], "valid"), ([3], "invalid")])
def test_equal_requests_expire_in_any_order_if_the_function_tells_them_apart(listed, status):
    entries = Primitive("entries", {"hit": Operation("key", "ttl_s"), "list": Operation("key", role=Role.READ)})

    @entries.step("It lists its entries", initial=frozenset())
    def lists(held, request):
        if request.f == "list":
            return held if {*request.result} == held else None
        return held ^ {request.result} if request.ok else None

    added = [hit(number / 10)._replace(result=number) for number in (1, 2)]
    assert status_of(entries, *added, Sent("list", 11, result=listed)) == status
