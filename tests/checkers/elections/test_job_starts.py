"""The rule for work whose lines name their job: each anomaly beside its valid twin, and against an oracle."""

from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kingslayer.checkers.elections.work import SingleWorker
from kingslayer.history.op import WORK
from tests.checkers.elections.test_work import LOOK_S, TWO, with_effects
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, history, stall
from tests.seeds import examples
from tests.wording import gives

TWICE = "job started twice"
STEP_S = 0.5
CUT = with_effects("service-cut", 1.2, 4.2, "cuts-links", "loses-service")


def starts(text):
    """Return an action for each word: the digit is the node, and each letter a job. A dot is a step without work."""
    actions = []
    for step, word in enumerate(text.split(), 1):
        value = {"since_ns": round((step * STEP_S - LOOK_S) * SECOND_NS), "line": word, "jobs": [*word[1:]]}
        if word != ".":
            actions.append(
                Did(WORK, None, None, "ok", value, NO_CALL, step * STEP_S, f"{WORK}:n{word[0]}", f"n{word[0]}")
            )
    return actions


def verdict(text, *more, **stated):
    return SingleWorker(**stated).check(history([starts(text), *more]))


def found(text, *more, **stated):
    return ", ".join(anomaly.kind for anomaly in verdict(text, *more, **stated).anomalies) or "valid"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1a 1b . 2c 1c 2d 1d", TWICE),
        ("1a 1b . 2c 1d 2d 1e 2e", TWICE),
        ("1a 1b . 2c 1c 2d 2e", "valid"),  # one late action
        ("1a 1b . 2c 2d 1cd 2e", "valid"),  # which may start several jobs
        ("1a 1b 1c 2a 2b 2c 2d", "valid"),  # the successor retries what the cut may have interrupted
        ("1a 1b 1c 1c 1c 2c 2d", "valid"),  # so does the leader itself
        ("1a 1b . 2k 1c 2l 1d 2m 1e 2n 1f 2o 1g 2p 1h", "valid"),  # the old leader finishes its own batch
        ("1a 1b . 2c 2dd 2e", TWICE),  # the cut has spared this node
    ],
)
def test_a_job_starts_again_only_as_a_retry_or_as_one_late_action(text, expected):
    assert found(text, CUT) == expected


def test_a_second_loop_is_found_after_the_faults():
    assert found("1a 1b" + " ." * 20 + " 1cc 1dd", CUT) == TWICE


def test_a_stall_may_interrupt_any_job():
    assert found("1a 1b . 2c 2d 2d 2e", CUT) == TWICE
    assert found("1a 1b . 2c 2d 2d 2e", CUT, stall(2.5, 3.0)) == "valid"


def test_with_job_s_only_recent_jobs_are_retried():
    cut = with_effects("service-cut", 3.2, 9, "cuts-links", "loses-service")
    replay = "1a 1b 1c 1d 1e 1f . 2a 2b 2c"
    assert (found(replay, cut), found(replay, cut, job_s=1)) == ("valid", TWICE)
    assert found("1a 1b 1c 1d 1e 1f . 2e 2f 2g", cut, job_s=1) == "valid"


@pytest.mark.parametrize("text", ["1a 1a . 2a 2a 2a", "1a 1b" + " ." * 8 + " 2c 2d 2e 2f 2g 2h 2c 2d"])
def test_a_group_that_names_a_recurring_task_accuses_nobody_and_proves_nothing(text):
    judged = verdict(text, CUT)
    assert judged.status == "unknown"
    assert gives(judged.reasons[0], "`job`", "recurring")


def test_the_times_of_a_recurring_task_still_show_two_workers():
    assert found("1a 1a" + " 2a 1a" * 6) == TWO


@settings(max_examples=examples(200))
@given(st.lists(st.tuples(st.sampled_from("23"), st.sampled_from("abcdefgh")), min_size=1, max_size=4))
def test_the_rule_agrees_with_the_oracle_for_nodes_that_no_fault_has_hit(after_the_cut):
    text = "1x 1y " + " ".join(node + job for node, job in after_the_cut)
    has_repeat = max(Counter(job for _, job in after_the_cut).values()) > 1
    assert found(text, CUT) == (TWICE if has_repeat else "valid")


@pytest.mark.parametrize("text", ["1a . . . . " + "2a . " * 12, "1a . . . . " + "2a " * 24])
def test_a_frequent_task_is_recurring_although_it_first_repeats_after_a_fault(text):
    judged = verdict(text, CUT)
    assert judged.status == "unknown"
    assert gives(judged.reasons[0], "recurring")
