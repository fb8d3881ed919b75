"""The laws of the contract, on the histories of drawn servers."""

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from msgspec.structs import replace

from kingslayer.promises.standing import PromiseRun, promise_broken_by
from tests.contract.behaviours import (
    FACETS,
    FAULTS,
    FEATURES,
    advised,
    broken,
    contract_of,
    early_ends,
    end,
    judged,
    played,
    struck,
    submit,
    take,
)

MEANINGS = {
    "kill": {"kill"},
    "power": {"power"},
    "restart": {"kill", "power", "stop"},
    "process": {"stop", "burst"},
    "pause": {"pause", "burst"},
    "clock": {"clock"},
    "partition": {"partition"},
    "failover": {"partition"},
    "durability.crash": {"kill"},
    "durability.crash under restart": {"kill", "stop"},
    "durability.power": {"power"},
}
"""The oracle: the faults at which each word lets a hold end."""

FAULT = st.sampled_from(sorted(FAULTS))
SCHEDULES = st.lists(FAULT, min_size=1, max_size=4)
WORDS = st.lists(st.sampled_from(sorted(MEANINGS)), max_size=3)
MOVES = st.lists(FAULT | st.tuples(st.sampled_from([take, end]), st.integers(1, 3), st.booleans()), max_size=9)


def entries(facet, words):
    return [entry for word in words for entry in ([word] if "." in word else early_ends(facet, word))]


def arbitrary(facet, moves, ttl_s):
    """Return the operations of a server that gives any answers."""
    done = [submit(0, ttl_s=ttl_s)] if facet == "tasks" else []
    holders = []
    for at_s, move in enumerate([(take, 1, True), *moves], 1):
        if isinstance(move, str):
            done.append(struck(move, 2 * at_s))
            continue
        request, age, ok = move
        if request is take:
            done.append(take(facet, at_s, 2 * at_s, ok=ok, ttl_s=ttl_s))
            if ok:
                holders.append(at_s)
        elif len(holders) >= age:
            done.append(end(facet, holders.pop(-age), 2 * at_s, ok=ok))
    return done


@given(SCHEDULES, st.sets(FAULT), WORDS)
def test_one_behaviour_gets_one_verdict_as_each_primitive(faults, frees_at, words):
    is_wrong = bool(frees_at.intersection(faults).difference(*(MEANINGS[word] for word in words)))
    for facet in FACETS:
        assert bool(broken(facet, played(facet, faults, frees_at), entries(facet, words))) == is_wrong, facet


@given(
    MOVES,
    st.sampled_from([1, 1000]),
    st.sampled_from(["exclusion", "owner_check", "fenced_reports", "final_completion"]),
)
def test_both_spellings_get_one_verdict(moves, ttl_s, name):
    done = arbitrary("tasks", moves, ttl_s)
    by_short_name = broken("tasks", done, features=replace(FEATURES["tasks"], without=[name]))
    assert bool(broken("tasks", done, [f"tasks.{name}"])) == bool(by_short_name)


def races(facet, done, without):
    """Return the promises that are broken without a fault."""
    summary = judged(facet, done, without)
    run = PromiseRun(contract_of(facet).workload, summary)
    faultless = (
        anomaly for anomaly in summary.anomalies if not (anomaly.circumstances and anomaly.circumstances.faults)
    )
    return sorted({promise_broken_by(anomaly, run).name for anomaly in faultless})


@given(st.sampled_from(FACETS), MOVES, st.sampled_from([1, 1000]), st.data())
def test_a_further_withdrawal_never_accuses_a_valid_history(facet, moves, ttl_s, data):
    """The history is made valid by pasting the advice, and by withdrawing the promises of races, which get none."""
    done = arbitrary(facet, moves, ttl_s)
    without = []
    while more := advised(facet, done, without) or races(facet, done, without):
        assert not set(more) <= set(without)
        without += more
    reasons = judged(facet, done, without).reasons
    assume(not any("several faults fit" in reason for reason in reasons))  # then there is no line to paste

    promise = data.draw(st.sampled_from(sorted(contract_of(facet).promises)))
    occasion = data.draw(st.sampled_from(["", " under restart", " under pause, clock"]))
    assert not broken(facet, done, [*without, promise + occasion])


@given(st.sampled_from(FACETS), SCHEDULES, st.sets(FAULT), WORDS)
def test_a_withdrawal_accuses_no_promise_that_the_server_keeps(facet, faults, frees_at, words):
    done = played(facet, faults, frees_at, on_one_key=True)
    assert broken(facet, done, entries(facet, words)[::2]) <= {f"{facet}.exclusion", f"{facet}.lasts"}


@given(st.sampled_from(FACETS), st.permutations(sorted(FAULTS)), st.sampled_from(sorted(MEANINGS)), st.data())
def test_a_withdrawal_under_one_fault_hides_no_bug_under_another(facet, faults, word, data):
    """A built-in key meets all faults. The state of a user's key has no such beginning as a grant."""
    bug = data.draw(st.sampled_from(sorted(FAULTS.keys() - MEANINGS[word])))
    done = played(facet, faults, {bug, *MEANINGS[word]}, on_one_key=facet != "seat")
    assert broken(facet, done, entries(facet, [word]))


@pytest.mark.parametrize(("frees_at", "is_wrong"), [({"kill"}, False), ({"kill", "pause"}, True)])
def test_a_users_key_is_judged_on_after_each_allowed_restart(frees_at, is_wrong):
    done = played("seat", ["kill", "kill", "pause"], frees_at, on_one_key=True)
    assert bool(broken("seat", done, ["durability.crash"])) == is_wrong


@pytest.mark.parametrize("facet", FACETS)
def test_a_power_cut_explains_no_two_grants_after_it(facet):
    done = [*played(facet, ["power"], ()), take(facet, 8, 100), take(facet, 9, 101)]
    assert broken(facet, done, ["durability.power"])
