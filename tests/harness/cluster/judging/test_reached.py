"""The check that a scenario has reached its situation."""

import pytest

from kingslayer.checkers.every_run.statements import AT_LEASE, StatementCoverage
from kingslayer.harness.cluster.judging.reached import SITUATION, Reached
from kingslayer.history.op import NEMESIS
from kingslayer.nemesis.scenarios import shipped
from kingslayer.options.config import Schedule, Step
from kingslayer.promises.store_situations import LEASE_FAULTS, UNRELATED_HITS, refused_renewals
from tests.checkers.histories import Did, fault, history, status
from tests.wording import gives


def takeover(kind, number, *, served):
    begin = 10 * number + 1
    wait = Did("await", number, {}, "ok", {"served": served}, begin + 1, begin + 2, NEMESIS)
    return [*fault(kind, begin, begin + 5, ["n1"], number), wait]


@pytest.mark.parametrize("was_injected", [True, False])
def test_only_a_fault_that_was_injected_can_lack_a_successor(was_injected):
    """A run that has found an anomaly ends before its last faults."""
    steps = tuple(
        Step(fault=number, kind=kind, start_s=1, stop_s=6, episode=number + 1, write_within_s=5, successor=True)
        for number, kind in enumerate(["pause", "kill"])
    )
    events = takeover("pause", 0, served=True)
    if was_injected:
        events += takeover("kill", 1, served=False)

    verdict = Reached(shipped("leader-loses-store").facts, Schedule(steps)).check(history(events))

    assert verdict.status == "valid"
    (doubt,) = (check for check in verdict.checks if check.name == SITUATION)  # no client has asked anything
    assert ("kill" in str(doubt)) == was_injected


def judged(scenario, kind, events):
    step = Step(fault=0, kind=kind, start_s=1, stop_s=6, episode=1, write_within_s=5, successor=True)
    return Reached(shipped(scenario).facts, Schedule((step,)), names=["n1", "n2"]).check(history(events))


@pytest.mark.parametrize(("leader", "expected"), [("n1", "valid"), ("n2", "unknown")])
def test_a_fault_that_hit_a_standby_proves_no_takeover(leader, expected):
    events = [status(leader, 0.1, 0.2, "leader", None), *takeover("pause", 0, served=True)]
    assert judged("leader-hands-over", "pause", events).status == expected


def refused_renewal(**evidence):
    value = {"kind": "statement", "nodes": ["n1"], "lease": True, "action": "refuse", "hits": {"SET ?": 1}}
    healed = {"kind": "statement", "evidence": {"has_successor": True, **evidence}}
    return [
        status("n1", 0.1, 0.2, "leader", None),
        Did("inject", 0, value, "ok", value, 1, 1, NEMESIS),
        Did("await", 0, {}, "ok", {"served": True}, 2, 3, NEMESIS),
        Did("heal", 0, {"kind": "statement"}, "ok", healed, 6, 6, NEMESIS),
    ]


def test_a_refused_renewal_counts_if_the_other_requests_have_passed():
    verdict = judged("renewal-fails", "statement", refused_renewal())
    assert (verdict.status, verdict.checks[0].counts[refused_renewals.name]) == ("valid", 1)


def test_a_fault_that_may_have_stopped_the_work_leaves_the_run_unknown():
    verdict = judged("renewal-fails", "statement", refused_renewal(**{UNRELATED_HITS: ["`SET ?`", "`RPUSH ?`"]}))
    assert verdict.status == "unknown"
    assert gives(verdict.reasons[0], "`SET ?`", "`RPUSH ?`", "`key`")
    assert [check.counts for check in verdict.checks] == [{LEASE_FAULTS: 1}]


def test_a_verdict_names_the_statements_that_were_hit_at_the_lease():
    verdict = StatementCoverage().check(history(refused_renewal()))
    assert [check.why for check in verdict.checks if check.name == AT_LEASE] == ["SET ?"]
