"""The checkers of the models lock, election and task-claim, against a search over all moments of effect."""

from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.checkers import checker_for
from kingslayer.history.history import History
from kingslayer.history.op import Op

TTL = 6
FS = {"lock": ("acquire", "release"), "election": ("campaign", "resign"), "task-claim": ("claim", "fail")}
STEP = st.tuples(st.integers(1, 5), st.integers(0, 2), st.sampled_from(["ok", "ok", "ok", "info", "fail"]))
CLIENTS = st.lists(st.tuples(STEP, st.none() | STEP, st.none() | STEP), min_size=2, max_size=2)


def history_of(calls, answer=lambda _: None):
    events = [(begin, 0, who, "invoke", f, None) for who, f, begin, _, _ in calls]
    events += [(end, 1, who, outcome, f, answer(who)) for who, f, _, end, outcome in calls]
    events.sort(key=lambda event: event[:2])
    return History(
        [Op(at, time * 10**9, *rest, key="k", value=value) for at, (time, _, *rest, value) in enumerate(events)]
    )


def is_possible(calls, grant):
    """Whether a correct service can give these answers. A lease counts from its request, and any release may work."""

    def fits(order):
        now, holder, expiry = 0, None, 0
        for who, f, begin, end, outcome in order:
            now = max(now, begin, expiry if f == grant and holder is not None else 0)
            if outcome == "ok" and (now > end or (f == "renew" and holder != who)):
                return False
            if f in (grant, "renew"):
                holder, expiry = who, begin + TTL
            elif holder == who:
                holder = None
        return True

    return any(map(fits, permutations(each for each in calls if each[4] == "ok" or each[1] not in (grant, "renew"))))


@given(st.sampled_from([*FS]), CLIENTS)
def test_holds_agree_with_the_search(model, clients):
    """No possible history is invalid. Without renewals, every impossible one is."""
    (grant, release), calls = FS[model], []
    for who, steps in enumerate(clients):
        now = 0
        for f, step in zip((grant, "renew", release), steps, strict=True):
            if step and (f == grant or steps[0][2] == "ok"):
                calls.append((who, f, now + step[0], now := now + step[0] + step[1], step[2]))
    is_invalid = checker_for(model, ttl_s=TTL).check(history_of(calls)).status == "invalid"
    if is_invalid or not any((f, outcome) == ("renew", "ok") for _, f, _, _, outcome in calls):
        assert is_invalid != is_possible(calls, grant)


@given(st.lists(st.tuples(STEP, st.integers(1, 4)), min_size=1, max_size=4))
def test_terms_agree_with_the_search(campaigns):
    """Campaigns are valid if some order that respects their times has growing terms. One client proves nothing."""
    calls = [(who, "campaign", at, at + length, outcome) for who, ((at, length, outcome), _) in enumerate(campaigns)]
    won = [(begin, end, campaigns[who][1]) for who, _, begin, end, outcome in calls if outcome == "ok"]
    is_right = any(
        all(one[0] <= other[1] and one[2] < other[2] for at, one in enumerate(order) for other in order[at + 1 :])
        for order in permutations(won)
    )
    verdict = checker_for("election").check(history_of(calls, lambda who: {"id": str(who), "term": campaigns[who][1]}))
    assert verdict.status == ("unknown" if not won or len(calls) < 2 else "valid" if is_right else "invalid")


@pytest.mark.parametrize(
    ("model", "stray", "status"),
    [("election", 1, "invalid"), ("election", 2, "unknown"), ("lock", 1, "unknown"), ("lock", 2, "valid")],
)
def test_a_stray_end_does_not_hide_a_second_holder(model, stray, status):
    """Client 1 is a rival, and client 2 never asks for anything, as an operator who breaks a lock."""
    grant, release = FS[model]
    calls = [(0, grant, 0, 1, "ok"), (stray, release, 2, 3, "ok"), (1, grant, 50, 51, "ok")]
    assert checker_for(model, ttl_s=100).check(history_of(calls)).status == status


@pytest.mark.parametrize(("outcome", "status"), [("ok", "unknown"), ("info", "unknown"), ("fail", "valid")])
def test_an_outsiders_release_is_doubtful_if_the_holder_releases_too(outcome, status):
    """A refusal confirms that the outsider has broken the lock."""
    calls = [(0, "acquire", 0, 1, "ok"), (2, "release", 2, 3, "ok"), (1, "acquire", 50, 51, "ok")]
    calls.append((0, "release", 90, 91, outcome))
    assert checker_for("lock", ttl_s=100).check(history_of(calls)).status == status
