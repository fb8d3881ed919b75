"""A majority that serves only some keys or requests gives no evidence of availability, and is not accused."""

import pytest
from msgspec import UNSET

from kingslayer.checkers.every_run.availability import Availability
from kingslayer.promises.cluster import PARTLY_SERVED
from tests.checkers.histories import Did, fault, history

NODES = ["n1", "n2", "n3"]
ERROR = {"kind": "fail", "error": "503", "failure": "refused"}
REDIRECT = {"kind": "fail", "error": "421", "failure": "not-leader"}
TIMEOUT = {"kind": "info", "error": "timed out", "failure": "timeout"}


def judged(fails, *, failure=ERROR, has_fresh_keys=False, heal_s=22, is_promised=True):
    """Judge two writes a second to each of three shards on n1 and n2. n3 is dead from second 2."""
    writes = []
    for half in range(48):
        for node in NODES[:2]:
            for shard in range(3):
                at_s = half / 2 + shard / 10 + 0.05
                key = f"k{len(writes) if has_fresh_keys else shard}"
                write = Did("write", key, 1, "ok", 1, at_s, at_s + 0.05, node=node)
                is_failed = 2 < at_s < heal_s and fails(at_s, node, shard)
                writes.append(write._replace(answer=UNSET, **failure) if is_failed else write)

    checker = Availability(NODES, ["write"], failover_s=1, is_promised=is_promised)
    verdict = checker.check(history([fault("kill", 2, heal_s, ["n3"]), *writes]))
    assert verdict.status == "valid"
    return {*(verdict.situations or ()), *(name for check in verdict.checks for name in check.counts)}


@pytest.mark.parametrize("failure", [ERROR, TIMEOUT, REDIRECT])
def test_a_shard_must_fail_over(failure):
    assert judged(lambda at_s, node, shard: shard == 2, failure=failure) == {PARTLY_SERVED}
    assert judged(lambda at_s, node, shard: shard == 2 and at_s < 8, failure=failure) == {"periods"}


def test_a_dead_shard_shows_even_if_no_key_is_asked_twice():
    assert judged(lambda at_s, node, shard: shard == 2, has_fresh_keys=True) == {PARTLY_SERVED}
    assert judged(lambda at_s, node, shard: shard == 2 and at_s < 8, has_fresh_keys=True) == {"periods"}


@pytest.mark.parametrize("has_fresh_keys", [False, True])
def test_one_success_in_five_seconds_is_no_evidence(has_fresh_keys):
    assert judged(lambda at_s, node, shard: at_s % 5 > 0.1, has_fresh_keys=has_fresh_keys) == {PARTLY_SERVED}
    assert judged(lambda at_s, node, shard: at_s % 5 < 0.1, has_fresh_keys=has_fresh_keys) == {"periods"}


def test_a_few_successes_just_before_the_heal_are_no_evidence():
    assert judged(lambda at_s, node, shard: at_s < 9.7, heal_s=10.2) == {PARTLY_SERVED}
    assert judged(lambda at_s, node, shard: at_s < 7, heal_s=10.2) == {"periods"}


@pytest.mark.parametrize("failure", [ERROR, TIMEOUT, REDIRECT])
def test_a_follower_need_not_serve(failure):
    assert judged(lambda at_s, node, shard: node == "n2" or at_s < 4, failure=failure) == {"periods"}


def test_nodes_may_redirect_the_keys_of_other_shards():
    assert judged(lambda at_s, node, shard: (node == "n1") == (shard == 0), failure=REDIRECT) == {"periods"}


def test_a_short_fault_with_a_dead_shard_takes_the_evidence_of_its_scenario_away():
    assert judged(lambda at_s, node, shard: shard == 2, heal_s=5) == {PARTLY_SERVED}
    assert judged(lambda at_s, node, shard: at_s < 4, heal_s=5) == set()


def test_nothing_is_said_of_a_system_without_the_promise():
    assert judged(lambda at_s, node, shard: shard == 2, is_promised=False) == set()


@pytest.mark.parametrize(("end_s", "is_partial"), [(3.1, True), (2.8, False)])
def test_one_success_before_writes_that_hang_until_the_heal_is_no_evidence(end_s, is_partial):
    first = Did("write", "k0", 1, "ok", 1, 2.05, 2.1, node="n1")
    later = [Did("write", f"k{number}", 1, "ok", 1, 2.2, end_s, node="n1") for number in range(1, 4)]
    checker = Availability(NODES, ["write"], failover_s=1, is_promised=True)
    verdict = checker.check(history([fault("kill", 2, 3, ["n3"]), first, *later]))
    assert any(PARTLY_SERVED in check.counts for check in verdict.checks) == is_partial
