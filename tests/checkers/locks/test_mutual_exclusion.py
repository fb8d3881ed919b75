"""The checker of locks: each anomaly beside the most similar valid history, and double grants against brute force."""

from __future__ import annotations

from itertools import combinations
from random import Random
from typing import Any

import pytest

from kingslayer.api.errors import HistoryError
from kingslayer.checkers.leases.holds import LOCKS, holds
from kingslayer.checkers.locks.checker import MutualExclusion
from kingslayer.history.verdict import Verdict
from tests.checkers.growth import assert_linear
from tests.checkers.lock_histories import Locks
from tests.wording import gives


def check(locks: Locks) -> Verdict:
    return MutualExclusion().check(locks.history())


def kinds(locks: Locks) -> list[str]:
    return [anomaly.kind for anomaly in check(locks).anomalies]


def first_and_second(returned: float, ttl: float = 2.0) -> Locks:
    """Process 1 gets the lock from 1 to 1.1 s for `ttl`; process 2 is granted it at `returned`."""
    return Locks().grant(1, 1.0, 1.1, ttl=ttl).grant(2, returned - 0.2, returned, 2)


def test_a_grant_within_the_ttl_of_another_is_a_double_grant(wording) -> None:
    """The TTL counts from the call of acquire. Another grant that returns before it is over is a double grant."""
    verdict = check(first_and_second(2.9))
    (anomaly,) = verdict.anomalies
    assert (verdict.status, anomaly.kind, anomaly.key, anomaly.witness) == (
        "invalid",
        "double grant",
        "l",
        (0, 1, 2, 3),
    )
    wording(anomaly.summary, "process 2", "token 2", "l", "2.90", "process 1", "token 1", "1.10", 2, "2.98")


def test_a_grant_after_the_ttl_is_none() -> None:
    """A grant is valid once the TTL is over by the holder's clock, or by one that runs 1 % faster."""
    assert kinds(first_and_second(3.0)) == []
    assert kinds(first_and_second(2.985)) == []


@pytest.mark.parametrize("f", ["release", "extend", "is_held"])
def test_a_hold_ends_with_a_release_or_a_reported_loss(f: str) -> None:
    """A hold ends when its client asks for a release, whatever comes of it, or when it is told of the loss."""
    told: dict[str, Any] = {"held": f == "release"}
    assert kinds(first_and_second(2.5).op(1, f, 2.4, 2.5, **told)) == []
    assert kinds(first_and_second(2.5).op(1, f, 2.4, 2.6, **told)) == ([] if f == "release" else ["double grant"])
    assert kinds(first_and_second(2.5).op(1, f, 2.6, 2.7, **told)) == ["double grant"]
    if f == "release":
        for outcome in ("fail", "info"):
            assert kinds(first_and_second(2.5).op(1, f, 2.4, 2.6, outcome)) == []
        assert kinds(first_and_second(2.5).op(1, f, 2.4)) == []


def test_an_acknowledged_extend_prolongs_a_hold_and_another_one_does_not() -> None:
    """Only an acknowledged extend prolongs a hold, and it counts from its call."""
    assert kinds(first_and_second(4.2).ask(1, "extend", 2.5, 2.6)) == ["double grant"]
    assert kinds(first_and_second(4.49).ask(1, "extend", 2.5, 2.6)) == []
    assert kinds(first_and_second(4.2).op(1, "extend", 2.5, 2.6, "info")) == []
    assert kinds(first_and_second(4.2).op(1, "extend", 2.5, 2.6, "fail")) == []


def test_an_answer_that_shows_the_hold_prolongs_it() -> None:
    """An answer that shows the hold proves that it lasted until that question was asked."""
    for locks in (first_and_second(3.5).ask(1, "is_held", 3.6, 3.7), first_and_second(3.5).refused(3, 3.6, 3.7, 1)):
        assert kinds(locks) == ["double grant"]
    for locks in (first_and_second(3.5).ask(1, "is_held", 3.4, 3.7), first_and_second(3.5).refused(3, 3.4, 3.7, 1)):
        assert kinds(locks) == []


def test_grants_that_prove_no_hold() -> None:
    """An acquire proves no hold if it was not acknowledged, or if its TTL was over when it returned."""
    for outcome in ("info", "fail"):
        locks = Locks().grant(1, 1.0, 1.1).op(2, "acquire", 1.2, 1.3, outcome)
        assert kinds(locks) == []
    assert kinds(Locks().grant(1, 1.0, 1.1).op(2, "acquire", 1.2)) == []
    assert kinds(Locks().grant(1, 1.0, 1.1).grant(2, 0.1, 2.5, 2)) == []


