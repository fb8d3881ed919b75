"""Between which times a missing task disappeared, and which freedoms can explain that."""

import pytest

from kingslayer.checkers.tasks.disappearance import Disappearances
from kingslayer.checkers.tasks.operations import TaskHistory
from kingslayer.history.kinds import Freedom
from kingslayer.units import SECOND_NS
from tests.checkers.histories import NEVER, Did, history
from tests.contract.behaviours import KEY, end, struck, submit, take
from tests.contract.test_freedoms import refusals

SUBMIT = submit(0, ttl_s=5)
END_S = 100


def premise(*done, redelivery_s=None):
    events = history([*done, submit(END_S, "other")])
    tasks = TaskHistory(events)
    return Disappearances(events, tasks, redelivery_s).premise(tasks.logs[KEY])


def gone_by_s(*done, redelivery_s=None):
    return premise(*done, redelivery_s=redelivery_s).seen_ns // SECOND_NS


def claim(at_s):
    return take("tasks", 1, at_s, ttl_s=5)


def unknown_claim(at_s):
    return take("tasks", 2, at_s, ttl_s=5)._replace(kind="info")


@pytest.mark.parametrize(("claims", "made_s"), [([], 0), ([claim(1)], 1), ([claim(1), claim(7), claim(13)], 13)])
def test_a_task_still_existed_at_its_last_claim(claims, made_s):
    assert premise(SUBMIT, *claims).made_ns == made_s * SECOND_NS


@pytest.mark.parametrize(("status_s", "gone_s"), [(5, 5), (1, END_S)])
def test_a_task_is_gone_when_a_status_after_its_submit_does_not_find_it(status_s, gone_s):
    not_found = Did("status", KEY, None, "ok", None, status_s, status_s + 0.01)
    assert gone_by_s(submit(2), not_found) == gone_s


@pytest.mark.parametrize(
    ("redelivery_s", "until_s", "gone_s"), [(None, 17, 4), (None, 15, END_S), (20, 27, 4), (20, 25, END_S)]
)
def test_a_task_is_gone_when_workers_have_asked_beyond_its_back_off(redelivery_s, until_s, gone_s):
    assert gone_by_s(SUBMIT, *refusals("tasks", 4, until_s), redelivery_s=redelivery_s) == gone_s


@pytest.mark.parametrize(("capabilities", "gone_s"), [([], 4), (["gpu"], END_S)])
def test_empty_claims_say_nothing_about_a_task_for_special_workers(capabilities, gone_s):
    special = SUBMIT._replace(value=SUBMIT.value | {"capabilities": capabilities})
    assert gone_by_s(special, *refusals("tasks", 4, 30)) == gone_s


@pytest.mark.parametrize(
    ("done", "gone_s"),
    [
        ([end("tasks", 1, 2)], 4),
        ([end("tasks", 1, 2)._replace(end=NEVER)], END_S),
        ([end("tasks", 1, 2), claim(3)], END_S),
        ([end("tasks", 1, 2), unknown_claim(10)], END_S),
        ([end("tasks", 1, 2), unknown_claim(10)._replace(end=NEVER)], END_S),
        ([end("tasks", 1, 2), unknown_claim(20)], 4),
    ],
)
def test_a_task_is_not_gone_while_a_worker_may_have_it(done, gone_s):
    assert gone_by_s(SUBMIT, claim(1), *done, *refusals("tasks", 4, 18)) == gone_s


@pytest.mark.parametrize(("clock_s", "is_explained"), [(1, False), (12, True), (50, False)])
@pytest.mark.parametrize("has_completion", [True, False])
def test_a_claim_under_a_wrong_clock_takes_only_a_task_that_is_there(clock_s, is_explained, has_completion):
    unknown = unknown_claim(clock_s + 0.5)
    if not has_completion:
        unknown = unknown._replace(end=NEVER)
    found = premise(submit(10, ttl_s=5), struck("clock", clock_s), unknown, *refusals("tasks", 15, 40))
    assert (Freedom.MOVES_DEADLINES in found.freedoms) == is_explained
