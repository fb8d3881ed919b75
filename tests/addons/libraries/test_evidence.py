"""Renewals, releases that are tried again, and claims that explain no loss: each anomaly beside its valid twin."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.addons.libraries.checkers.delivery import Delivery, NextHolder
from kingslayer.addons.libraries.checkers.holders import OneHolder
from kingslayer.addons.libraries.checkers.outcomes import Outcomes
from kingslayer.addons.libraries.checkers.reach import Reach
from kingslayer.addons.libraries.checkers.renewals import Renewal
from kingslayer.addons.libraries.checkers.workers import AGAIN
from tests.addons.libraries.test_function_checkers import REFUSALS, did, gone, kinds
from tests.checkers.histories import Did, fault, history, outage, stall

EMPTY = [Did("claim", None, None, "fail", None, at, at + 0.5, 9) for at in range(30, 42)]


def hold(process, begin, end):
    """Return a grant of the lock and its release."""
    ops = did(process, "acquire", begin, begin + 0.1), did(process, "release", end, end + 0.1)
    return [each._replace(node=f"w{process}") for each in ops]


def lapse(at, after=2):
    """Return a hold of 5 s, during which another worker gets the lock."""
    return hold(0, at, at + 5) + hold(1, at + after, at + after + 0.3)


def renewal(*ops):
    return Renewal(1, checks_owner=True).check(history(ops)).status


def test_a_lease_that_lapses():
    """An accusation takes two lapses without a fault or a stall, and more of them than long holds that were kept."""
    assert renewal(lapse(10), lapse(20)) == "invalid"
    assert renewal(lapse(10), hold(0, 20, 25)) == renewal(hold(0, 10, 12), hold(1, 20, 22)) == "unknown"
    assert renewal(lapse(10), hold(0, 20, 25), hold(1, 30, 35)) == "unknown"
    assert renewal(hold(0, 20, 25)) == "valid"
    for trouble in (fault("silence", 21, 21.5), fault("reset", 18, 19), stall(20.5, 21.5)):
        assert renewal(lapse(10), lapse(20), trouble) == "unknown"
    assert renewal(lapse(10), lapse(20), fault("silence", 23, 24)) == "invalid"


@given(st.lists(st.tuples(st.sampled_from([0, 2, 3]), st.sampled_from([None, -4, -1, 1, 4])), max_size=5))
def test_renewals_agree_with_a_simulated_lease(holds):
    """A lapse counts exactly if a lease that is renewed at each healthy tick would still have been there."""
    ops, lapses = [], 0
    for number, (taken_after, fault_after) in enumerate(holds):
        at, until = 20 * number + 10, 1
        ops += [lapse(at, taken_after) if taken_after else hold(0, at, at + 5)]
        ops += [fault("reset", at + fault_after, at + fault_after + 0.1, number=number)] if fault_after else []
        for tick in range(6):
            if fault_after and fault_after <= tick <= fault_after + 2:  # one renewal that fails may be the last
                break
            until = tick + 1
        lapses += 0 < taken_after < until
    kept = sum(not taken_after for taken_after, _ in holds)
    assert (renewal(*ops) == "invalid") == (lapses >= 2 and lapses > kept)


LOST = did(0, "acquire", 0, 1)._replace(node="w1"), did(0, "release", 2, 3, "info")._replace(node="w1")


def again(kind, error=None):
    return did(5, "release", 4, 5, kind)._replace(node="w1", value=AGAIN, error=error)


def test_a_release_that_was_tried_again_settles_the_doubt():
    """A repeated release counts only if the library has answered, and no fault was in its way."""
    lasting, refused = NextHolder(10, expires=False), again("fail", "refused")
    for retry in ([again("ok")], [refused], [refused, fault("cancel", 2, 6)]):
        assert kinds(lasting, *LOST, *retry, *REFUSALS) == ["stuck"]
    for retry in ([], [again("info")], [again("fail", "not sent")], [refused, fault("reset", 2, 6)]):
        assert lasting.check(history([*LOST, *retry, *REFUSALS])).status == "unknown"


@pytest.mark.parametrize(
    ("checker", "ops"), [(NextHolder(10, False), [*hold(0, 0, 1), *REFUSALS]), (Delivery(10), [did(0, "submit", 0, 1)])]
)
def test_only_refusals_after_the_last_outage_count(checker, ops):
    """A cluster that does not serve makes a correct library refuse, and its new leader may prolong all leases."""
    ops = [*ops, *(each._replace(begin=each.begin - 20, end=each.end - 20, process=8) for each in EMPTY)]
    assert checker.check(history([*ops, outage(3, 9)])).status == "invalid"
    for trouble in (outage(3, 12), outage(15, 15.2), outage(21.8)):
        verdict = checker.check(history([*ops, trouble]))
        assert (verdict.status, "no fault was active" in verdict.reasons[-1]) == ("unknown", True)


@given(
    st.sampled_from(["pause-worker", "kill-worker", "cancel", "reset", "kill-server"]),
    st.sampled_from(["w0", "w2"]),
    st.sampled_from([(0, 0.5), (2, 5), (2, 8), (8, 9)]),
    st.sampled_from([None, 1.2, 3]),
)
def test_refused_releases_agree_with_a_simulated_holder(kind, hit, span, rival_s):
    """The lock is stuck exactly if the holder cannot be renewing a lock whose release did not get through."""
    ops = [did(0, "acquire", 1, 6), did(0, "release", 7, 7.5, "fail")]
    ops = [*(each._replace(node="w0") for each in ops), *(hold(1, rival_s, rival_s + 0.3) if rival_s else ())]
    may_be_cut_off = False
    for now_s in (tick / 10 for tick in range(76)):
        if span[0] <= now_s <= span[1]:
            may_be_cut_off |= kind in ("reset", "kill-server") or (kind == "pause-worker" and now_s >= 1)
    is_replaced = kind == "pause-worker" and hit == "w0" and rival_s and span[0] < rival_s < span[1]
    found = kinds(NextHolder(10, expires=True), *ops, fault(kind, *span, [hit]), *REFUSALS)
    assert found == ([] if may_be_cut_off and not is_replaced else ["stuck"])


def test_a_second_release_may_free_the_next_holder():
    """A release that frees the next holder is an anomaly only if the owner is checked."""
    ops = *LOST, did(1, "acquire", 3.2, 3.5), again("ok"), did(2, "acquire", 6, 7)
    assert (kinds(OneHolder(), *ops), kinds(OneHolder(checks_owner=True), *ops)) == ([], ["double grant"])


def test_a_claim_that_reached_no_server_explains_nothing():
    """Another claim of unknown outcome may have taken the task."""
    ops, end = [did(0, "submit", 0, 1), did(1, "claim", 2, 3, "info")._replace(node="w1"), *EMPTY], gone("w1", 3, 4)
    assert kinds(Delivery(10), *ops, end) == []
    assert kinds(Delivery(10), *ops, end._replace(value=end.value | {"is_unheard": True})) == ["lost task"]


@pytest.mark.parametrize(("deaths", "expected"), [(1, []), (2, ["lost task"])])
def test_a_queue_allows_as_many_deliveries_as_it_was_seen_to(deaths, expected):
    """Two claims in doubt cannot use up three deliveries. The next claim may come while a dead worker is replaced."""
    doubts = [[did(n, "claim", 2, 3, "info")._replace(node=f"w{n}"), gone(f"w{n}", 3, 4)] for n in (1, 2)]
    claims = [Did("claim", None, None, "ok", "p", 10 + 2 * n, 10.5 + 2 * n, 20 + n) for n in range(deaths + 1)]
    dies = [Did("die", "p", None, "ok", None, 11 + 2 * n, 13 + 2 * n, 20 + n) for n in range(deaths)]
    assert kinds(Delivery(10, expires=True), did(0, "submit", 0, 1), *doubts, claims, dies, *EMPTY) == expected


def test_what_was_not_reached(wording):
    """Each remark goes when its situation has come."""
    reach, pause = Reach(expires=True, gives_late=True), fault("pause", 21, 24, ["w0"])
    death = [did(0, "acquire", 0, 1), did(0, "die", 2, 3), *hold(1, 4, 5)]
    (nothing,) = reach.check(history([hold(0, 0, 1), hold(1, 2, 3)])).reasons
    short, early = reach.check(history([death, hold(0, 20, 25), pause])).reasons
    wording(f"{nothing}\n{short}\n{early}", "time_limit", "checks_owner")
    assert reach.check(history([death, lapse(20), pause])).reasons == ()


@pytest.mark.parametrize(("hits", "remarks"), [(0, 1), (2, 0)])
def test_faults_of_connections_must_hit_one(hits, remarks):
    """Their test requests show only that the relay works."""
    inject, heal = fault("cut", 1, 2)
    healed = heal._replace(answer=heal.answer | {"evidence": {"connections": hits}})
    assert len(Outcomes(10).check(history([[inject, healed]])).reasons) == remarks


def dropped(process, f, begin, is_dropped):
    """Return a call of unknown outcome, and the end of its worker."""
    end = gone(f"w{process}", begin + 1, begin + 1)
    end = end._replace(value=end.value | {"undelivered_ns": [int((begin + 0.5) * 1e9)] * is_dropped})
    return [did(process, f, begin, begin + 1, "info")._replace(node=f"w{process}"), end]


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_request_that_the_relay_dropped_excuses_nothing(is_dropped):
    """Any other request of unknown outcome may have taken the task or the lock, or freed another worker's lock."""
    grants = did(1, "acquire", 0, 1)._replace(node="w1"), did(2, "acquire", 6, 6.5), did(3, "acquire", 7, 7.5)
    found = [
        *kinds(Delivery(10), did(0, "submit", 0, 1), *dropped(1, "claim", 2, is_dropped), *EMPTY),
        *kinds(NextHolder(10, expires=False), *hold(0, 0, 1), *dropped(1, "acquire", 2, is_dropped), *REFUSALS),
        *kinds(OneHolder(5), *grants, *dropped(1, "release", 2, is_dropped)),
    ]
    assert found == ["lost task", "stuck", "double grant"] * is_dropped


@pytest.mark.parametrize(("kind", "expected"), [("kill-server", ["lost task"]), ("pause-server", [])])
def test_no_claim_outlives_its_server(kind, expected):
    """Without a restart in between, a delayed claim may take a task that is submitted later."""
    ops = *dropped(1, "claim", 2, False), fault(kind, 2, 5, ["server"]), did(0, "submit", 7, 8)
    assert kinds(Delivery(10), *ops, *EMPTY) == expected


@pytest.mark.parametrize(
    ("kind", "end", "expected"), [("cancel", 20, ["stuck"]), ("cancel", 12, []), ("reset", 20, [])]
)
def test_a_wait_in_vain_counts_as_a_refusal(kind, end, expected):
    """A wait must be long enough, and no broken connection may explain it."""
    wait = did(1, "acquire", 4, end, "info")._replace(node="w1", error="timed out")
    ops = *hold(0, 0, 1), fault(kind, 1, 2), wait, gone("w1", end, end)
    assert kinds(NextHolder(10, expires=False, lasts_for_ever=True), *ops) == expected
