"""A confirmed removal of a member stays."""

import pytest

from kingslayer.checkers.every_run.removals import Removals
from kingslayer.history.op import NEMESIS
from tests.checkers.histories import Did, history


def checked(healed):
    value = {"kind": "membership", "nodes": ["n3"]}
    heal = {"kind": "membership", "evidence": healed}
    done = [Did("inject", 0, value, "ok", value, 1, 2, NEMESIS), Did("heal", 0, heal, "ok", heal, 8, 9, NEMESIS)]
    return Removals().check(history(done))


def test_a_member_that_comes_back_by_itself_is_an_anomaly():
    assert [anomaly.kind for anomaly in checked({"came_back": ["n3"]}).anomalies] == ["removal undone"]


@pytest.mark.parametrize(("healed", "result"), [({"came_back": []}, "passed"), ({}, "not applicable")])
def test_only_a_removal_that_was_watched_is_evidence(healed, result):
    verdict = checked(healed)
    assert (verdict.status, verdict.checks[0].result) == ("valid", result)
