"""Which faults can explain an answer on a key, and how the key is judged after an allowed anomaly."""

import pytest

from kingslayer.checkers.key_judge import state_made_ns
from kingslayer.checkers.specifications import NO, NOBODY, YES, AnsweredRequest
from kingslayer.units import SECOND_NS
from tests.unit.checkers.histories import Did, history
from tests.unit.contract.behaviours import KEY, broken, early_ends, end, judged, struck, submit, take
from tests.unit.contract.test_freedoms import refusals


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


@pytest.mark.parametrize(("until_s", "promises"), [(40, {"tasks.retry"}), (24, set())])
def test_an_allowed_answer_before_the_first_grant_hides_nothing_after_it(until_s, promises):
    """The slow claim is the first step of the task."""
    slow_claim = take("tasks", 1, 1)._replace(end=6)
    not_found = Did("status", KEY, None, "ok", None, 5, 5.01)
    done = [submit(0), slow_claim, not_found, end("tasks", 1, 22), *refusals("tasks", 23, until_s)]
    done.append(take("tasks", 2, 41))
    assert broken("tasks", done, ["tasks.status"]) == promises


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
