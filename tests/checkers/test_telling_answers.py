"""The counts of situations, and what the judge makes of them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer import workloads
from kingslayer.checkers import MODEL_NAMES, checker_for
from kingslayer.checkers.telling_answers import contended, reads_after_writes
from kingslayer.harness.run.judge import judge
from kingslayer.history.op import END, RUN
from kingslayer.history.verdict import Verdict
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, history

spans = st.tuples(st.integers(0, 9), st.integers(1, 4)).map(lambda pair: (pair[0], sum(pair) - 0.5))
calls = st.tuples(
    st.sampled_from(["read", "write", "cas"]), st.sampled_from("ab"), st.sampled_from(["ok", "fail", "info"]), spans
)


@given(st.lists(calls, min_size=1, max_size=8))
def test_reads_after_writes_agree_with_a_look_at_all_pairs(drawn):
    """A read or cas counts if it succeeded, and began after a successful write or cas of its key had ended."""
    done = [(f, key, *span) for f, key, kind, span in drawn if kind == "ok"]
    changed = [(key, end) for f, key, _, end in done if f != "read"]
    count = sum(f != "write" and any(key == k and end < begin for k, end in changed) for f, key, begin, _ in done)
    events = history(Did(f, key, kind=kind, begin=span[0], end=span[1]) for f, key, kind, span in drawn)
    assert reads_after_writes(events) == {"reads_after_a_write": count}


@given(
    st.lists(st.tuples(st.sampled_from("ab"), spans, st.booleans())),
    st.lists(st.tuples(st.sampled_from("ab"), spans)),
    st.booleans(),
)
def test_contended_requests_agree_with_a_look_at_all_pairs(requests, holds, by_key):
    """A request counts if it was sent, and overlaps a hold of its key."""
    errors = {True: "held", False: "no connection: refused"}
    events = history(
        Did("acquire", key, kind="fail", begin=b, end=e, error=errors[sent]) for key, (b, e), sent in requests
    )
    held = [(key, int(begin * SECOND_NS), int(end * SECOND_NS)) for key, (begin, end) in holds]
    count = sum(
        sent and any((key == other or not by_key) and since < end and begin < until for other, (since, until) in holds)
        for key, (begin, end), sent in requests
    )
    assert contended(events.operations(), [*held, ("a", 5, 5)], **{} if by_key else {"by_key": False}) == count


def test_an_error_of_unknown_outcome_is_no_contention():
    """A request that waited until its timeout is."""
    events = [
        history([Did("acquire", "a", kind="info", begin=1, end=2, error=why)]) for why in ("503", "timed out", None)
    ]
    assert [contended(each.operations(), [("a", 0, 3 * SECOND_NS)]) for each in events] == [0, 1, 1]


class Counts:
    name = "mine"

    def __init__(self, **situations):
        self.situations = situations

    def check(self, history):
        return Verdict(status="valid", proved=("All was well.",), situations=self.situations)


RUN_OF_TWELVE = history(
    [
        *(Did(("write", "read")[at % 2], "k", 1, "ok", 1, at, at + 0.5) for at in range(12)),
        Did(END, begin=NO_CALL, end=20, process=RUN),
    ]
)


@pytest.mark.parametrize(
    ("situations", "of_run", "verdict", "results"),
    [
        ({"races": 2, "expiries": 1}, True, "valid", [("passed", True)]),
        ({"races": 2, "expiries": 0}, True, "valid", [("passed", True), ("not checked", False)]),
        ({"races": 0, "expiries": 1}, True, "unknown", [("not checked", True)]),
        ({"races": 0}, False, "valid", [("passed", True)]),
        ({"races": 2, "expiries": 0}, False, "valid", [("passed", True)]),
        ({}, True, "valid", [("passed", True)]),
    ],
)
def test_a_run_needs_the_first_situation_and_names_the_others_that_it_missed(situations, of_run, verdict, results):
    """An imported history needs none, and neither does a user's checker that counts none."""
    summary = judge(RUN_OF_TWELVE, [Counts(**situations)], of_run=of_run)
    mine = [check for check in summary.checks if check.name == "mine"]
    assert (summary.verdict, [(check.result, check.required) for check in mine]) == (verdict, results)
    assert bool(summary.proved) == (verdict == "valid")
    if verdict == "valid":
        assert mine[0].counts == (situations if any(situations.values()) else {"operations": 12})


@pytest.mark.parametrize("name", [*workloads.every()])
def test_no_checker_of_a_workload_passes_by_default(name):
    """Each one counts situations, or lists its checks, or withholds the verdict, when nothing happened."""
    for checker in workloads.make(name, {}).checkers():
        verdict = checker.check(history([Did(END, begin=NO_CALL, end=1, process=RUN)]))
        assert verdict.situations or verdict.checks or verdict.status != "valid", checker.name
        assert not any(verdict.situations.values())


@pytest.mark.parametrize("name", [name.replace(":N", ":2") for name in MODEL_NAMES])
def test_no_checker_of_a_model_passes_by_default(name):
    """A run may be checked against any model."""
    verdict = checker_for(name).check(history([Did(END, begin=NO_CALL, end=1, process=RUN)]))
    assert verdict.situations or verdict.status != "valid"


def test_a_request_that_the_client_refuses_itself_is_not_contended():
    """The lock workload does not send a request for a lock that it holds, so the server cannot have erred."""
    events = history([Did("acquire", "a", kind="fail", begin=1, end=2, error="this client holds it already")])
    assert contended(events.operations(("acquire",)), [("a", 0, 3 * SECOND_NS)]) == 0


@pytest.mark.parametrize(
    ("first", "second", "count"),
    [
        ("write ok", "read ok", 1),
        ("write fail", "read ok", 0),
        ("write ok", "read fail", 0),
        ("read ok", "write ok", 0),
    ],
)
def test_only_a_successful_read_after_a_successful_write_counts(first, second, count):
    steps = enumerate([first.split(), second.split()])
    events = history(Did(f, "k", kind=kind, begin=at, end=at + 0.5) for at, (f, kind) in steps)
    assert reads_after_writes(events) == {"reads_after_a_write": count}


def test_a_hold_of_another_key_counts_only_for_a_request_that_may_get_any():
    requests = [*history([Did("acquire", "a", kind="fail", begin=1, end=2)]).operations()]
    held = [("b", 0, 3 * SECOND_NS)]
    assert (contended(requests, held), contended(requests, held, by_key=False)) == (0, 1)
