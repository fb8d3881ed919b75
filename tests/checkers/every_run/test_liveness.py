"""The checker of liveness: a key that is stuck after the last heal, and everything that explains it."""

from __future__ import annotations

from collections.abc import Collection

import pytest
from msgspec import UNSET

from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.history.effects import Effect
from kingslayer.history.op import RESTARTED
from kingslayer.history.verdict import Verdict
from kingslayer.primitives.lock import LOCK_EXPIRY
from tests.checkers.histories import NEVER, Did, fault, history, stall
from tests.wording import gives


def phase(begin_s: float, end_s: float = NEVER, late: tuple[str, ...] = ()) -> Did:
    """The run's last phase."""
    return Did("final", None, {"late": list(late)}, "ok", None, begin_s, end_s, "run")


def tries(f: str, key: str, kind: str, *begins_s: float, lasting_s: float = 1.0) -> list[Did]:
    """Return operations that end like this, each by a process of its own."""
    error = {"ok": None, "fail": "why", "info": "timed out"}[kind]
    return [
        Did(f, key, None, kind, None, begin_s, begin_s + lasting_s, hash((f, key, kind, at)), error=error)
        for at, begin_s in enumerate(begins_s)
    ]


def check(*parts: Did | list[Did], exclusive: Collection[str] = ()) -> Verdict:
    """Check a history in which the operation succeeded once at the beginning."""
    parts += (tries("take", "first", "ok", 0),)
    return Liveness(("take",), 10.0, exclusive=exclusive).check(history(parts))


STUCK = tries("take", "k", "info", 10, 14, 19.1)


def test_stuck(wording) -> None:
    """A key is stuck if no try succeeds within the bound, although all faults are healed and every node serves."""
    (found,) = check(phase(9, 24), STUCK, fault("kill", 1, 8)).anomalies
    assert (found.kind, found.key) == ("stuck", "k")
    wording(found.summary, 3, "take", "k", "10.00", "20.10", "9.00", "timed out")
    assert len(found.witness) == 4


def test_messages_name_no_key_for_an_operation_that_has_none() -> None:
    keyless = [attempt._replace(key=None) for attempt in STUCK]
    (stuck,) = check(phase(9, 24), keyless).anomalies
    undecided = check(phase(9, 24), keyless[:2])
    assert "take succeeded" in stuck.summary
    assert "take succeeded" in undecided.reasons[0]


def test_a_lock_delay_makes_the_bound_longer(wording) -> None:
    """The last phase has recorded it."""
    delayed = phase(9, 24)._replace(value={"late": [], "delay_s": 5})
    verdict = check(delayed, STUCK)
    assert verdict.status == "unknown"
    wording(verdict.reasons[0], 15)


@pytest.mark.parametrize("later", [[], tries("take", "k", "fail", 22.5)])
def test_a_stall_after_the_proof_does_not_erase_it(later) -> None:
    assert check(phase(9, 24), STUCK, stall(21, 22.4), later).status == "invalid"


def test_what_else_happened_hides_no_stuck_key() -> None:
    """Neither earlier or unanswered operations, nor tries before the last stall, nor other events hide it."""
    earlier, unanswered, delayed = tries("take", "k", "fail", 2, 9.1, 9.2)
    others = [earlier, unanswered._replace(end=NEVER), delayed, stall(9.6, 9.8), Did("end", end=25, process="run")]
    assert check(phase(9, 24), *others, STUCK).status == "invalid"


@pytest.mark.parametrize(
    "parts",
    [
        [phase(9, 24), tries("take", "k", "info", 10, 14, 18.9)],
        [phase(9, 24), STUCK, tries("take", "k", "ok", 15)],
        [phase(9, 24), tries("take", "k", "info", 10, 14), tries("take", "other", "info", 19.1)],
        [phase(9, 24), tries("look", "k", "info", 10, 14, 19.1)],
        [phase(15, 24), STUCK],
        [phase(9), STUCK],
        [phase(9, 24, late=("n1",)), STUCK],
        [phase(9, 24), fault("kill", 1, 8, heal="info"), STUCK],
        [phase(9, 24), [STUCK[0]._replace(end=NEVER)]],
        [STUCK],
        [phase(9, 24), STUCK, stall(11, 14.5)],
    ],
    ids=[
        "within the bound", "one success", "by key", "not named", "before the phase",
        "cut off phase", "a node was late", "not healed", "no completion", "no phase", "stalled",
    ],
)  # fmt: skip
def test_keys_that_are_not_stuck(parts: list[Did | list[Did]], request) -> None:
    """A key is not stuck if anything else may explain the failures, or if too few tries were made.

    But only a success is evidence that it is live. A history without any phases is not that of a run.
    """
    assert check(*parts).status == ("valid" if request.node.callspec.id in ("one success", "no phase") else "unknown")


