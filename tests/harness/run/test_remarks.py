"""A run without a verdict says that its nodes kept electing."""

import pytest

from kingslayer.harness.run.judge import judge
from tests.checkers.histories import Did, fault, history, status
from tests.wording import gives

REFUSED = Did("write", "k", 1, "fail", None, 0, 0.1)


def reasons(*done):
    summary = judge(history([REFUSED, *done]), [], of_run=True)
    assert summary.verdict == "error"
    return [reason for reason in summary.reasons if "elections" in reason]


@pytest.mark.parametrize(("role", "has_terms"), [("leader", True), ("candidate", True), ("leader", False)])
def test_a_cluster_that_keeps_electing_and_never_serves_is_told_so(role, has_terms):
    statuses = [status(f"n{at % 3}", at, at, role, at if has_terms else None) for at in range(1, 87)]
    if not has_terms:
        statuses += [status(f"n{at % 3}", at + 0.5, at + 0.5, "follower", None) for at in range(1, 87)]
    (reason,) = reasons(*statuses)
    assert gives(reason, 85)


def test_elections_during_a_fault_and_a_few_after_it_are_normal():
    statuses = [status(f"n{at % 3}", at, at, "leader", at) for at in range(1, 20)]
    assert not reasons(*statuses, fault("partition", 1, 16.5))
    assert reasons(*statuses, fault("partition", 1, 10.5))
