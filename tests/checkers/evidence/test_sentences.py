"""What becomes of an answer that contradicts a sentence: fixed histories, each beside a valid twin."""

import pytest

from kingslayer import Features, workloads
from kingslayer.checkers.evidence.pieces import Allowance
from kingslayer.checkers.locks.evidence import Holders
from kingslayer.clusters.systems.described.features import take_features
from kingslayer.contract.terms import Contract
from kingslayer.harness.run.judge import judge
from kingslayer.harness.session.views import promises as views
from kingslayer.primitives.registry import resolve
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests.checkers.histories import Did, fault, history
from tests.support.flips.forms import FORMS, WORKLOADS, Form

QUIET = FORMS["quiet queue by name"]
NAMELESS = Form("tasks", {"complete": "nobody", "fail": "nobody"}, keys={"ttl_s": 2})
EPOCHS = Form("tasks", {"complete": "token", "fail": "token"}, ("numbers",), {"ttl_s": 2})
ELECTION = FORMS["election with terms"]
LOCK = FORMS["lock that waits"]
JUDGES = ("claims", "specification", "elections", "mutual exclusion", "honest leases", "holders")


def judged(form, *done, without=(), judges=JUDGES):
    """Return the summary of a history, and the standing of each promise by its name."""
    features = take_features({form.facet: form.table()}, (), "")[form.facet] if form.requests else Features()
    workload = WORKLOADS[form.facet]
    promises = {row.name: "" for row in resolve(form.facet, features).rows}
    checkers = [checker for checker in workloads.make(workload, {}, features).checkers() if checker.name in judges]
    design = Contract.resolve(workload, promises, without, features)
    summary = judge(history(done), checkers, promises=promises, design=design, of_run=False)
    return summary, {row.promise.name: row for row in standings([PromiseRun(workload, summary)], {})}


def broken(form, *done):
    """Return the kinds of the anomalies, and the names of the broken promises without their facet."""
    summary, rows = judged(form, *done)
    assert summary.verdict == ("invalid" if summary.anomalies else "valid"), summary.reasons
    names = {name.partition(".")[2] for name, row in rows.items() if row.state is PromiseState.BROKEN}
    return [anomaly.kind for anomaly in summary.anomalies], names


NOTHING = [], set()
SUBMIT = Did("submit", "t", {"id": "t", "timeout_s": 2}, "ok", None, 0, 0.01)


def claim(worker, at, epoch=None, until=None):
    granted = {"task": "t", "worker": worker} | ({"epoch": epoch} if epoch else {})
    return Did("claim", None, {"worker": worker}, "ok", granted, at, until or at + 0.01)


def no_task(at):
    return Did("claim", None, {"worker": "idle"}, "fail", None, at, at + 0.01)


def report(f, worker, at, epoch=0, kind="ok"):
    return Did(f, "t", {"worker": worker} | ({"epoch": epoch} if epoch else {}), kind, None, at, at + 0.01)


def campaign(process, at, term, until=None):
    asked = {"id": f"c{process}", "ttl_s": 10}
    return Did("campaign", "k", asked, "ok", asked | {"term": term}, at, until or at + 0.01, process)


def acquire(process, at, token):
    return Did("acquire", "k", {"ttl_s": 10}, "ok", {"token": token, "ttl_s": 10}, at, at + 0.01, process, "n1")


def refusal(at):
    return Did("acquire", "k", {"ttl_s": 10}, "fail", None, at, at + 0.01, 9, "n1")


def call(f, process, at, *, held=True):
    return Did(f, "k", None, "ok", {"held": held}, at, at + 0.01, process)


def leader(at, told):
    return Did("leader", "k", None, "ok", told, at, at + 0.01, 9)


FREED_BY_A_FORMER_WORKER = SUBMIT, claim("a", 1), claim("b", 4), no_task(4.2), report("fail", "a", 4.5), claim("c", 5)


