"""Each part of the model of a takeover: the log that it explains, the one that it cannot, and the missing fact."""

import pytest

from kingslayer.api.stated_work import StatedWork
from kingslayer.checkers.elections.work import SingleWorker, provable_burst_s
from kingslayer.history.op import WORK
from tests.checkers.elections.test_work import LOOK_S, TWO, with_effects
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, history
from tests.wording import gives

TWICE = "job started twice"
CUT = with_effects("service-cut", 5.1, 16, "cuts-links", "loses-service")
PAUSE = with_effects("pause", 5.1, 16, "pauses", "loses-lease")
KILL = with_effects("kill", 5.1, 16, "kills", "restarts")


def look(node, at_s, jobs=(), lines=1):
    value = {"since_ns": round((at_s - LOOK_S) * SECOND_NS), "line": "working", "lines": len(jobs) or lines}
    return Did(WORK, None, None, "ok", value | {"jobs": [*map(str, jobs)]}, NO_CALL, at_s, f"{WORK}:{node}", node)


def works(node, begin_s, end_s, name=None):
    """Return a line for each half second. `name` makes a job's name of the number of that half second."""
    steps = range(round(2 * begin_s), round(2 * end_s))
    offset_s = 0.2 if node == "n2" else 0.0
    return [look(node, step / 2 + offset_s, [name(step)] if name else ()) for step in steps]


def takeover(name=None, old_until_s=5):
    return [works("n1", 1, old_until_s, name and (lambda step: name("n1", step))), successor(name)]


def successor(name):
    return works("n2", 8, 30, name and (lambda step: name("n2", step)))


def due(_, step):
    return 1_800_000_000 + step


def own_id(node, step):
    return f"{node}-{step}-f3a9"


def judge(*parts, lease=True, job_s=None, takeover_s=0.0, **stated):
    checker = SingleWorker(job_s=job_s, stated=StatedWork(**stated), has_lease=lease, takeover_s=takeover_s)
    return checker.check(history([*parts]))


def answer(*parts, **facts):
    """Return the kinds of the anomalies, or else the first key that an unknown verdict asks for, or "valid"."""
    verdict = judge(*parts, **facts)
    if verdict.status == "unknown":
        keys = ("[lease]", "job_s", "batch", "retries =", "buffered", "shared_jobs")
        return min((key for key in keys if key in verdict.reasons[0]), key=verdict.reasons[0].index)
    return ", ".join(sorted(anomaly.kind for anomaly in verdict.anomalies)) or "valid"


@pytest.mark.parametrize(
    ("fault", "lines", "stated", "expected"),
    [
        (PAUSE, 2, {}, "valid"),
        (PAUSE, 22, {}, TWO),  # a paused node cannot have filled a buffer
        (PAUSE, 22, {"buffered": True}, TWO),
        (PAUSE, 22, {"batch": 20}, "valid"),
        (PAUSE, 5, {}, "batch"),
        (CUT, 10, {}, "buffered"),
        (CUT, 10, {"buffered": True}, "valid"),
        (CUT, 10, {"buffered": False}, TWO),
        (CUT, 24, {"buffered": True}, TWO),
    ],
)
def test_the_lines_of_one_look_are_counted(fault, lines, stated, expected):
    assert answer(*takeover(), [look("n1", 16.1, lines=lines)], fault, **stated) == expected


@pytest.mark.parametrize("takeover_s", [1, 3, 12])
def test_a_hang_of_the_planned_length_proves_its_burst(takeover_s):
    """The old leader works all the time, and its lines arrive at the heal."""
    heal_s = 5.1 + takeover_s + provable_burst_s(0.5, takeover_s)
    hang = with_effects("service-cut", 5.1, heal_s, "cuts-links", "loses-service")
    burst = [look("n1", heal_s + 0.05, lines=int(2 * (heal_s - 5)))]
    assert answer(works("n1", 1, 5), works("n2", 5 + takeover_s, 50), burst, hang) == TWO


def test_a_burst_is_no_proof_if_its_node_has_taken_over_again():
    work = [works("n1", 1, 5), works("n2", 8, 16.5), [look("n1", 16.1, lines=22)], works("n1", 17, 30)]
    assert answer(*work, PAUSE) == "valid"


def test_late_jobs_beyond_one_round_have_started_twice():
    def late(count):
        return [look("n1", 16.1, [due("n1", step) for step in range(31 - count, 31)])]

    assert answer(*takeover(due), late(2), PAUSE) == "valid"
    assert answer(*takeover(due), late(2), PAUSE, lease=False) == "[lease]"
    assert answer(*takeover(due), late(2), PAUSE, lease=False, shared_jobs=True) == TWICE
    assert answer(*takeover(due), late(12), PAUSE) == TWICE


@pytest.mark.parametrize(
    ("until_s", "facts", "expected"),
    [
        (28, {}, TWO),
        (15, {}, "batch"),
        (15, {"batch": 1}, TWO),
        (15, {"batch": 16}, "valid"),
        (15, {"lease": False}, "[lease]"),
        (15, {"lease": False, "shared_jobs": True}, "valid"),
    ],
)
def test_names_that_never_repeat_hide_no_second_leader(until_s, facts, expected):
    cut = with_effects("service-cut", 5.1, 30, "cuts-links", "loses-service")
    assert answer(*takeover(own_id, until_s), cut, **facts) == expected


