"""What an entry of `without` allows and what it does not, on fixed histories."""

import pytest
from msgspec.structs import replace

from kingslayer import Anomaly, Verdict, checker_for, workloads
from kingslayer.checkers.by_contract import checked_by_contract
from kingslayer.checkers.every_run.durability import Durability
from kingslayer.checkers.findings import MAX_UNREPORTED
from kingslayer.contract.freedoms import under_contract
from kingslayer.contract.terms import Contract
from kingslayer.history import checks
from kingslayer.history.op import FINAL, RUN
from tests.checkers.histories import NO_CALL, Did, history
from tests.contract.behaviours import FEATURES, KEY, broken, early_ends, end, judged, played, struck, submit, take


def last_phase(at_s, nodes=1):
    return Did(FINAL, None, {"late": [], "nodes": nodes, "timeout_s": 5}, "ok", None, at_s, at_s + 100, RUN)


def refusals(facet, from_s, to_s, **arguments):
    return [take(facet, 50, at_s, ok=False, **arguments) for at_s in range(from_s, to_s)]


def verdict_under(without, check, done):
    contract = Contract.resolve("register", ["register.linearizable", "durability.crash", "durability.power"], without)
    return checked_by_contract("checker", check, under_contract(history(done), contract))


def canary(seen, at):
    return Did("canary", "c", None, "ok", {"what": "key", "state": seen}, NO_CALL, at, "canary:n1", "n1")


@pytest.mark.parametrize(
    ("entry", "fault", "status"),
    [
        ("durability.crash", "kill", "valid"),
        ("durability.crash", "power", "invalid"),
        ("durability.crash", "partition", "invalid"),
        ("durability.crash under partition", "partition", "valid"),
        ("durability.crash under kill", "stop", "invalid"),
        ("durability.power", "power", "valid"),
        ("durability.power under restart", "kill", "invalid"),
        ("durability.power under kill", "kill", "invalid"),
        ("durability.power under process", "stop", "valid"),
        ("cluster.no_crash", "kill", "invalid"),
    ],
)
def test_only_the_durability_of_its_fault_allows_a_lost_canary(entry, fault, status):
    done = [canary("stored", 1), struck(fault, 2), canary("missing", 5)]
    assert verdict_under([entry], Durability(has_canary=True).check, done).status == status


@pytest.mark.parametrize(("last_write_s", "status"), [(1, "valid"), (7, "invalid")])
def test_many_allowed_registers_hide_no_other_one(last_write_s, status):
    writes = [Did("write", key, 1, "ok", 1, 1, 2, key) for key in range(30)]
    writes.append(Did("write", 30, 1, "ok", 1, last_write_s, last_write_s, 30))
    reads = [Did("read", key, None, "ok", None, 8, 9 + key, key) for key in range(31)]
    check = checker_for("cas-register").check
    verdict = verdict_under(["register.linearizable under restart"], check, [*writes, struck("kill", 3), *reads])
    assert (verdict.status, verdict.proved) == (status, ())
    assert [check.faults for check in verdict.checks] == [(3,)]


def test_lost_state_explains_no_invented_value():
    done = [struck("power", 1), Did("read", "k", None, "ok", 7, 0, 3)]
    assert verdict_under(["durability.power"], checker_for("cas-register").check, done).status == "invalid"


ODD = Anomaly(checker="checker", kind="odd", summary="")


@pytest.mark.parametrize(
    ("verdict", "status"),
    [
        (Verdict(status="invalid", anomalies=(ODD,), checks=(checks.failed("checker", ["odd"]),)), "valid"),
        (Verdict(status="invalid", anomalies=(ODD,), checks=(checks.not_checked("checker", "why"),)), "unknown"),
        (Verdict(status="invalid", anomalies=(ODD,), unreported=(ODD,) * MAX_UNREPORTED), "unknown"),
        (
            Verdict(status="unknown", cause=checks.Cause.UNDECIDED, checks=(checks.not_checked("checker", "why"),)),
            "unknown",
        ),
    ],
)
def test_an_allowed_anomaly_does_not_replace_a_missing_check(verdict, status):
    result = verdict_under(["other.odd"], lambda _: verdict, [])
    assert result.status == checks.status_of(result.checks) == status


CLAIM = take("tasks", 1, 0.5, ttl_s=5)


