"""Evidence for promises: fixed histories beside twins that show nothing, and an oracle for the rule about faults."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET

from kingslayer import Features, workloads
from kingslayer.checkers.evidence.accounts import Accounts
from kingslayer.harness.annotators.evidence import evidence_of
from kingslayer.history.evidence import ALL, NO_FAULT
from kingslayer.history.history import History
from kingslayer.history.verdict import Verdict
from kingslayer.primitives import tasks
from kingslayer.primitives.lock import (
    LOCK_EXCLUSION,
    LOCK_EXPIRY,
    LOCK_FINAL_EXPIRY,
    LOCK_LASTS,
    LOCK_RELEASE,
    LOCK_STAYS_ENDED,
    LOCK_WAITER,
)
from kingslayer.primitives.register import LINEARIZABLE
from kingslayer.primitives.registry import promise_table
from kingslayer.promises import cluster
from tests.checkers.histories import Did, fault, history

KILL = fault("kill", 2, 4)


def evidence(workload, events, **features):
    checkers = workloads.make(workload, {}, Features(**features)).checkers()
    rows = (*promise_table(), LOCK_WAITER)
    promised = [row.name for row in rows if row.is_tested_by(workload)]
    return evidence_of(events, checkers, promised, Accounts(events, Verdict(status="valid")))


def counts(promise, *done, workload="", **features):
    found = evidence(workload or promise.workloads[0], history(done), **features)
    return {family: cell.times for family, cell in found.get(promise.name, {}).items()}


def take(at, ttl_s=10, process=0, key="k"):
    return Did("try_acquire", key, {}, "ok", {"token": None, "ttl_s": ttl_s}, at, at + 0.01, process, "n1")


def refusal(at):
    return Did("try_acquire", "k", {}, "fail", None, at, at + 0.01, 1, "n1")


def call(f, at, *, held=True):
    return Did(f, "k", None, "ok", {"held": held}, at, at + 0.01, 0, "n1")


def vain_wait(at):
    return Did("acquire", "k", {}, "info", None, at, at + 1, 1, "n1", failure="timeout")


@pytest.mark.parametrize(
    ("promise", "done", "twin"),
    [
        (LOCK_EXCLUSION, [take(1), refusal(5)], [take(4.5), refusal(5)]),
        (LOCK_EXCLUSION, [take(1), refusal(5)], [take(1, ttl_s=3), refusal(5)]),
        (LOCK_EXCLUSION, [take(1), refusal(5)], [take(1), refusal(5)._replace(answer=UNSET)]),
        (LOCK_EXCLUSION, [take(2.5), refusal(3)], [take(2.5), refusal(5)]),
        (LOCK_EXCLUSION, [take(1), take(4.5, key="other"), vain_wait(5)], [take(1), vain_wait(5)]),
        (LOCK_LASTS, [take(1), call("extend", 5)], [take(1, ttl_s=3), call("extend", 5)]),
        (LOCK_LASTS, [take(1), call("extend", 5)], [take(1), call("extend", 5)._replace(kind="fail")]),
        (
            LOCK_RELEASE,
            [take(1), call("release", 1.5), take(5, process=1)],
            [take(1), call("release", 1.5), take(12, process=1)],
        ),
        (LOCK_EXPIRY, [take(1, ttl_s=2), take(5, process=1)], [take(1, ttl_s=0.5), take(5, process=1)]),
        (
            LOCK_EXPIRY,
            [take(1, ttl_s=2), take(5, process=1)],
            [take(1, ttl_s=2), call("release", 1.5)._replace(kind="info"), take(5, process=1)],
        ),
        (
            LOCK_STAYS_ENDED,
            [take(1), call("release", 1.5), call("extend", 5, held=False)],
            [take(1), call("release", 1.5), call("extend", 3)._replace(kind="fail", answer=UNSET)],
        ),
        (
            LOCK_FINAL_EXPIRY,
            [take(1, ttl_s=2), call("extend", 13, held=False)],
            [take(1, ttl_s=2), call("extend", 11, held=False)],
        ),
        (
            LOCK_WAITER,
            [take(1), take(12, process=1)._replace(f="acquire", begin=5)],
            [take(1), take(12, process=1)._replace(f="acquire")],
        ),
        (cluster.CRASH, [take(1), refusal(5)], [take(1), refusal(3)]),
        (cluster.CRASH, [take(1), call("extend", 5)], [take(1), call("release", 5)]),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_an_answer_about_a_lock_counts_under_a_fault_and_its_twin_does_not(promise, done, twin):
    assert counts(promise, KILL, *done, workload="lock")["kill"] == 1
    assert "kill" not in counts(promise, KILL, *twin, workload="lock")


def test_nothing_counts_under_a_fault_that_was_not_verified():
    assert counts(LOCK_EXCLUSION, take(1), fault("kill", 2, 4, inject="info"), refusal(5)) == {ALL: 1}


def test_an_example_has_the_state_the_fault_and_the_answer(wording):
    """Lines that are missing from the file do not change it."""
    events = history([take(0, key="other"), take(1), KILL, refusal(5)])
    cell = evidence("lock", events)[LOCK_EXCLUSION.name]["kill"]
    wording("\n".join(cell.example), "process 0", "kill", "process 1")
    assert (cell.from_s, cell.to_s) == (1, 5.01)
    assert evidence("lock", History(events.events[2:]))[LOCK_EXCLUSION.name]["kill"] == cell


def submit(at, task="t"):
    return Did("submit", task, {"id": task, "timeout_s": 10}, "ok", None, at, at + 0.01)


def claim(at, worker="w1", task="t"):
    return Did("claim", None, {"worker": worker}, "ok", {"task": task, "worker": worker}, at, at + 0.01)


def nothing(at):
    return claim(at, "w2")._replace(kind="fail", answer=None)


def report(f, at):
    return Did(f, "t", {"worker": "w1"}, "ok", None, at, at + 0.01)


@pytest.mark.parametrize(
    ("promise", "done", "twin"),
    [
        (tasks.DELIVERY, [claim(5)], [claim(1)]),
        (cluster.CRASH, [claim(5)], [claim(3)]),
        (tasks.EXCLUSION, [claim(1), nothing(5)], [claim(1), nothing(12)]),
        (tasks.EXCLUSION, [claim(1), nothing(5)], [claim(1), submit(1, "u"), claim(5, "w2", "u")]),
        (tasks.LASTS, [claim(1), report("complete", 5)], [claim(1), report("complete", 12)]),
        (tasks.REDELIVERY, [claim(1), claim(12, "w2")], [claim(5), claim(16, "w2")]),
        (
            tasks.FINAL_COMPLETION,
            [claim(1), report("complete", 1.5), nothing(12)],
            [claim(1), report("complete", 1.5), nothing(5)],
        ),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_an_answer_about_a_task_counts_under_a_fault_and_its_twin_does_not(promise, done, twin):
    assert counts(promise, submit(0), *done, KILL, workload="task-claim", ttl_s=10)["kill"] == 1
    assert "kill" not in counts(promise, submit(0), *twin, KILL, workload="task-claim", ttl_s=10)


@pytest.mark.parametrize(("outcome", "ttl_s", "count"), [("fail", 0.3, 1), ("ok", 0.3, 0), ("fail", 10, 0)])
def test_only_the_refusal_of_a_former_worker_shows_an_owner_check(outcome, ttl_s, count):
    """A worker whose claim was still valid when another one got its task is no former worker."""
    done = submit(0), claim(0.5), claim(1, "w2"), report("complete", 5)._replace(kind=outcome), KILL
    assert counts(tasks.OWNER_CHECK, *done, ttl_s=ttl_s).get("kill", 0) == count


@pytest.mark.parametrize(("at", "redelivery_s", "count"), [(5, 1, 1), (12, 1, 0), (12, 10, 1), (5, None, 0)])
def test_a_return_by_timeout_is_no_evidence_of_a_retry(at, redelivery_s, count):
    """A timeout does not show a retry, unless the declared back-off is as long as the timeout."""
    done = submit(0), claim(1), report("fail", 2), claim(at, "w2")
    assert counts(tasks.RETRY, *done, ttl_s=10, redelivery_s=redelivery_s).get(ALL, 0) == count


@pytest.mark.parametrize(
    ("workload", "store", "read", "answer"),
    [
        ("set", "add", "read", [7]),
        ("queue", "enqueue", "dequeue", 7),
        ("log", "send", "poll", {"msgs": {"k": [[1, 7]]}}),
    ],
)
def test_data_have_survived_a_crash_only_if_they_are_older(workload, store, read, answer):
    def survivors(at):
        done = Did(store, "k", 7, "ok", 7, at, at + 0.1), Did(read, "k", None, "ok", answer, 6, 7)
        return counts(cluster.CRASH, *done, KILL, workload=workload)

    assert (survivors(1), survivors(5)) == ({ALL: 1, "kill": 1}, {})


def spans(times):
    return [sorted(times[at : at + 2]) for at in range(0, len(times), 2)]


def under(faults, made, given):
    """Return the columns of one piece of evidence, by the words of the rule."""
    families = {kind for kind, (begin, end) in faults if made < begin < given or begin < given < end}
    is_first = all(given < begin for _, (begin, _) in faults)
    return [ALL, *families, *[NO_FAULT] * is_first]


OPERATIONS = st.tuples(st.sampled_from(["read", "write"]), st.sampled_from("ab"), st.sampled_from(["ok", "ok", "info"]))
FAMILIES = st.lists(st.sampled_from(["kill", "pause"]), max_size=3)


@given(st.permutations(range(26)), st.lists(OPERATIONS, min_size=10, max_size=10), FAMILIES)
def test_reads_are_counted_as_by_brute_force(times, operations, families):
    faults = [*zip(families, spans(times[20:]), strict=False)]
    done = [Did(f, key, 1, kind, 1, *span) for (f, key, kind), span in zip(operations, spans(times[:20]), strict=True)]

    wanted = Counter()
    for read in (op for op in done if (op.f, op.kind) == ("read", "ok")):
        writes = [op.end for op in done if (op.f, op.kind, op.key) == ("write", "ok", read.key) and op.end < read.end]
        if writes and min(writes) < read.begin:
            wanted.update(under(faults, max(writes), read.end))

    injected = [fault(kind, *span, number=number) for number, (kind, span) in enumerate(faults)]
    assert counts(LINEARIZABLE, *done, *injected) == wanted


@given(st.permutations(range(1, 17)), st.integers(1, 16), FAMILIES)
def test_refusals_of_a_lock_are_counted_as_by_brute_force(times, ttl_s, families):
    faults = [*zip(families, spans(times[10:]), strict=False)]
    released, renewals, refusals = times[0], times[1:3], times[3:10]
    renewals = [at for at in renewals if at < released]

    wanted = Counter()
    for at in refusals:
        made = max([0, *(renewed for renewed in renewals if renewed < at)])
        if at < min(released, made + ttl_s):
            wanted.update(under(faults, made, at))

    done = [take(0, ttl_s), call("release", released), *(call("extend", at) for at in renewals)]
    injected = [fault(kind, *span, number=number) for number, (kind, span) in enumerate(faults)]
    assert counts(LOCK_EXCLUSION, *done, *map(refusal, refusals), *injected) == wanted


@pytest.mark.parametrize(("hits", "is_evidence"), [({"n1": "fsync"}, True), ({}, False)])
def test_a_failpoint_that_nobody_reached_gives_no_evidence(hits, is_evidence):
    crash = [part._replace(answer=part.answer | {"hits": hits}) for part in fault("crash-point", 2, 4)]
    assert ("crash-point" in counts(LOCK_EXCLUSION, take(1), crash, refusal(5))) == is_evidence
