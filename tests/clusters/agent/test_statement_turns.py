"""A replica has one failed statement at a time, and each of its statements gets a turn."""

import pytest

from kingslayer.clusters.agent.statement_turns import Turns

JOB = ("list", "copy", "drop")


@pytest.mark.parametrize("period_s", [0.6, 5])
@pytest.mark.parametrize("step_s", [0.001, 0.15])
def test_each_statement_of_a_periodic_job_fails_alone(period_s, step_s):
    turns = Turns()
    rounds = []
    for number in range(6):
        struck = []
        for position, statement in enumerate(JOB):
            now_s = number * period_s + position * step_s
            if turns.visit(statement, now_s):
                turns.begin(statement, now_s)
                struck.append(statement)
        rounds.append(struck)

    assert all([statement] in rounds for statement in JOB)
    assert all(len(struck) <= 1 for struck in rounds)


def test_the_first_retry_of_a_statement_passes():
    turns = Turns()
    assert turns.visit("copy", 0)
    turns.begin("copy", 0)
    assert [turns.visit("copy", 0.3), turns.visit("copy", 0.6)] == [False, True]
