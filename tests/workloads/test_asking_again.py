"""A client asks about a key again after a change with an unknown outcome."""

from random import Random

import pytest

from kingslayer.generator import Context, calls
from kingslayer.history.op import Call
from kingslayer.workloads.asking_again import TRIES, AskingAgain


def sent(outcomes):
    """Return the calls of a client whose calls end in these ways. "fail" is no answer, such as that of a standby."""
    generator = AskingAgain(calls(lambda _: Call("write", "k")), lambda call: Call("read", call.key))
    source = generator.start(Random(1))
    context = Context(worker=0, process=0, workers=1, clients=1)
    names = []
    for outcome in outcomes:
        names.append(source.next(context).f)
        context.was_answered = outcome == "ok"
        while context.on_end:
            context.on_end.pop()(outcome)
    return names


@pytest.mark.parametrize("outcome", ["ok", "fail"])
def test_a_known_outcome_needs_no_question(outcome):
    assert sent([outcome, "ok"]) == ["write", "write"]


def test_a_question_is_repeated_until_it_is_answered():
    assert sent(["info", "fail", "info", "ok", "ok"]) == ["write", "read", "read", "read", "write"]


def test_an_outage_does_not_hold_the_client():
    assert sent(["info", *["fail"] * (TRIES + 1)]) == ["write", *["read"] * TRIES, "write"]