def test_a_former_worker_that_is_known_by_name_must_not_free_the_task():
    assert broken(QUIET, *FREED_BY_A_FORMER_WORKER) == (["double claim"], {"exclusion", "fenced_reports"})
    assert broken(QUIET, *FREED_BY_A_FORMER_WORKER[:-1], no_task(5)) == NOTHING


def test_a_queue_whose_reports_name_nobody_stays_valid_and_its_row_counts_the_answer(wording):
    summary, rows = judged(NAMELESS, *FREED_BY_A_FORMER_WORKER)
    row = rows["tasks.exclusion"]
    assert (summary.verdict, row.state, row.excused) == ("valid", PromiseState.HELD, {Allowance.LATE_REPORT: 1})
    wording(views.how_often_held(row, None), "1 excused")


def test_without_a_late_report_even_that_queue_must_not_refuse_its_worker():
    done = SUBMIT, claim("a", 1), claim("b", 4), report("complete", "b", 5, kind="fail")
    assert broken(NAMELESS, *done) == (["lost early"], {"lasts"})
    assert broken(NAMELESS, *done, report("fail", "a", 4.5)) == NOTHING


@pytest.mark.parametrize("heartbeat", [{}, {"heartbeat": "token quiet"}, {"heartbeat": "nobody"}])
def test_a_heartbeat_takes_no_check_from_a_completion(heartbeat):
    """A late completion that could have been refused is final."""
    done = SUBMIT, claim("a", 1), report("complete", "a", 4), claim("b", 5)
    checked = Form("tasks", {"complete": "token"} | heartbeat, keys={"ttl_s": 2})
    assert broken(checked, *done) == (["claimed after its completion"], {"final_completion"})
    assert broken(Form("tasks", {"complete": "token quiet"} | heartbeat, keys={"ttl_s": 2}), *done) == NOTHING


def test_a_claim_of_a_completed_task_is_one_bug():
    done = SUBMIT, claim("a", 1), report("complete", "a", 1.1), claim("b", 1.2)
    assert broken(NAMELESS, *done) == (["claimed after its completion"], {"final_completion"})


@pytest.mark.parametrize(("submit_s", "promise"), [(None, "exclusion"), (1.2, "unique_ids"), (1.6, "lasting_ids")])
def test_a_claim_that_overlaps_a_completion_is_not_said_to_meet_a_valid_claim(submit_s, promise, wording):
    form = Form("tasks", {"complete": "token"}, keys={"ttl_s": 2, "promises": ["lasting_ids"]})
    again = [SUBMIT._replace(begin=submit_s, end=submit_s + 0.01)] if submit_s else []
    done = SUBMIT, claim("a", 1), report("complete", "a", 1.5), *again
    summary, rows = judged(form, *done, claim("b", 1.4, until=1.7))

    (anomaly,) = summary.anomalies
    assert rows[f"tasks.{promise}"].state is PromiseState.BROKEN
    wording(anomaly.summary, "complete", "a", "b")
    assert broken(form, *done, no_task(1.7)) == NOTHING


HEARTBEATS = {"complete": "token", "fail": "token", "heartbeat": "token"}


def test_a_stale_heartbeat_is_one_bug_and_makes_no_later_claim_a_double_one():
    form = Form("tasks", HEARTBEATS, keys={"ttl_s": 2})
    done = SUBMIT, claim("a", 1), claim("b", 4), report("fail", "b", 4.4), claim("c", 4.6)
    assert broken(form, *done, report("heartbeat", "a", 4.2)) == (["stale claim accepted"], {"owner_check"})
    assert broken(form, *done, report("heartbeat", "a", 4.2, kind="fail")) == NOTHING


