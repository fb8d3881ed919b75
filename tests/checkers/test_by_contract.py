"""The contract decides about the anomalies of a checker that knows no contract."""

import pytest

from kingslayer import Anomaly, Verdict, checker_for, workloads
from kingslayer.checkers.by_contract import checked_by_contract
from kingslayer.contract.freedoms import under_contract
from kingslayer.contract.terms import Contract
from kingslayer.history.causes import Cause
from tests.checkers.histories import Did, history
from tests.contract.behaviours import struck
from tests.contract.test_freedoms import ODD, verdict_under


@pytest.mark.parametrize(("entry", "status"), [("register.linearizable", "valid"), ("other.odd", "invalid")])
def test_only_the_promise_that_an_anomaly_names_excuses_it(entry, status):
    anomaly = Anomaly(checker="checker", kind="odd", summary="", promise="register.linearizable")
    assert verdict_under([entry], lambda _: Verdict(status="invalid", anomalies=(anomaly,)), []).status == status


@pytest.mark.parametrize(("occasion", "status"), [("", "valid"), (" under kill", "invalid")])
def test_only_a_whole_withdrawal_excuses_a_loss_without_a_fault(occasion, status):
    done = [Did("write", "k", 1, "ok", 1, 1, 2), Did("read", "k", None, "ok", None, 3, 4)]
    check = checker_for("cas-register").check
    assert verdict_under([f"register.linearizable{occasion}"], check, done).status == status


@pytest.mark.parametrize(("count", "times"), [(1, "1 time"), (2, "2 times")])
def test_an_excuse_says_how_often_it_was_needed(count, times):
    (excuse,) = verdict_under(["other.odd"], lambda _: Verdict(status="invalid", anomalies=(ODD,) * count), []).checks
    assert excuse.why.endswith(times)


@pytest.mark.parametrize("cause", Cause)
def test_a_withdrawn_promise_excuses_only_a_lack_of_evidence(cause):
    verdict = verdict_under(["checker"], lambda _: Verdict(status="unknown", cause=cause), [])
    assert (verdict.status == "valid") == (cause is Cause.UNDECIDED)


@pytest.mark.parametrize(("workload", "f"), [("set", "add"), ("append", "append")])
@pytest.mark.parametrize(
    ("second_fault", "last", "status"), [("kill", [1], "invalid"), ("kill", [1, 3], "valid"), ("power", [1], "valid")]
)
def test_an_allowed_loss_of_an_element_hides_no_later_loss(workload, f, second_fault, last, status):
    done = [Did(f, "s", 1, "ok", 1, 0, 1), Did(f, "s", 2, "ok", 2, 5, 6), struck("power", 5)]
    done += [Did("read", "s", None, "ok", [1], 8, 9), Did(f, "s", 3, "ok", 3, 10, 11), struck(second_fault, 12)]
    done.append(Did("read", "s", None, "ok", last, 25, 26))
    contract = Contract.resolve(workload, ["durability.crash", "durability.power"], ["durability.power"])
    check = workloads.make(workload, {}).checkers()[0].check
    assert checked_by_contract("checker", check, under_contract(history(done), contract)).status == status