@pytest.mark.parametrize("error", ["KeyError: 'id' at client.py:4", "open raised SystemExit: 0 at client.py:4"])
def test_a_mistake_of_the_client_proves_nothing(error: str, wording) -> None:
    """Nobody can tell whether the system would have served. One success shows that it does."""
    mistake = STUCK[1]._replace(process=7, error=error)
    verdict = check(phase(9, 24), STUCK, [mistake])
    assert (verdict.status, verdict.anomalies) == ("unknown", ())
    wording(verdict.reasons[0], error)
    assert check(phase(9, 24), STUCK, [mistake], tries("take", "k", "ok", 15)).status == "valid"
    refused = "ConnectionRefusedError: [Errno 111] Connect call failed at client.py:4"
    assert check(phase(9, 24), STUCK, [mistake._replace(error=refused)]).status == "invalid"


def test_refusals_count() -> None:
    """Tries that fail at once count like those that time out."""
    assert check(phase(9, 24), tries("take", "k", "fail", 10, 15, 20, lasting_s=0.1)).status == "invalid"


def test_exclusive_operations() -> None:
    """A lock is undecided if a try of unknown outcome may hold it. It is stuck if all tries end alike."""
    refused = tries("take", "k", "fail", 14, 20, lasting_s=0.1)
    unknown = tries("take", "k", "info", 10)
    assert check(phase(9, 24), refused, unknown, exclusive=("take", "wait")).status == "unknown"
    assert check(phase(9, 24), refused, unknown).status == "invalid"
    waited = tries("wait", "k", "info", 12, lasting_s=0.05)
    many = tries("take", "k", "fail", 10, 15, 20)
    assert check(phase(9, 24), many, waited, exclusive=("take", "wait")).status == "unknown"
    assert check(phase(9, 24), many, waited, exclusive=("take",)).status == "invalid"
    assert check(phase(9, 24), tries("take", "k", "fail", 10, 15, 20), exclusive=("take", "wait")).status == "invalid"
    assert check(phase(9, 24), STUCK, exclusive=("take", "wait")).status == "invalid"


def test_quick_errors_of_unknown_outcome_are_answers() -> None:
    """The client did not give up: the server said at once that it had failed."""
    errors = [each._replace(error="status 500") for each in tries("take", "k", "info", 10, 14, 20, lasting_s=0.01)]
    assert check(phase(9, 24), errors).status == "invalid"


def test_short_timeouts_prove_nothing() -> None:
    """If every try was cut off too soon, the key is neither stuck nor known to be free."""
    verdict = check(phase(9, 24), tries("take", "k", "info", 10, 14, 20, lasting_s=0.3))
    assert (verdict.status, "--op-timeout" in verdict.reasons[0]) == ("unknown", True)


@pytest.mark.parametrize(
    ("failed", "served", "status"),
    [
        ({10: "n1", 20: "n1", 21: "n2", 22: "n3"}, "n1", "invalid"),
        ({10: "n1", 20: "n1", 21: "n2"}, "n1", "unknown"),
        ({10: "n3", 20: "n1", 21: "n2"}, "n1", "unknown"),
        ({10: "n1", 20: "n1"}, "n1", "invalid"),
        ({10: "n1", 20: "n1"}, "n2", "unknown"),
    ],
    ids=["all nodes", "one left out", "one asked only early", "a node that served", "a node that never served"],
)
def test_stuck_is_a_verdict_on_the_cluster(failed, served, status) -> None:
    """A key is stuck only if the nodes that failed cannot all be followers."""
    last = phase(9, 24)._replace(value={"late": [], "nodes": 3})
    failures = [tries("take", "k", "fail", at)[0]._replace(node=node, process=at) for at, node in failed.items()]
    assert check(last, failures, tries("take", "k", "ok", 1)[0]._replace(node=served)).status == status


def test_what_never_succeeded_is_not_stuck() -> None:
    """A facet that refuses from the first second on is no evidence against the system."""
    assert Liveness(("take",), 10.0).check(history([phase(9, 24), STUCK])).status == "unknown"


def test_a_key_that_another_node_settles_is_not_stuck() -> None:
    """The tries may have ended because of that answer. One of the node that was asked explains nothing."""
    asked = [each._replace(node="n1") for each in (*tries("take", "k", "ok", 1), *STUCK)]
    (look,) = tries("look", "k", "ok", 21)
    assert check(phase(9, 24), asked, look._replace(node="n2")).status == "valid"
    assert check(phase(9, 24), asked, look._replace(node="n1")).status == "invalid"


def test_an_answer_between_the_tries_settles_nothing() -> None:
    """The tries went on after it."""
    asked = [each._replace(node="n1") for each in (*tries("take", "k", "ok", 1), *STUCK, *tries("look", "k", "ok", 21))]
    (between,) = tries("look", "k", "ok", 16)
    assert check(phase(9, 24), asked, between._replace(node="n2")).status == "invalid"