@pytest.mark.parametrize(
    ("first_of_successor", "stated", "expected"),
    [(150, {}, "batch"), (151, {}, "batch"), (150, {"batch": 40}, "valid"), (10, {}, TWO)],
)
def test_job_numbers_below_the_successors_only_suggest_a_batch(first_of_successor, stated, expected):
    def number(node, step):
        return 100 + step if node == "n1" else first_of_successor + step - 16

    assert answer(*takeover(number, old_until_s=25), CUT, **stated) == expected


def test_without_a_lease_nodes_may_share_jobs_with_due_times():
    shared = [works(node, 1, 20, lambda step, node=node: due(node, 2 * step + (node == "n2"))) for node in ("n1", "n2")]
    assert (answer(*shared, lease=False), answer(*shared, batch=1)) == ("valid", TWO)


@pytest.mark.parametrize(
    ("count", "facts", "expected"),
    [
        (2, {}, "valid"),
        (8, {}, "job_s"),
        (8, {"job_s": 1}, TWICE),
        (8, {"batch": 2}, TWICE),
        (8, {"batch": 8}, "valid"),
    ],
)
def test_only_running_jobs_are_retried(count, facts, expected):
    retries = [look("n2", 8.0, [due("n1", step) for step in range(10 - count, 10)])]
    assert answer(*takeover(due), retries, KILL, **facts) == expected


def test_jobs_that_start_twice_without_a_fault_are_an_anomaly():
    assert answer([look("n1", step / 2, [step, step]) for step in range(2, 20)]) == TWICE


def test_numbers_that_begin_anew_may_be_each_nodes_own():
    counted = takeover(lambda node, step: step if node == "n1" else step - 15)
    assert (answer(*counted, KILL, job_s=1), answer(*counted, KILL, job_s=1, shared_jobs=True)) == (
        "shared_jobs",
        TWICE,
    )


@pytest.mark.parametrize(("takeover_s", "expected"), [(20, TWICE), (3, "valid")])
def test_a_brief_delay_causes_no_retry(takeover_s, expected):
    delay = with_effects("statement", 5.1, 9, "loses-service", action="delay", hold_ms=2500)
    assert answer(works("n1", 1, 9, str), [look("n2", 7.7, ["11"])], delay, takeover_s=takeover_s) == expected


@pytest.mark.parametrize(
    ("work", "words"),
    [
        ([works("n1", 1, 15), works("n2", 8, 30)], ("old leader n1", "successor n2")),
        ([works("n1", 1, 5), works("n2", 8, 30), works("n1", 16.5, 30)], ("old leader n1", "successor n2")),
        ([works("n2", 1, 30), works("n1", 8, 15)], ("standby n1", "leader n2")),
    ],
)
def test_the_anomaly_blames_the_first_action_of_the_wrong_node(work, words):
    judged = history([*work, CUT])
    (anomaly,) = SingleWorker().check(judged).anomalies
    assert gives(anomaly.summary, *words)
    assert judged.events[anomaly.blame.event].node == "n1"
    assert anomaly.blame.event == anomaly.witness[1]


def test_of_two_starts_that_of_the_old_leader_is_blamed_although_it_came_first():
    judged = history([*takeover(due, old_until_s=10), CUT])
    (anomaly,) = SingleWorker().check(judged).anomalies
    assert gives(anomaly.summary, "n1 was the old leader", "n2 its successor")
    assert judged.events[anomaly.blame.event].node == "n1"


@pytest.mark.parametrize(
    ("stated", "expected"), [({}, "retries ="), ({"retries": False}, TWICE), ({"retries": True}, "valid")]
)
def test_a_batch_alone_lets_no_job_start_on_both_nodes(stated, expected):
    missed = [look("n1", 16.1, [due("n1", step) for step in range(19, 31)])]
    assert answer(*takeover(due), missed, PAUSE, batch=16, **stated) == expected


def test_a_successor_may_retry_the_batch_that_an_old_leader_still_finishes():
    drained = works("n1", 16.5, 20.5, lambda step: step - 17)
    work = [works("n1", 1, 5, str), works("n2", 8, 30, str), drained]
    assert answer(*work, PAUSE, batch=8, retries=True) == "valid"
    assert answer(*work, PAUSE, batch=2, retries=True) == TWICE


@pytest.mark.parametrize(("kill_s", "expected"), [(22, "batch"), (28, "valid")])
def test_a_long_overlap_is_a_batch_only_if_it_stops_by_itself(kill_s, expected):
    kill = [event._replace(key=1) for event in with_effects("kill", kill_s, 29, "kills")]
    assert answer(*takeover(own_id, 22), CUT, kill, batch=100) == expected


@pytest.mark.parametrize("name", ["s3-sync-{}", "{}.job", "run{:04}"])
def test_a_count_of_its_own_is_seen_in_any_name(name):
    counted = takeover(lambda node, step: name.format(step if node == "n1" else step - 15))
    assert answer(*counted, KILL, job_s=1) == "shared_jobs"