@pytest.mark.parametrize(
    ("before_stop", "asked_for_s", "promises"),
    [
        ([], 14, {"tasks.delivery"}),
        ([], 9, set()),
        ([CLAIM], 19, {"tasks.redelivery"}),
        ([CLAIM], 14, set()),
        ([CLAIM, end("tasks", 1, 1)], 14, {"tasks.retry"}),
        ([CLAIM._replace(kind="info")], 19, {"tasks.delivery"}),
        ([CLAIM._replace(kind="info")], 14, set()),
    ],
)
def test_a_later_power_cut_explains_no_task_that_was_missing_before(before_stop, asked_for_s, promises):
    """It does explain one for which workers had not asked long enough."""
    done = [submit(0, ttl_s=5), *before_stop, struck("stop", 2), *refusals("tasks", 4, 4 + asked_for_s)]
    done += [struck("power", 30), last_phase(32), *refusals("tasks", 33, 60)]
    assert broken("tasks", done, ["durability.power"]) - {"cluster.liveness"} == promises


@pytest.mark.parametrize(("submitted_s", "promises"), [(2.5, set()), (0, {"tasks.delivery"})])
def test_a_wrong_clock_keeps_a_task_away_only_if_it_has_set_its_timer(submitted_s, promises):
    done = [submit(submitted_s, ttl_s=1), struck("clock", 2), last_phase(5), *refusals("tasks", 6, 30)]
    assert broken("tasks", done, [*early_ends("tasks", "clock"), "tasks.redelivery under clock"]) == promises


def stuck_after(fault):
    other_key = [take("lock", 3, 0, key="other", ttl_s=1), take("lock", 4, 21, key="other", ttl_s=1)]
    grant = take("lock", 1, 2.5, key="k", ttl_s=1)
    return [*other_key, struck(fault, 2), grant, last_phase(20), *refusals("lock", 22, 60, key="k", ttl_s=1)]


def test_a_stuck_key_is_under_the_faults_since_its_last_grant():
    assert not broken("lock", stuck_after("clock"), ["lock.expiry under clock"])
    assert broken("lock", stuck_after("kill"), ["lock.expiry under clock", "durability.crash"]) == {"lock.expiry"}


@pytest.mark.parametrize(
    ("offset_ms", "at_s", "others", "is_allowed"),
    [
        pytest.param(9000, 2, [], True, id="the deadline is from a clock that was ahead"),
        pytest.param(-9000, 2, [], False, id="it is from a clock that was behind"),
        pytest.param(9000, 8, [], False, id="it is older than the skew"),
        pytest.param(9000, 8, [struck("kill", 7.5)], True, id="a restart may have renewed it"),
    ],
)
def test_a_wrong_clock_explains_a_stuck_key_only_by_its_time_and_direction(offset_ms, at_s, others, is_allowed):
    skew = struck("clock", at_s, shape="offset", offset_ms=offset_ms, effects=["skews-clocks"])
    done = [*stuck_after("idle"), skew, *others]
    done = [part for part in done if part != struck("idle", 2)]
    assert broken("lock", done, ["lock.expiry under clock"]) == (set() if is_allowed else {"lock.expiry"})


def test_the_specification_judges_on_after_an_allowed_loss():
    done = played("lock", ["kill"], {"kill"})
    assert broken("lock", [*done, *refusals("lock", 9, 13)], early_ends("lock", "restart")) == {"lock.release"}
    assert not broken("lock", [*done, take("lock", 7, 9)], early_ends("lock", "restart"))


@pytest.mark.parametrize(("released_s", "is_wrong"), [(11, False), (9, True), (13, True)])
def test_a_holder_that_has_lost_its_hold_may_end_the_next_one(released_s, is_wrong):
    grants = [take("lock", 1, 1), take("lock", 2, 10), take("lock", 3, 12)]
    done = [*grants, struck("kill", 2), end("lock", 1, released_s)]
    assert bool(broken("lock", done, ["durability.crash"])) == is_wrong


@pytest.mark.parametrize(("last_token", "is_wrong"), [(3, False), (1, True), (2, True)])
def test_tokens_must_grow_again_after_an_allowed_reset(last_token, is_wrong):
    tokens = {1: 2, 3: 9, 10: 2, 12: last_token}
    done = [take("lock", at_s, at_s, ttl_s=1, token=token) for at_s, token in tokens.items()]
    assert bool(broken("lock", [*done, struck("kill", 4)], ["lock.tokens under kill"])) == is_wrong


@pytest.mark.parametrize("entry", ["tasks.owner_check", "tasks.owner_check under pause"])
def test_an_ignored_completion_accuses_no_other_promise(entry):
    stale = Did("complete", KEY, {"worker": "c1"}, "ok", None, 5, 5.01, 1)
    claims = [take("tasks", at_s, at_s, ttl_s=2) for at_s in (1, 4, 7)]
    done = [submit(0, ttl_s=2), *claims, struck("pause", 2), stale]
    assert broken("tasks", done)
    assert not broken("tasks", done, [entry])


