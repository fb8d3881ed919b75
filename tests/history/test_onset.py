"""When an anomaly began, and which faults came just before."""

import pytest

from kingslayer.history.history import History
from kingslayer.history.onset import onset
from kingslayer.history.op import Op
from kingslayer.history.verdict import Anomaly, Blame

S = 10**9
PANIC = {"log": "server.log", "pattern": "panic", "line": "panic: x", "at": 500}


def fault(number, begin_s, end_s, **told):
    kind = {"kind": "kill"}
    return [
        (begin_s, "nemesis", "invoke", "inject", None, number, kind),
        (begin_s, "nemesis", "ok", "inject", None, number, kind | told),
        (end_s, "nemesis", "invoke", "heal", None, number, kind),
        (end_s, "nemesis", "ok", "heal", None, number, kind),
    ]


def call(process, begin_s, end_s, outcome="ok"):
    return [(begin_s, process, "invoke", "read", f"n{process}"), (end_s, process, outcome, "read", f"n{process}")]


FAULTS = [event for number in range(6) for event in fault(number, 10 * number + 2, 10 * number + 5)]


def found(witness, others=FAULTS, blamed=None):
    """Return the times in seconds, the node and the numbers of the faults."""
    events = sorted([*others, *witness], key=lambda event: event[0])
    history = History([Op(at, time_s * S, *rest) for at, (time_s, *rest) in enumerate(events)]).upgraded()
    blame = {"blame": Blame(events.index(blamed))} if blamed else {}
    anomaly = Anomaly(checker="", kind="", summary="", witness=tuple(map(events.index, witness)), **blame)
    right_ns, wrong_ns, node, faults = onset(anomaly, history)
    return right_ns and right_ns / S, wrong_ns / S, node, [each.fault for each in faults]


def test_the_nearest_faults_come_first():
    """A fault that began after the wrong answer is no suspect."""
    assert found([*call(1, 32, 33), *call(2, 35, 36)]) == (33, 36, "n2", [3, 2, 1])


def test_a_late_read_points_to_the_fault_after_the_write():
    """The faults before that write come last."""
    assert found([*call(1, 10, 11), *call(2, 59, 60)]) == (11, 60, "n2", [1, 5, 2])


def test_the_blamed_operation_is_the_wrong_one():
    """The blamed operation need not end last, and it may have failed."""
    wrong = call(2, 13, 14, "fail")
    assert found([*call(1, 6, 7), *wrong, *call(3, 13, 44)], blamed=wrong[0]) == (7, 14, "n2", [1, 0])


def test_a_crash_has_the_time_of_the_end():
    """Its event comes at the end of the run."""
    assert found([(70, "ended:n1", "ok", "ended", "n1", None, {"time_ns": 13 * S})]) == (None, 13, "n1", [1, 0])


@pytest.mark.parametrize(
    ("ends", "wrong_s"),
    [
        ([{"time_ns": 13 * S, "born_ns": 0}, {"time_ns": 24 * S, "born_ns": 0, "alarm": "panic: x"}], 24),
        ([{"time_ns": 3 * S}, {"time_ns": 13 * S}, {"time_ns": 24 * S}], 13),
        ([], 32),
    ],
)
def test_a_logged_line_is_dated_by_the_sizes_of_the_log_and_the_ends_of_the_server(ends, wrong_s):
    """The line was written between the faults at 12 s and at 32 s. Earlier releases recorded no alarm with an end."""
    faults = [*fault(0, 12, 15, logs={"n1/server.log": 500}), *fault(1, 32, 35, logs={"n1/server.log": 501})]
    others = [*faults, *((69, "ended:n1", "ok", "ended", "n1", None, end) for end in ends)]
    assert found([(70, "log:n1", "ok", "log", "n1", None, PANIC)], others)[1] == wrong_s


def test_without_a_witness_the_last_faults_are_the_suspects():
    """Nothing is known of the node."""
    assert found([]) == (None, 55, None, [5, 4, 3])