@pytest.mark.parametrize(("beats_until_s", "promise"), [(40, "fenced_reports"), (6, "redelivery")])
def test_a_task_that_a_former_workers_heartbeats_keep_away_shows_their_effect(beats_until_s, promise):
    form = Form("tasks", HEARTBEATS | {"heartbeat": "token quiet"}, keys={"ttl_s": 2, "redelivery_s": 1})
    beats = [report("heartbeat", "a", at) for at in range(5, beats_until_s)]
    refusals = [no_task(at + 0.5) for at in range(5, 40)]
    submit = SUBMIT._replace(value=SUBMIT.value | {"retries_max": 100})
    done = submit, claim("a", 1), claim("b", 4), *beats
    assert broken(form, *done, *refusals, claim("c", 45)) == (["task withheld"], {promise})
    assert broken(form, *done, *refusals[:2], claim("c", 7.5)) == NOTHING


@pytest.mark.parametrize(("asked", "found"), [({}, []), ({"timeout_s": 60}, ["double claim"])])
def test_a_claim_is_judged_by_the_time_that_it_has_asked_for(asked, found):
    submit = SUBMIT._replace(value=SUBMIT.value | {"timeout_s": 60})
    first = claim("a", 1)._replace(value={"worker": "a"} | asked)
    assert broken(FORMS["queue with receipts"], submit, first, claim("b", 9))[0] == found


def test_no_claim_follows_a_late_completion_even_if_the_task_may_have_been_finished():
    done = SUBMIT, claim("a", 1), claim("b", 4), report("complete", "b", 6.5, kind="info"), report("complete", "a", 7)
    form = FORMS["queue by name"]
    assert broken(form, *done, claim("c", 8)) == (["claimed after its completion"], {"final_completion"})
    assert broken(form, *done, no_task(8)) == NOTHING


def test_a_workers_next_claim_has_a_greater_epoch():
    first = SUBMIT, claim("a", 1, epoch=1)
    assert broken(EPOCHS, *first, report("fail", "a", 1.1, 1), claim("a", 1.2, 1)) == (["epoch went back"], {"epochs"})
    assert broken(EPOCHS, *first, report("fail", "a", 1.1, 1), claim("a", 1.2, 2)) == NOTHING
    assert broken(EPOCHS, *first, claim("a", 1.2, 1)) == NOTHING


def test_epochs_and_terms_grow_among_waiters():
    """A waiter whose answer came too late to be valid may have been first."""
    failed = SUBMIT, claim("a", 1, epoch=2), report("fail", "a", 1.1, 2)
    assert broken(EPOCHS, *failed, claim("b", 0.9, 1, until=1.2))[0] == ["epoch went back"]
    assert broken(EPOCHS, *failed, claim("b", 0.9, 3, until=1.2)) == NOTHING

    resigned = campaign(1, 11, term=2), call("resign", 1, 12)
    assert broken(ELECTION, *resigned, campaign(2, 10, term=1, until=13)) == (["term went back"], {"terms"})
    assert broken(ELECTION, *resigned, campaign(2, 0, term=1, until=13)) == NOTHING


def test_a_holder_that_asks_again_may_keep_its_token_unless_it_has_given_the_lock_back():
    summary, rows = judged(LOCK, acquire(1, 1, 4), refusal(2), acquire(1, 11, 4), acquire(2, 22, 5))
    assert (summary.verdict, rows["lock.tokens"].excused) == ("valid", {Allowance.SAME_CLAIM: 1})
    assert broken(LOCK, acquire(1, 1, 4), call("release", 1, 2), acquire(1, 11, 4)) == (["broken fencing"], {"tokens"})
    assert broken(LOCK, acquire(1, 1, 4), acquire(2, 12, 4)) == (["broken fencing"], {"tokens"})


def test_a_leader_is_judged_on_any_key():
    assert broken(ELECTION, campaign(1, 1, 1), call("renew", 1, 2, held=False)) == (["lost early"], {"lasts"})
    assert broken(ELECTION, campaign(1, 1, 1), call("renew", 1, 12, held=False)) == NOTHING

    resigned = campaign(1, 1, 1), call("resign", 1, 2)
    assert broken(ELECTION, *resigned, call("renew", 1, 3)) == (["revived"], {"stays_ended"})
    assert broken(ELECTION, *resigned, call("renew", 1, 3, held=False)) == NOTHING


