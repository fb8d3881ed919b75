"""Which faults can explain an answer on a key, and how the key is judged after an allowed anomaly."""

import pytest

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.key_judge import SpecifiedKey, state_made_ns
from kingslayer.checkers.specifications import NO, NOBODY, UNKNOWN, YES, AnsweredRequest
from kingslayer.contract.freedoms import under_contract
from kingslayer.history.verdict import Premise
from kingslayer.units import SECOND_NS
from tests.checkers.histories import Did, history
from tests.contract.behaviours import KEY, broken, contract_of, early_ends, end, judged, struck, submit, take
from tests.contract.test_freedoms import refusals


@pytest.mark.parametrize(("power_s", "promises"), [(3, {"lock.release"}), (12, set())])
def test_only_a_loss_since_the_last_grant_explains_a_refusal(power_s, promises):
    holds = [take("lock", 1, 1), end("lock", 1, 2), take("lock", 2, 10), end("lock", 2, 11)]
    done = [*holds, struck("power", power_s), *refusals("lock", 20, 24)]
    assert broken("lock", done, ["durability.power"]) == promises


@pytest.mark.parametrize(("holder", "is_wrong"), [(1, False), (2, True)])
def test_after_an_allowed_loss_only_answers_about_newer_grants_are_judged(holder, is_wrong):
    done = [take("lock", 1, 1), struck("kill", 2), take("lock", 2, 10), end("lock", 2, 11)]
    renewal = end("lock", holder, 15)._replace(f="extend")
    assert bool(broken("lock", [*done, renewal], early_ends("lock", "restart"))) == is_wrong


@pytest.mark.parametrize(("until_s", "promises"), [(20, {"tasks.delivery"}), (4, set())])
def test_the_answers_before_the_first_grant_are_judged(until_s, promises):
    assert broken("tasks", [submit(0), *refusals("tasks", 1, until_s), take("tasks", 1, 21)]) == promises


def only_grants(state, step):
    """A specification that accepts no answer but the grant of a free key."""
    is_grant = (state, step.request) == ("free", "take")
    return [state] if is_grant or step.answer == UNKNOWN else []


def named_after_request(_steps, wrong):
    return Finding(wrong.request, "", wrong.operation.events, premise=Premise(0, wrong.end_ns, ()))


@pytest.mark.parametrize(
    ("requests", "kind"),
    [("allowed take wrong", "wrong"), ("allowed take", None), ("allowed take allowed take wrong", "wrong")],
)
def test_the_search_begins_anew_at_the_grant_after_an_allowed_answer(requests, kind):
    done = [Did(request, KEY, begin=at_s, end=at_s + 0.1) for at_s, request in enumerate(requests.split(), 1)]
    events = under_contract(history(done), contract_of("lock", ["other.allowed"]))
    grants = [AnsweredRequest(op, "take", YES, op.row) for op in events.operations(["take"])]
    others = [AnsweredRequest(op, op.invocation.f, NO) for op in events.operations(["allowed", "wrong"])]

    key = SpecifiedKey(only_grants, "new", "free", (), named_after_request)
    finding = key.first_forbidden(events, [*grants, *others], ())
    assert (finding and finding.kind) == kind


def test_an_anomaly_that_a_rule_has_found_is_not_reported_again():
    done = [take("lock", 1, 1), take("lock", 2, 5)]
    assert len(judged("lock", done, ["durability.power"]).anomalies) == 1


@pytest.mark.parametrize(("named_grant", "made_s"), [(NOBODY, 10), (1, 10), (0, 1)])
def test_a_state_dates_from_the_last_grant_unless_the_request_names_an_older_one(named_grant, made_s):
    done = [take("lock", 1, 1), take("lock", 2, 10), take("lock", 3, 15, ok=False), end("lock", 1, 20)]
    *grants, refusal, release = history(done).operations()
    steps = [AnsweredRequest(grant, "take", YES, grant.row) for grant in grants]
    wrong = AnsweredRequest(release, "end", YES, named_grant)
    assert state_made_ns([*steps, AnsweredRequest(refusal, "take", NO), wrong], wrong) == made_s * SECOND_NS


def test_an_allowed_wrong_status_hides_no_later_anomaly_of_its_claim():
    wrong_status = Did("status", KEY, None, "ok", None, 5, 5.01)
    failed = [submit(0), take("tasks", 1, 1), wrong_status, end("tasks", 1, 22)]
    retry = take("tasks", 2, 41)
    assert broken("tasks", [*failed, retry], ["tasks.status"]) == set()
    assert broken("tasks", [*failed, *refusals("tasks", 23, 40), retry], ["tasks.status"]) == {"tasks.retry"}
