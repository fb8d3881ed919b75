"""The checkers of data digests and of log lines: each anomaly beside the most similar valid history."""

from __future__ import annotations

from typing import Any

import pytest

from kingslayer.api.errors import HistoryError
from kingslayer.checkers.every_run.divergence import Divergence
from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.history.history import History
from tests.checkers.histories import NO_CALL, Did, fault
from tests.checkers.histories import history as events_of


def history(*parts: Did | list[Did]) -> History:
    """Return these events, each 0.1 s after the one before."""
    timed = [part._replace(end=at) if isinstance(part, Did) else part for at, part in enumerate(parts)]
    return events_of(timed, unit_ns=10**8)


def digest(node: str, at: Any, digest: str, kind: str = "ok") -> Did:
    return Did("digest", None, None, kind, {"at": at, "digest": digest}, NO_CALL, 0, f"digest:{node}", node)


def line(node: str, text: str, pattern: str = "panic") -> Did:
    value = {"log": "server.log", "pattern": pattern, "line": text}
    return Did("log", None, None, "ok", value, NO_CALL, 0, f"log:{node}", node)


def test_divergence(wording) -> None:
    """Different digests of one state are an anomaly that names the nodes of each digest."""
    (found,) = (
        Divergence().check(history(digest("n1", 7, "aa"), digest("n2", 7, "bb"), digest("n3", 7, "aa"))).anomalies
    )
    assert found.kind == "divergence"
    wording(found.summary, "0.20", 7, "aa", "n1", "n3", "bb", "n2")
    assert found.witness == (0, 1, 2)


@pytest.mark.parametrize(
    "events",
    [
        [digest("n1", 7, "aa"), digest("n2", 7, "aa")],
        [digest("n1", {"revision": 7, "compacted": 0}, "aa"), digest("n2", {"revision": 7, "compacted": 3}, "bb")],
        [digest("n1", 7, "aa"), digest("n2", 7, "bb"), digest("n1", 8, "cc"), digest("n2", 8, "cc")],
        [digest("n1", 7, "aa"), digest("n2", 7, "bb", "info")],
        [digest("n1", True, "aa"), digest("n2", 1, "bb")],
        [],
    ],
    ids=["equal", "another state", "an earlier answer", "no answer", "JSON's equality", "nothing"],
)
def test_digests_that_accuse_nobody(events: list[Did], request) -> None:
    """Only the last answer of each node counts, and only answers about the same state are compared."""
    is_apart = request.node.callspec.id in ("another state", "JSON's equality")
    assert Divergence().check(history(*events)).status == ("unknown" if is_apart else "valid")


def test_lines_of_logs() -> None:
    """Each different message in a node's log is one anomaly, with its first line."""
    told = history(
        line("n1", "panic: a"),
        line("n2", "panic: b"),
        line("n1", "panic: c"),
        line("n1", "x", "corruption"),
        line("n1", "panic: a"),
    )
    found = LogPatterns().check(told).anomalies
    assert [(each.kind, each.summary.partition(" says: ")[::2], each.witness) for each in found] == [
        ("panic", ("server.log of n1", "panic: a (the first of 2)"), (0,)),
        ("panic", ("server.log of n2", "panic: b"), (1,)),
        ("panic", ("server.log of n1", "panic: c"), (2,)),
        ("corruption", ("server.log of n1", "x"), (3,)),
    ]
    assert LogPatterns().check(history(digest("n1", 7, "aa"))).status == "valid"


@pytest.mark.parametrize(
    ("action", "node", "at", "verdict"),
    [
        ("fail", "n1", 100, "valid"),
        ("fail", "n1", 99, "invalid"),
        ("fail", "n1", 200, "invalid"),
        ("fail", "n2", 100, "invalid"),
        ("tear", "n1", 100, "invalid"),
    ],
)
def test_a_server_may_panic_between_a_failed_call_and_its_restart(
    action: str, node: str, at: int, verdict: str
) -> None:
    """Such a line is a remark. One from before or after, of another node, or after another action is an anomaly."""
    inject, heal = fault("crash-point", 1, 2, ["n1"])
    value = inject.value | {"action": action, "effects": ["fails-calls"]}
    inject = inject._replace(value=value, answer=value | {"logs": {"n1/server.log": 100}})
    heal = heal._replace(answer={"evidence": {"logs": {"n1/server.log": 200}}})
    panic = line(node, "panic: no disk")
    found = LogPatterns().check(history([inject, heal], panic._replace(answer=panic.answer | {"at": at})))
    assert (found.status, bool(found.reasons)) == (verdict, verdict == "valid")