def test_locks_of_other_names_are_other_locks() -> None:
    """Different keys are different locks. So are 1 and true, which are equal in Python but not in JSON."""
    locks = Locks().grant(1, 1.0, 1.1)
    locks.op(2, "acquire", 1.2, 1.3, key="m", token=1, ttl_s=2)
    locks.op(3, "acquire", 1.2, 1.3, key=1, token=1, ttl_s=2).op(4, "acquire", 1.2, 1.3, key=True, token=1, ttl_s=2)
    assert kinds(locks) == []


def test_one_token_twice_is_broken_fencing(wording) -> None:
    """Two grants with the same token are an anomaly, however much time lies between them."""
    verdict = check(Locks().grant(1, 1, 1.1, 7).grant(2, 9, 9.1, 7))
    assert [anomaly.kind for anomaly in verdict.anomalies] == ["broken fencing"]
    wording(verdict.anomalies[0].summary, "token 7")
    assert kinds(Locks().grant(1, 1, 1.1, 7).grant(2, 9, 9.1, 8)) == []


def test_tokens_must_grow_in_real_time(wording) -> None:
    """A grant must not get a smaller token than one that had returned before it was asked for."""
    verdict = check(Locks().grant(1, 1, 1.1, 7).grant(2, 9, 9.1, 6))
    assert [anomaly.kind for anomaly in verdict.anomalies] == ["broken fencing"]
    wording(verdict.anomalies[0].summary, "process 2", "l", "9.00", "token 6", "process 1", "token 7", "1.10")


def test_a_waiter_must_not_get_a_smaller_token_than_the_holder_before_it(wording) -> None:
    """Its request overlaps the other one. Only an answer that arrives too late to be valid leaves the order open."""
    first = Locks().grant(1, 1, 1.1, 7).ask(1, "release", 1.2, 1.3)
    verdict = check(first.grant(2, 0.9, 1.4, 6))
    assert [anomaly.kind for anomaly in verdict.anomalies] == ["broken fencing"]
    wording(verdict.anomalies[0].summary, "process 2", "token 6", "process 1", "token 7")
    assert kinds(Locks().grant(1, 5, 5.1, 7).grant(2, 1, 9.1, 6)) == []


def stale_write(fenced: bool | None, token: int | None = 1) -> Locks:
    """Process 1 wakes up after its TTL and writes after process 2, which holds the lock now."""
    newer = None if token is None else token + 1
    locks = Locks().grant(1, 1.0, 1.1, token).op(1, "freeze", 1.2, 1.3).grant(2, 4.0, 4.1, newer)
    return locks.write(2, 4.2, 1, None if token is None else True).write(1, 4.3, 2, fenced)


def test_a_stale_write_that_the_fence_refused_is_unsafe_but_fenced(wording) -> None:
    """The verdict is valid, because no lock can prevent such a write, and a reason describes it."""
    verdict = check(stale_write(False))
    assert verdict.status == "valid"
    (reason,) = verdict.reasons
    wording(reason, "unsafe but fenced", "4.30", "process 1", "token 1", "l", "process 2", "token 2", "4.20")


def test_without_tokens_it_is_unsafe(wording) -> None:
    """Without tokens the times of the grants tell which one is newer, and no resource can refuse the write."""
    verdict = check(stale_write(None, token=None).write(1, 4.4, 3, None))
    assert (verdict.status, verdict.reasons[0].partition(":")[0]) == ("valid", "unsafe")
    wording(verdict.reasons[0], 2)


def test_a_token_of_one_holder_alone_tells_nothing() -> None:
    """If only one holder has a token, the times of the grants decide."""
    locks = Locks().grant(1, 1.0, 1.1, 1).grant(2, 4.0, 4.1, None).write(2, 4.2, 1, None).write(1, 4.3, 2, False)
    assert [reason.partition(":")[0] for reason in check(locks).reasons] == ["unsafe but fenced"]


