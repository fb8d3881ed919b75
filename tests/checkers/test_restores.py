"""A declared restore excuses the data's step back, and nothing else."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.checkers import checker_for
from kingslayer.checkers.every_run.divergence import Divergence
from kingslayer.checkers.every_run.durability import Durability
from kingslayer.checkers.every_run.single_leader import SingleLeader
from kingslayer.harness.run.judge import judge
from kingslayer.history.checks import CheckResult
from tests.checkers.histories import NEVER, NO_CALL, Did, history, status


def restore(begin, end, kind="ok", **named):
    value = {"nodes": ["n1"], "text": "the data goes back", **named}
    return Did("step", "restoring", value, kind, value, begin, end, "test")


def backup(begin, end):
    value = {"nodes": ["n1"], "text": "a backup is taken", "backup": 1}
    return Did("step", "backing_up", value, "ok", value, begin, end, "test")


def write(value, at, end=None, kind="ok", f="write"):
    return Did(f, "x", value, kind, value, at, end or at + 0.5)


def cas(old, new, at, kind="ok"):
    return write([old, new], at, kind=kind, f="cas")


def read(value, at, end=None):
    return Did("read", "x", None, "ok", value, at, end or at + 0.5)


def judged(parts, model="cas-register", **arguments):
    return judge(history(parts), [checker_for(model)], of_run=False, **arguments)


BEFORE = [write(1, 1), cas(1, 2, 2), write(3, 3), read(3, 4)]
RESTORE = restore(10, 20)


def another_key_is_back(value=1, f="write"):
    return [part._replace(key="y") for part in (write(1, 0.1, f=f), read(value, 28), read(value, 48))]


@pytest.mark.parametrize(
    ("valid", "invalid"),
    [
        ([read(1, 21), read(1, 22)], [read(1, 21), read(2, 22)]),
        ([read(2, 21)], [read(9, 21)]),
        ([read(None, 21), read(None, 22)], [read(None, 21), read(1, 22)]),
        ([read(3, 21), read(3, 22)], [read(3, 21), read(None, 22)]),
        ([read(1, 21), write(4, 22), read(4, 23)], [read(1, 21), write(4, 22), read(1, 23)]),
        ([write(4, 22), read(4, 23)], [write(4, 22), read(1, 23)]),
        ([write(1, 21), write(2, 22), read(2, 23)], [write(1, 21), write(2, 22), read(1, 23)]),
        ([cas(2, 4, 21), read(4, 22)], [cas(2, 4, 21), read(2, 22)]),
        ([cas(2, 4, 21, "info"), read(4, 22)], [cas(9, 4, 21, "info"), read(4, 22)]),
        ([write(5, 12), read(5, 21)], [write(5, 12), write(6, 21), read(5, 22)]),
        ([write(5, 19, 23), read(1, 21), read(5, 24)], [write(5, 19, 23, "fail"), read(1, 21), read(5, 24)]),
        ([write(5, 5, kind="info"), read(1, 21), read(5, 22)], [write(5, 5), read(1, 21), read(5, 22)]),
        ([read(1, 9, 11), read(1, 21)], [read(1, 9), read(1, 21)]),
        ([read(1, 12), read(3, 13), read(2, 21)], [read(1, 22), read(3, 23), read(2, 21)]),
        ([read(2, 21), restore(30, 40), read(3, 41)], [read(2, 21), read(3, 29), restore(30, 40), read(3, 41)]),
    ],
)
def test_a_register_may_begin_an_era_with_any_one_of_its_old_values(valid, invalid):
    assert judged([*BEFORE, RESTORE, *valid, *another_key_is_back()]).verdict == "valid"
    assert judged([*BEFORE, RESTORE, *invalid]).verdict == "invalid"


@pytest.mark.parametrize(("model", "f"), [("append", "append"), ("set", "add")])
@pytest.mark.parametrize(
    ("valid", "invalid"),
    [
        ([[1], [1]], [[1], [1, 2]]),
        ([[], 4, [4]], [[], 4, []]),
        ([[1], 4, [1, 4]], [[1], 4, [4]]),
        ([[1, 2]], [[1, 9]]),
        ([[1], 2, [1, 2]], [[1], 2, [1]]),
    ],
)
def test_a_list_may_begin_an_era_without_its_newer_elements(model, f, valid, invalid):
    """A number is an addition, and a list is a read."""
    before = [write(1, 1, f=f), write(2, 2, f=f), read([1, 2], 3), RESTORE]
    for steps, verdict in ((valid, "valid"), (invalid, "invalid")):
        after = [read(step, at) if type(step) is list else write(step, at, f=f) for at, step in enumerate(steps, 21)]
        assert judged([*before, *after, *another_key_is_back([1], f)], model).verdict == verdict


@pytest.mark.parametrize(
    ("model", "f", "found"), [("cas-register", "write", None), ("append", "append", []), ("set", "add", [])]
)
def test_a_restore_that_brings_nothing_back_is_never_valid(model, f, found):
    parts = [write(1, 1, f=f), backup(5, 6), read(found, 21), read(found, 22)]
    assert judged([*parts, RESTORE], model).verdict == "unknown"
    assert judged([*parts, restore(10, 20, backup=1)], model).verdict == "invalid"


@pytest.mark.parametrize(
    ("model", "f", "valid", "invalid"),
    [
        ("cas-register", "write", [2, 3, 4], [None, 1]),
        ("append", "append", [[1, 2], [1, 2, 3]], [[1], [2]]),
        ("set", "add", [[1, 2], [1, 2, 3]], [[1], [2, 3]]),
    ],
)
def test_a_named_backup_has_all_that_was_acknowledged_before_it_began(model, f, valid, invalid):
    parts = [*(write(number, number, f=f) for number in (1, 2, 3, 4)), backup(3.2, 3.8), restore(10, 20, backup=1)]
    assert {judged([*parts, read(found, 21)], model).verdict for found in valid} == {"valid"}
    assert {judged([*parts, read(found, 21)], model).verdict for found in invalid} == {"invalid"}


def test_the_proof_of_a_later_anomaly_has_the_events_of_the_whole_history():
    parts = [*BEFORE, RESTORE, write(4, 22), read(1, 23)]
    (anomaly,) = judged(parts).anomalies
    witness = [history(parts).events[index] for index in anomaly.witness]
    assert anomaly.kind == "stale read"
    assert {(op.f, op.value) for op in witness if op.type == "ok"} >= {("write", 4), ("read", 1)}


def event(f, node, at, value, key=None):
    return Did(f, key, None, "ok", value, NO_CALL, at, f"{f}:{node}", node)


def digest(node, at, text):
    return event("digest", node, at, {"at": 7, "digest": text}, "logged")


def canary(state, at):
    return event("canary", "n1", at, {"what": "key", "state": state}, "canary1")


@pytest.mark.parametrize(
    ("checker", "first", "second"),
    [
        (SingleLeader(), lambda at: status("n1", at, at, "follower", 5), lambda at: status("n1", at, at, "leader", 2)),
        (SingleLeader(), lambda at: status("n1", at, at, "leader", 2), lambda at: status("n2", at, at, "leader", 2)),
        (Divergence(), lambda at: digest("n1", at, "a"), lambda at: digest("n2", at, "b")),
        (Durability(), lambda at: canary("stored", at), lambda at: canary("missing", at)),
    ],
    ids=["term", "leaders", "digests", "canary"],
)
def test_the_nodes_are_compared_only_within_an_era(checker, first, second):
    def anomalies(first_at, second_at):
        return checker.check(history([RESTORE, first(first_at), second(second_at)])).anomalies

    assert anomalies(1, 2)
    assert anomalies(21, 22)
    assert not any(anomalies(*times) for times in [(1, 21), (1, 11), (11, 21)])


# The three laws

STEPS = st.lists(
    st.tuples(
        st.sampled_from(["read", "write", "cas"]),
        st.sampled_from([None, 1, 2, 3]),
        st.integers(1, 3),
        st.sampled_from(["ok", "ok", "ok", "info"]),
        st.tuples(st.sampled_from([0.1, 1.3, 2.6]), st.sampled_from([0.1, 1.3, 2.6])),
    ),
    min_size=1,
    max_size=12,
)


def served(steps, goes_back_at=NEVER, backup_at=0):
    """Return the operations of a correct register, whose steps take effect at the times 10, 11, and so on."""
    values = [None]
    parts = []
    for number, (f, old, new, outcome, (early, late)) in enumerate(steps):
        value = values[min(backup_at, number)] if number == goes_back_at else values[-1]
        times = (10 + number - early, 10 + number + late)
        if f == "read":
            parts.append(read(value, *times))
        elif f == "cas" and old != value:
            parts.append(Did(f, "x", [old, new], "fail" if outcome == "ok" else outcome, value, *times))
        else:
            parts.append(write([old, new] if f == "cas" else new, *times, outcome, f))
            value = new
        values.append(value)
    return parts


@given(STEPS, st.integers(0, 11), st.integers(0, 11), st.sampled_from([0.05, 2]))
def test_a_correct_restore_under_load_is_never_accused(steps, goes_back_at, backup_at, margin):
    declared = restore(9.5 + goes_back_at - margin, 9.5 + goes_back_at + margin)
    assert not judged([declared, *served(steps, goes_back_at, backup_at)]).anomalies


@given(STEPS, st.integers(0, 11), st.integers(1, 11), st.sampled_from([0.05, 2]))
def test_a_correct_restore_of_a_named_backup_is_never_accused(steps, backup_at, later, margin):
    goes_back_at = backup_at + later
    taken = backup(9.4 + backup_at - margin, 9.6 + backup_at)
    declared = restore(9.45 + goes_back_at, 9.5 + goes_back_at + margin, backup=1)
    assert not judged([taken, declared, *served(steps, goes_back_at, backup_at)]).anomalies


@given(STEPS, st.sampled_from([0, 50]), st.sampled_from([None, 7]))
def test_a_restore_loses_no_anomaly_that_lies_wholly_before_or_after_it(steps, at, old):
    stale = [write(7, at), write(8, at + 1), read(old, at + 2)]
    assert judged([restore(12, 14), *served(steps, 3), *stale]).verdict == "invalid"


@pytest.mark.parametrize(("value", "is_excused"), [(2, True), (3, False)])
def test_the_verdict_names_a_restore_that_it_has_needed_as_an_excuse(value, is_excused):
    summary = judged([*BEFORE, RESTORE, read(value, 21)])
    assert (CheckResult.EXCUSED in {check.result for check in summary.checks}) == is_excused


@pytest.mark.parametrize(
    "parts",
    [[restore(10, NEVER), read(1, 21)], [restore(10, 20, "fail"), read(1, 21)], [RESTORE, write(4, 21)]],
    ids=["never ended", "failed", "never read"],
)
def test_the_verdict_is_unknown_unless_the_restore_was_finished_and_its_data_read(parts):
    assert judged([*BEFORE, *parts]).verdict == "unknown"
    assert judged([*BEFORE, read(1, 5), *parts]).verdict == "invalid"


def test_a_read_of_restored_data_is_no_evidence_for_the_write_before_the_restore():
    def evidence(*parts):
        return judged([write(1, 1), *parts], promises={"register.linearizable": ""}).evidence

    assert evidence(read(1, 21))
    assert not evidence(RESTORE, read(1, 21))