def test_a_wrong_observer_breaks_the_promise_to_observers():
    led = campaign(1, 1, 1), call("renew", 1, 3)
    assert broken(ELECTION, *led, leader(2, None)) == (["lost early"], {"observers"})
    assert broken(ELECTION, *led, leader(2, {"id": "c1", "term": 1})) == NOTHING
    assert judged(ELECTION, *led, leader(2, None), without=["election.lasts"])[0].verdict == "invalid"


def test_a_holder_that_was_told_of_its_end_stays_ended_once_it_has_a_successor():
    told = acquire(1, 1, 1), call("is_held", 1, 12, held=False)
    assert broken(LOCK, *told, acquire(2, 13, 2), call("is_held", 1, 14)) == (["revived"], {"stays_ended"})
    assert broken(LOCK, *told, call("extend", 1, 14)) == NOTHING


def test_a_late_renewal_that_overlaps_a_denial_is_no_early_end_unless_expiry_is_final():
    def lease(f, at, answer):
        return Did(f, "s", None, "ok", answer, at, at + 0.1)

    granted = lease("grant", 0, {"ttl_s": 2}), lease("attach", 0.2, None)
    done = *granted, lease("keep_alive", 3, {"held": True}), lease("read", 3.01, None)
    assert broken(FORMS["lazy leases"], *done) == NOTHING
    assert broken(FORMS["leases"], *done)[0] == ["lost early"]


def test_a_line_of_without_is_counted_on_the_row():
    done = acquire(1, 1, 1), refusal(1.5), fault("clock", 2, 4), acquire(2, 5, 2)
    lines = ["lock.exclusion under clock", "lock.lasts under clock"]
    summary, rows = judged(LOCK, *done, without=lines)
    assert summary.verdict == "valid"
    assert rows["lock.exclusion"].excused == {'"lock.exclusion under clock" in `without`': 1}


def test_a_contradiction_that_no_rule_has_judged_makes_the_run_and_the_row_unknown(wording):
    done = acquire(1, 1, 1), refusal(1.5), acquire(2, 5, 2)
    summary, rows = judged(LOCK, *done, judges=[Holders.name])
    assert (summary.verdict, summary.anomalies, rows["lock.exclusion"].state) == ("unknown", (), PromiseState.UNKNOWN)
    wording(summary.reasons[0], "process 2", "lock.exclusion")
    assert rows["lock.exclusion"].why_unknown in views.lines({"": [*rows.values()]})[-1][1]


def test_an_unknown_row_outweighs_the_evidence_of_other_runs():
    held, _ = judged(LOCK, acquire(1, 1, 1), refusal(1.5))
    unknown, _ = judged(LOCK, acquire(1, 1, 1), acquire(2, 5, 2), judges=[Holders.name])
    rows = standings([PromiseRun("lock", held), PromiseRun("lock", unknown)], {})
    assert [row.state for row in rows if row.promise.name == "lock.exclusion"] == [PromiseState.UNKNOWN]


@pytest.mark.parametrize(
    ("more", "verdict"),
    [
        ([], "unknown"),
        ([refusal(1.5)._replace(kind="info", process=8)], "valid"),
        ([fault("pause", 3, 4)], "valid"),
    ],
    ids=["without an excuse", "a lost answer", "a fault"],
)
def test_a_released_key_of_the_load_that_is_refused_for_long_asks_for_the_lock_delay(more, verdict):
    summary, _ = judged(LOCK, acquire(1, 1, 1), call("release", 1, 2), *map(refusal, (5, 6, 7)), *more)
    assert summary.verdict == verdict
    assert any("lock_delay_s" in reason for reason in summary.reasons) == (verdict == "unknown")