@pytest.mark.parametrize("effect", ["fails-disk", "limits-memory", "signals"])
def test_a_line_names_the_effects_that_excuse_it(effect: str) -> None:
    """An alarm is a remark between the two sizes of the log; to the log's end if the server survived the heal."""

    def status(at: int, unless: list[str], after: dict[str, int], node: str = "n1") -> str:
        inject, heal = fault("some", 1, 2, ["n1"])
        value = inject.value | {"effects": [effect]}
        inject = inject._replace(value=value, answer=value | {"logs": {"n1/server.log": 100}})
        panic = line(node, "panic: a")
        panic = panic._replace(answer=panic.answer | {"at": at, "unless": unless})
        return LogPatterns().check(history([inject, heal._replace(answer={"evidence": {"logs": after}})], panic)).status

    ended = {"n1/server.log": 200}
    assert status(100, [effect], ended) == status(199, [effect], ended) == status(999, [effect], {}) == "valid"
    assert status(99, [effect], ended) == status(200, [effect], ended) == status(99, [effect], {}) == "invalid"
    assert status(100, ["fails-calls"], ended) == status(100, [effect], ended, "n2") == "invalid"


def test_a_line_that_blames_the_machine_is_undecided(wording) -> None:
    """The same line without the error of the machine is an anomaly."""
    panic = line("n1", "panic: address in use")
    found = LogPatterns().check(history(panic._replace(answer=panic.answer | {"shortage": "address in use"})))
    assert (found.status, LogPatterns().check(history(panic)).status) == ("unknown", "invalid")
    wording(found.reasons, "n1", "panic: address in use")


def test_assertions_of_the_sdk(wording) -> None:
    """Each one that failed is an anomaly of its own. Those that never held are only listed."""
    failed = [line("n1", f"{name} failed", "failed assertion")._replace(key=name) for name in ("a", "b")]
    assert len(LogPatterns().check(history(*failed)).anomalies) == 2
    found = LogPatterns().check(history(Did("log", None, ["a snapshot"], "info", None, NO_CALL, 0, "log")))
    assert found.status == "valid"
    wording(found.reasons, "a snapshot")


def test_lines_of_damaged_nodes_do_not_count() -> None:
    """Lines of a node whose files a fault damaged do not count. Those of other nodes do."""
    panics = (line("n1", "panic: a"), line("n2", "panic: b"))
    found = LogPatterns().check(history(fault("damage", 0, 0, ["n1"]), *panics)).anomalies
    assert [each.summary for each in found] == ["server.log of n2 says: panic: b"]
    assert len(LogPatterns().check(history(fault("kill", 0, 0, ["n1"]), *panics)).anomalies) == 2


@pytest.mark.parametrize("value", [None, 7, {"at": 1}, {"at": 1, "digest": 2}, {"log": "a", "line": "b"}])
def test_malformed_events_are_named(value: Any) -> None:
    """A malformed digest or log line is an error that names the event."""
    for checker, event in ((Divergence(), digest("n1", 7, "aa")), (LogPatterns(), line("n1", "a"))):
        with pytest.raises(HistoryError, match="event 0: "):
            checker.check(history(event._replace(answer=value)))


def test_a_bare_line_needs_a_second_sign() -> None:
    """A bare line is undecided, unless its server ended with it, or the system declares it harmless."""
    bare = line("n1", "panic: maybe")
    bare = bare._replace(answer=bare.answer | {"is_bare": True})
    ended = Did(
        "ended", None, None, "ok", {"time_ns": 0, "code": 2, "log": ["panic: maybe"]}, NO_CALL, 9, "ended:n1", "n1"
    )
    harmless = bare._replace(answer=bare.answer | {"is_excused": True})
    for other in ({"is_excused": True}, {"log": ["serving"]}, {"code": -9}):
        assert LogPatterns().check(history(bare, ended._replace(answer=ended.answer | other))).status == "unknown"
    cases = ([bare], [bare, ended], [bare, ended._replace(node="n2")], [harmless])
    assert [LogPatterns().check(history(*each)).status for each in cases] == ["unknown", "invalid", "unknown", "valid"]