@pytest.mark.parametrize(("kind", "result"), [("fail", "not checked"), ("ok", "passed")])
def test_a_key_that_serves_does_not_speak_for_another(kind, result) -> None:
    """One failed try is enough for a doubt, even as the first operation of the history."""
    events = history([phase(9, 24), tries("take", "k", kind, 10), tries("take", "other", "ok", 12)])
    assert [each.result for each in Liveness(("take",), 10.0).check(events).checks] == [result]


def test_a_doubt_about_short_timeouts_gives_the_minimum() -> None:
    assert gives(check(phase(9, 24), tries("take", "k", "info", 10, 20, lasting_s=0.3)).reasons, "0.5 s")


@pytest.mark.parametrize("has_fault", [False, True])
def test_a_doubt_about_the_beginning_mentions_faults_only_if_there_were_any(has_fault) -> None:
    verdict = Liveness(("take",), 10.0).check(history([phase(9, 24), STUCK, fault("kill", 1, 8) * has_fault]))
    assert (verdict.status, gives(verdict.reasons, "faults")) == ("unknown", has_fault)


def test_a_stuck_key_says_that_several_nodes_failed(wording) -> None:
    failures = [tries("take", "k", "fail", at)[0]._replace(node=node) for at, node in ((10, "n1"), (21, "n2"))]
    (found,) = check(phase(9, 24), failures).anomalies
    wording(found.summary, 2, "take", "k")


@pytest.mark.parametrize(("late", "status"), [("n1", "invalid"), ("n2", "unknown")])
def test_an_unfinished_change_of_members_explains_only_its_own_late_node(late, status) -> None:
    inject, heal = fault("some", 2, 8, ["n1"], heal="info")
    value = inject.value | {"effects": [Effect.REPLACES_NODE.value]}
    assert check(phase(9, 24, late=(late,)), inject._replace(value=value, answer=value), heal, STUCK).status == status


@pytest.mark.parametrize(
    ("granted_s", "observed", "status"),
    [(5, UNSET, "unknown"), (5, None, "unknown"), (60, UNSET, "invalid"), (5, {"token": 1}, "invalid")],
)
def test_a_time_to_live_that_was_never_granted_may_be_refused(granted_s, observed, status) -> None:
    """A refusal that names a holder has another reason."""
    granted = tries("take", "k", "ok", 2)[0]._replace(value={"ttl_s": granted_s})
    refused = [each._replace(value={"ttl_s": 60}, answer=observed) for each in tries("take", "k", "fail", 10, 20)]
    assert check(phase(9, 24), granted, refused).status == status


@pytest.mark.parametrize(
    ("timeouts", "eased", "status"),
    [((2, 3), {}, "unknown"), ((2,), {}, "invalid"), ((2, 3), {"timeout_s": 5}, "invalid")],
)
def test_timeouts_prove_nothing_if_most_tries_timed_out_before_the_faults(timeouts, eased, status) -> None:
    """They do if the last phase had a timeout of its own."""
    last = phase(9, 24)._replace(value={"late": []} | eased)
    early = tries("take", "early", "info", *timeouts)
    assert check(last, early, fault("kill", 5, 8), tries("take", "k", "info", 10, 21)).status == status


@pytest.mark.parametrize(("served_s", "promise"), [(12, LOCK_EXPIRY.name), (2, UNSET)])
def test_a_stuck_key_breaks_the_expiry_only_while_other_keys_serve(served_s, promise) -> None:
    events = history([phase(9, 24), STUCK, tries("take", "other", "ok", 0, served_s)])
    (found,) = Liveness(("take",), 10.0, expiry=LOCK_EXPIRY).check(events).anomalies
    assert found.promise == promise


@pytest.mark.parametrize(("error", "verdict"), [("no connection: refused", "invalid"), ("not sent: busy", "unknown")])
def test_a_try_that_never_left_kingslayer_proves_nothing(error, verdict):
    unsent = [attempt._replace(error=error, failure="not-sent") for attempt in tries("take", "k", "fail", 14, 19.1)]
    assert check(phase(9, 24), STUCK[0], unsent).status == verdict


@pytest.mark.parametrize(("restart_s", "status"), [(5, "invalid"), (15, "unknown")])
def test_refusals_around_the_restart_of_a_crashed_server_prove_no_stuck_key(restart_s, status) -> None:
    """The server may give each hold its whole time to live again, as after a kill."""
    restart = Did(RESTARTED, None, None, "ok", None, restart_s, restart_s, f"{RESTARTED}:n1")
    assert check(phase(9, 24), tries("take", "k", "fail", 10, 14, 19.1, 21), restart).status == status