@pytest.mark.parametrize(
    ("without", "families"),
    [
        ([], {"kill", "power", "pause"}),
        (["durability.power"], {"kill", "pause"}),
        (["lock.exclusion under pause"], {"kill", "power"}),
        (["lock.lasts under pause"], {"kill", "power", "pause"}),
    ],
)
def test_an_answer_is_evidence_only_if_its_opposite_is_rejected(without, families):
    faults = ["kill", "power", "pause"]
    evidence = judged("lock", played("lock", faults, ()), without).evidence["lock.exclusion"]
    rejected = {name for name in faults if "lock.exclusion" in broken("lock", played("lock", faults, {name}), without)}
    assert evidence.keys() - {"all"} == rejected == families


@pytest.mark.parametrize(("fault", "is_evidence"), [("pause", True), ("clock", False)])
def test_a_wrong_clock_leaves_no_evidence_of_an_expiry(fault, is_evidence):
    done = [take("lock", 1, 1, ttl_s=3), struck(fault, 2), take("lock", 2, 5)]
    assert ("lock.expiry" in judged("lock", done).evidence) == is_evidence


@pytest.mark.parametrize("details", [{}, {"during": "start"}])
def test_a_fault_that_did_not_strike_gives_no_evidence(details):
    done = [take("lock", 1, 1), struck("crash-point", 2, hits={}, **details), take("lock", 2, 5, ok=False)]
    assert judged("lock", done).evidence["lock.exclusion"].keys() == {"all"}


@pytest.mark.parametrize(
    ("parts", "token", "is_wrong"), [(["owner_check"], 2, True), (["owner_check"], 1, False), ([], 2, False)]
)
def test_an_early_end_hides_no_missing_owner_check(parts, token, is_wrong):
    grants = [take("lock", 1, 1, token=1), take("lock", 2, 10, token=token), take("lock", 3, 12, token=3)]
    done = [*grants, struck("kill", 2), end("lock", 1, 11)]
    features = replace(FEATURES["lock"], has=["try_acquire", *parts])
    assert bool(broken("lock", done, [*early_ends("lock", "restart"), "lock.tokens"], features)) == is_wrong


@pytest.mark.parametrize(
    ("target", "renewed_s", "is_wrong"), [("all", 8, True), ("leader", 8, False), ("all", 11, False)]
)
def test_a_restart_that_a_hold_has_survived_explains_nothing(target, renewed_s, is_wrong):
    renewal = end("lock", 1, renewed_s)._replace(f="extend")
    done = [take("lock", 1, 1), struck("power", 2, target=target), renewal, take("lock", 2, 10)]
    assert bool(broken("lock", done, ["durability.power"])) == is_wrong


@pytest.mark.parametrize(("refused_s", "is_wrong"), [(16, True), (5, False)])
def test_a_later_clock_fault_explains_no_key_that_was_stuck_before(refused_s, is_wrong):
    done = [*stuck_after("kill"), take("lock", 9, refused_s, ok=False, key="k"), struck("clock", 18)]
    assert bool(broken("lock", done, ["lock.expiry under clock"])) == is_wrong


def test_an_allowed_loss_hides_no_earlier_anomaly_of_its_key():
    done = [take("lock", 1, 0), end("lock", 1, 1), *refusals("lock", 3, 7)]
    done += [take("lock", 2, 8), struck("power", 9), take("lock", 3, 11)]
    assert broken("lock", done, ["durability.power"]) == {"lock.release"}


@pytest.mark.parametrize(("tasks", "promises"), [(1, set()), (2, {"tasks.delivery"})])
def test_a_claim_under_a_wrong_clock_keeps_only_one_task(tasks, promises):
    done = [submit(number / 10, f"t{number}", ttl_s=1) for number in range(tasks)]
    done += [struck("clock", 2), take("tasks", 1, 2.5, ttl_s=1)._replace(kind="info")]
    done += [last_phase(5), *refusals("tasks", 6, 30)]
    assert broken("tasks", done, [*early_ends("tasks", "clock"), "tasks.redelivery under clock"]) == promises


@pytest.mark.parametrize(("first_read", "status"), [([], "invalid"), ([1], "valid")])
def test_a_later_power_cut_explains_no_element_that_was_missing_before(first_read, status):
    reads = [Did("read", "s", None, "ok", first_read, 4, 5), Did("read", "s", None, "ok", [], 9, 10)]
    done = [Did("add", "s", 1, "ok", 1, 0, 1), struck("kill", 2), struck("power", 6), *reads]
    check = workloads.make("set", {}).checkers()[0].check
    assert verdict_under(["durability.power"], check, done).status == status
