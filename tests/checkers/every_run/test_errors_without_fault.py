"""Errors, as the promise `no_errors` and a user's own promise see them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from kingslayer import History, Op, Operation, Primitive
from kingslayer.checkers.every_run.errors import NoErrors
from kingslayer.checkers.own.reading import read_requests
from kingslayer.primitives.requests import Requests
from tests.checkers.histories import history
from tests.contract.behaviours import struck

ENDS = {
    "ok": {"type": "ok", "value": {"id": 7}},
    "no": {"type": "fail", "observed": None},
    "500": {"type": "info", "error": "status 500"},
    "timeout": {"type": "info", "error": "timed out"},
    "listed": {"type": "fail", "error": "status 503"},
    "unsent": {"type": "fail", "error": "no connection"},
}


def answered(*ends, fault_s=None):
    """Return a history with one request at 20 s, one at 40 s, and so on."""
    events = [*history([struck("kill", fault_s)]).events] if fault_s else []
    for process, end in enumerate(ends, 1):
        common = {"index": 0, "process": process, "f": "next", "key": "k", "node": "n1"}
        events.append(Op(time=process * 20 * 10**9, type="invoke", **common))
        events.append(Op(time=process * 20 * 10**9 + 1000, **ENDS[end], **common))
    events.sort(key=lambda event: event.time)
    return History([replace(event, index=index) for index, event in enumerate(events)])


@pytest.mark.parametrize(("fault_s", "status"), [(None, "invalid"), (45, "invalid"), (35, "valid")])
def test_only_an_earlier_fault_excuses_an_error(fault_s, status):
    assert NoErrors().check(answered("ok", "500", fault_s=fault_s)).status == status


@given(st.lists(st.sampled_from([*ENDS]), min_size=1, max_size=6))
def test_exactly_the_errors_of_a_node_that_has_served_are_anomalies(ends):
    is_wrong = "ok" in ends and "500" in ends[ends.index("ok") :]
    assert (NoErrors().check(answered(*ends)).status == "invalid") == is_wrong


def test_a_promise_sees_each_error_and_whether_a_fault_was_near():
    requests = Requests(read_requests(answered(*ENDS, fault_s=75), Primitive("ids", {"next": Operation()})))
    errors = [(request.error, request.near_fault) for request in requests.errors("next")]
    assert errors == [("status 500", False), ("timed out", True), ("status 503", False)]
    assert [request.outcome for request in requests] == ["ok", "refused", "unknown", "unknown"]
    assert requests[0].result.id == requests[0].result["id"] == 7
