"""The serving clock after the faults: outages, a cluster that stays stuck, and starved tests."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET

from kingslayer.checkers.every_run.availability import Availability
from kingslayer.checkers.every_run.serving import healthy_periods
from kingslayer.checkers.every_run.starvation import Starvation
from kingslayer.history.op import FINAL, RUN
from tests.checkers.histories import Did, fault, history, stall

NODES = ["n1", "n2", "n3"]
RESTART = fault("kill", 2, 3, NODES)
"""The clock starts at second 4."""
ERROR = {"kind": "info", "error": "500", "failure": "error"}
REFUSAL = {"kind": "fail", "error": "429 quota", "failure": "refused"}
REDIRECT = {"kind": "fail", "error": "421", "failure": "not-leader"}


def requests(down=(), *, until_s=40, f="write", at=NODES, nodes=NODES, failure=ERROR):
    """Two requests a second on each node. They fail `at` some nodes in the seconds `down`."""
    done = []
    for half in range(2 * until_s):
        for node in nodes:
            request = Did(f, "k", 1, "ok", 1, half / 2 + 0.1, half / 2 + 0.2, node=node)
            is_failed = half // 2 in down and node in at
            done.append(request._replace(answer=UNSET, **failure) if is_failed else request)
    return done


def checked(*parts, is_promised=True, **arguments):
    checker = Availability(NODES, ["write"], 1, is_promised, operations=["write", "read"], **arguments)
    return checker.check(history(parts))


def kinds(*parts, **arguments):
    return [anomaly.kind for anomaly in checked(*parts, **arguments).anomalies]


OUTAGE = range(3, 28)


@pytest.mark.parametrize(
    ("parts", "expected"),
    [
        pytest.param([RESTART, *requests(OUTAGE)], ["outage"], id="25 s after a restart"),
        pytest.param([fault("membership", 2, 3, ["n3"]), *requests(OUTAGE)], ["outage"], id="after a new member"),
        pytest.param([RESTART, *requests(range(10, 30))], ["outage"], id="it begins later"),
        pytest.param([RESTART, *requests(OUTAGE, failure=REFUSAL)], ["outage"], id="declared failures"),
        pytest.param([RESTART, *requests(), *requests(OUTAGE, f="read")], ["outage"], id="only reads fail"),
        pytest.param([RESTART, *requests(range(3, 35), at=["n2"])], ["outage"], id="one node fails"),
        pytest.param([RESTART, *requests(range(3, 11))], [], id="a few failovers"),
        pytest.param([RESTART, *requests(range(3, 23), at=["n2"])], [], id="one node catches up"),
        pytest.param([RESTART, *requests(range(3, 39), at=["n2"], failure=REDIRECT)], [], id="a former leader"),
        pytest.param([RESTART, *requests(range(10, 30), failure=REFUSAL)], [], id="a quota"),
        pytest.param(
            [RESTART, fault("kill", 15, 16, ["n3"], number=1), *requests(range(10, 38), failure=REFUSAL)],
            [],
            id="a quota that outlasts the next fault",
        ),
        pytest.param([fault("pause", 2, 14, NODES), *requests(range(2, 28))], [], id="backoff after a long fault"),
        pytest.param([fault("clock", 2, 3, NODES), *requests(OUTAGE)], [], id="a lease from a wrong clock"),
        pytest.param([RESTART, *requests(OUTAGE, nodes=NODES[:2])], [], id="n3 was never asked"),
        pytest.param([RESTART, *requests(OUTAGE), stall(8, 24)], [], id="a stall stops the clock"),
        pytest.param([RESTART, *requests(OUTAGE), stall(20, 21)], ["outage"], id="a late stall erases nothing"),
        pytest.param([fault("kill", 2, 3, NODES, heal="info"), *requests(OUTAGE)], [], id="no verified heal"),
    ],
)
def test_an_outage_that_ends_is_an_anomaly_only_with_the_promise(parts, expected):
    assert kinds(*parts) == expected
    assert checked(*parts, is_promised=False).status == "valid"


def test_an_outage_that_breaks_no_promise_is_a_note():
    for verdict in (
        checked(RESTART, *requests(OUTAGE), is_promised=False),
        checked(RESTART, *requests(OUTAGE), holds_s=30),
    ):
        assert verdict.status == "valid"
        assert "succeeded on any node from" in verdict.reasons[0]


def test_a_cluster_gets_as_long_to_restart_as_it_took_to_boot():
    assert kinds(RESTART, *requests(OUTAGE), boot_s=20) == []


def test_servers_may_keep_an_old_address_for_thirty_seconds():
    effects = {"effects": ["restarts", "kills", "changes-names"]}
    moved = [did._replace(value=did.value | effects, answer=did.answer | effects) for did in fault("move", 2, 3, NODES)]
    assert kinds(moved, *requests(range(3, 34))) == []
    assert kinds(moved, *requests(range(3, 60), until_s=70)) == ["outage"]


@pytest.mark.parametrize(("nameless", "majorities"), [("n1", [["n2", "n3"]]), ("n2", [])])
def test_a_majority_needs_no_name_of_a_dead_node(nameless, majorities):
    parts = [fault("move", 2, 30, ["n1"]), fault("dns", 2, 30, [nameless], number=1), *requests(until_s=30)]
    assert [period.majority for period in healthy_periods(history(parts), NODES)] == majorities


def test_the_clock_stands_still_while_nobody_asks():
    sparse = [request for request in requests(OUTAGE) if not 7 < request.begin < 25]
    assert kinds(RESTART, *sparse) == []


def test_a_longer_time_without_requests_hides_no_outage():
    with_break = [request for request in requests(OUTAGE, until_s=70) if not 30 < request.begin < 65]
    assert kinds(RESTART, *with_break) == ["outage"]


@pytest.mark.parametrize(("waited_s", "expected"), [(1, []), (3, ["outage"])])
def test_only_a_patient_timeout_counts(waited_s, expected):
    """The nodes report their status throughout."""
    timeouts = requests(OUTAGE, failure={"kind": "info", "error": "timed out", "failure": "timeout"})
    timeouts = [did._replace(end=did.begin + waited_s) if did.kind == "info" else did for did in timeouts]
    value = {"role": "follower", "term": 1}
    statuses = [
        Did("status", None, None, "ok", value, at, at + 0.1, f"status:{n}", n) for at in range(40) for n in NODES
    ]
    assert kinds(RESTART, *timeouts, *statuses) == expected


@pytest.mark.parametrize(
    ("until_s", "back_s", "arguments", "expected"),
    [
        pytest.param(70, 70, {}, ["stuck"], id="it never serves again"),
        pytest.param(50, 50, {}, [], id="the history ends too soon"),
        pytest.param(70, 69, {}, [], id="it serves in the end"),
        pytest.param(70, 70, {"holds_s": 60}, [], id="long holds"),
    ],
)
def test_a_cluster_that_stays_down_is_stuck_without_any_promise(until_s, back_s, arguments, expected):
    parts = [RESTART, *requests(range(3, back_s), until_s=until_s)]
    assert kinds(*parts, is_promised=False, **arguments) == expected


def test_the_last_phase_judges_a_stuck_cluster_if_there_is_one():
    last_phase = Did(FINAL, None, {}, "ok", None, 60, 70, RUN)
    assert kinds(RESTART, *requests(range(3, 70), until_s=70), last_phase) == []


@given(st.sets(st.integers(3, 39), max_size=6))
def test_the_clock_agrees_with_a_count_of_seconds(up):
    """Eight failovers without a success are an outage. Requests come twice a second, so 8 s is left out as a tie."""
    down = set(range(3, 40)) - up
    runs = "".join("x" if second in down else " " for second in range(4, 40)).split()
    longest_s = max(map(len, runs), default=0)
    assert kinds(RESTART, *requests(down, until_s=42)) == (["outage"] if longest_s > 8 else [])


@pytest.mark.parametrize(
    ("parts", "is_starved"),
    [
        pytest.param(requests(range(5, 40), failure=REFUSAL), True, id="a quota"),
        pytest.param(requests(range(30, 40), failure=REFUSAL), False, id="most requests got through"),
        pytest.param([fault("kill", 5, 39), *requests(range(5, 40))], False, id="a fault explains it"),
        pytest.param(requests(range(40), at=["n2", "n3"]), False, id="followers turn everything away"),
        pytest.param(requests(range(5, 40), f="try_acquire", failure=REFUSAL), False, id="the lock may be taken"),
    ],
)
def test_a_starved_test_names_the_answer_and_stays_valid(parts, is_starved):
    verdict = Starvation(["write", "try_acquire"]).check(history(parts))
    assert verdict.status == "valid"
    assert [reason.endswith("429 quota") for reason in verdict.reasons] == [True] * is_starved
