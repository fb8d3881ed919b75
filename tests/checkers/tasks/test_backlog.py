"""A queue may keep a task waiting in line, but one task alone is no line."""

import pytest

from tests.checkers.evidence.test_sentences import SUBMIT, broken, claim, no_task
from tests.support.flips.forms import FORMS


@pytest.mark.parametrize(("has_second_task", "kinds"), [(False, ["task withheld"]), (True, [])])
def test_only_several_waiting_tasks_excuse_empty_claims(has_second_task, kinds):
    done = [SUBMIT, *map(no_task, range(1, 30)), claim("a", 31)]
    if has_second_task:
        done.append(SUBMIT._replace(key="u", value=SUBMIT.value | {"id": "u"}))
        done.append(claim("b", 31.5)._replace(answer={"task": "u", "worker": "b"}))
    assert broken(FORMS["queue with receipts"], *done)[0] == kinds