def test_an_unsafe_write_of_a_client_that_did_not_freeze(wording) -> None:
    """The reason names the first write of the newer holder, and says what must have happened to the older one."""
    locks = Locks().grant(1, 1.0, 1.1).grant(2, 4.0, 4.1, 2).write(2, 4.2, 1).write(2, 4.3, 2)
    (reason,) = check(locks.write(1, 4.4, 3, fenced=False)).reasons
    wording(reason, "4.20")


def test_tokens_tell_which_holder_is_newer() -> None:
    """This also holds where the times of the grants do not, because both were asked for at the same time."""

    def both(first: int, second: int) -> Verdict:
        locks = Locks().grant(1, 1.0, 1.5, 1, ttl=0.1).grant(2, 1.1, 1.6, 2, ttl=0.1)
        return check(locks.write(first, 1.7, 1).write(second, 1.8, 2, fenced=False))

    assert [reason.partition(":")[0] for reason in both(2, 1).reasons] == ["unsafe but fenced"]
    assert both(1, 2).reasons == ()


def test_a_stale_token_that_the_fenced_resource_took_is_broken_fencing() -> None:
    """The fenced resource must not accept a token after a greater one."""
    assert kinds(stale_write(True)) == ["broken fencing"]


def test_writes_in_the_order_of_the_grants_are_safe() -> None:
    """Writes in the order of the grants give no reason."""
    assert check(Locks().grant(1, 1.0, 1.1).write(1, 1.2, 1).grant(2, 4.0, 4.1, 2).write(2, 4.2, 2)).reasons == ()


def test_values_that_no_lock_gives_are_an_error(wording) -> None:
    """The error names the file and the event."""
    for locks in (
        Locks().op(1, "acquire", 1, 2, token="x", ttl_s=1),
        Locks().op(1, "acquire", 1, 2, token=1),
        Locks().op(1, "acquire", 1, 2, token=1, ttl_s=-1),
        Locks().grant(1, 0.1, 0.2).op(1, "extend", 1, 2),
        Locks().grant(1, 0.1, 0.2).op(1, "write", 1, 2, fenced=True),
    ):
        with wording.raises(HistoryError, "drawing"):
            check(locks)


def drawn(random: Random) -> Locks:
    """Return random grants, renewals and releases that follow no rule."""
    locks = Locks()
    for process in range(4):
        begin = random.uniform(0, 20)
        locks.grant(process, begin, at := begin + random.uniform(0, 1), process + 1, random.choice((1.0, 2.0)))
        for _ in range(random.randint(0, 3)):
            at += random.uniform(0.01, 1)
            f = random.choice(("extend", "is_held", "release"))
            locks.op(process, f, at, at + 0.1, random.choice(("ok", "ok", "info")), held=random.random() < 0.8)
            at += 0.1
    return locks


def test_every_double_grant_is_found() -> None:
    """The checker finds a double grant exactly if two certain holds overlap, by comparing all pairs."""
    found = 0
    for seed in range(300):
        locks = drawn(Random(seed))
        held = holds(locks.history(), LOCKS)["l"]
        times = [(hold.since_ns, hold.until_ns) for hold in held]
        pairs = combinations([time for time in times if time[0] < time[1]], 2)
        expected = any(max(one[0], other[0]) < min(one[1], other[1]) for one, other in pairs)
        assert ("double grant" in kinds(locks)) == expected
        found += expected
    assert 30 < found < 270


def test_the_work_grows_with_the_history() -> None:
    """The checker's work is linear for many grants of one lock."""

    def history_of(size: int):
        locks = Locks()
        for number in range(size):
            at = float(number)
            locks.grant(number % 20, at, at + 0.1, number + 1).write(number % 20, at + 0.2, number)
            locks.ask(number % 20, "extend", at + 0.3, at + 0.4).ask(number % 20, "release", at + 0.5, at + 0.6)
        return locks.history()

    assert_linear(MutualExclusion(), history_of)


@pytest.mark.parametrize(("wrote_s", "is_blamed"), [(11.5, False), (12.5, True)])
def test_a_freeze_explains_a_stale_write_only_after_the_ttl(wrote_s: float, is_blamed: bool) -> None:
    locks = Locks().grant(1, 10.0, 10.1).op(1, "freeze", 10.2, 10.3).ask(1, "release", 10.4, 10.5)
    locks.grant(2, 11.0, 11.1, 2).write(2, 11.2, 1).write(1, wrote_s, 2, fenced=False)
    (reason,) = check(locks).reasons
    assert gives(reason, "frozen") == is_blamed
