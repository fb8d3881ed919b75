"""Checkers go by the recorded kind of an error, and a run quotes the errors that no fault explains."""

import pytest

from kingslayer.api.errors import Definite, ErrorReply, Indefinite, NotLeader, NotSent, classify
from kingslayer.checkers.every_run.stats import errors_without_fault
from kingslayer.checkers.races import RACE, Races
from kingslayer.checkers.telling_answers import contended, was_sent
from kingslayer.clusters.processes.frames import portable
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.history.failures import Failure
from kingslayer.history.lines import scanned
from tests.checkers.every_run.test_liveness import STUCK, check, phase
from tests.checkers.histories import SECOND_NS, Did, fault, history
from tests.harness.evidence_systems import Intercepted
from tests.harness.silent import Silent
from tests.wording import gives


def caused(error, cause):
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("error", "failure"),
    [
        (NotSent("busy"), Failure.NOT_SENT),
        (caused(Definite("down"), ConnectionRefusedError()), Failure.NOT_SENT),
        (Definite("this client lacks permission"), Failure.REFUSED),
        (NotLeader(), Failure.NOT_LEADER),
        (ErrorReply("500 RuntimeError"), Failure.ERROR),
        (Indefinite("who knows"), None),
    ],
)
def test_the_class_of_an_error_decides(error, failure):
    """This also holds if the client runs in another process."""
    assert classify(error) is failure
    assert classify(portable(error)) is failure


@pytest.mark.parametrize(
    ("kind", "error", "failure", "is_sent", "contenders"),
    [
        ("fail", "this client lacks permission", Failure.REFUSED, True, 1),
        ("fail", "busy", Failure.NOT_SENT, False, 0),
        ("fail", "421", Failure.NOT_LEADER, True, 0),
        ("info", "500 RuntimeError", Failure.ERROR, True, 0),
        ("info", "gave up", Failure.TIMEOUT, True, 1),
        ("fail", "this client holds it already", None, False, 0),
        ("info", "timed out", None, True, 1),
        ("info", "503", None, True, 0),
    ],
)
def test_the_wording_counts_only_if_nothing_else_was_recorded(kind, error, failure, is_sent, contenders):
    """A server's message cannot mislead a checker, and older histories keep their verdicts."""
    (request,) = history([Did("acquire", "k", None, kind, None, 1, 2, error=error, failure=failure)]).operations()
    assert was_sent(request) == is_sent
    assert contended([request], [("k", 0, 3 * SECOND_NS)]) == contenders


@pytest.mark.parametrize(
    ("failure", "verdict"),
    [(Failure.NOT_SENT, "invalid"), (Failure.NOT_LEADER, "invalid"), (Failure.REFUSED, "unknown")],
)
def test_an_unknown_hold_explains_only_a_refusal(failure, verdict):
    """A few failed connections do not hide that a key is stuck."""
    failed = Did("take", "k", None, "fail", None, 12, 13, error="why", failure=failure)
    assert check(phase(9, 24), STUCK, failed, exclusive=("take",)).status == verdict


@pytest.mark.parametrize(
    ("failure", "end_s", "count"), [(Failure.ERROR, 2, 1), (Failure.ERROR, 4, 0), (Failure.TIMEOUT, 2, 0)]
)
def test_only_errors_before_the_first_fault_are_quoted(failure, end_s, count):
    """A timeout is no such error, because a request for a lock may wait."""
    failed = Did("write", "k", 1, "info", None, 1, end_s, error="500", failure=failure)
    assert len(errors_without_fault(history([failed, fault("kill", 3, 5)]))) == count


class Erring(Intercepted):
    calls = 0

    async def call(self, name, method, *args):
        self.calls += 1
        if self.calls % 20 == 0:
            raise ErrorReply("500 RuntimeError")
        return await method(*args)


@pytest.mark.parametrize("workload", ["register", "lock", "election", "task-claim", "bank"])
def test_a_run_quotes_its_errors_without_a_fault(workload, tmp_path):
    """The fast reader knows the events that record them."""
    values = {"workload": workload, "nemesis": (), "nodes": 1, "seed": 1, "time_limit": 2.0, "rate": 50.0}
    result = testbeds.run(configure(f"{__name__}:Erring", values), tmp_path, Silent())

    quoted = result.summary.errors_without_fault[0]
    assert gives(quoted, 500, "RuntimeError")
    assert quoted in result.summary.reasons
    stored = (result.folder.path / "history.jsonl").read_bytes()
    assert scanned(stored, len(stored))


@pytest.mark.parametrize(("failure", "races"), [(Failure.REFUSED, 1), (Failure.NOT_SENT, 0)])
def test_an_unsent_request_races_with_nothing(failure, races):
    granted = Did("try_acquire", f"{RACE}1", None, "ok", {}, 1, 3)
    rival = Did("try_acquire", f"{RACE}1", None, "fail", None, 2, 2.5, failure=failure)
    found = Races().check(history([granted, rival])).checks
    assert sum(sum(result.counts.values()) for result in found) == races
