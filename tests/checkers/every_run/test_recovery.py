"""The checker of recovery: a node that never serves again, and everything that explains it."""

from __future__ import annotations

from typing import Any

import pytest

from kingslayer.api.errors import HistoryError
from kingslayer.checkers.every_run.nodes import is_of_nodes
from kingslayer.checkers.every_run.recovery import Recovery
from kingslayer.checkers.every_run.serving import RECOVERY_S
from kingslayer.history.verdict import Verdict
from tests.checkers.histories import Did, fault, history

SILENCE: dict[str, Any] = {
    "why": "ready() returned False",
    "state": "running",
    "waited_s": RECOVERY_S + 2,
    "log": ["loading", "cannot read the log"],
}


def look(node: str, begin_s: float, end_s: float, **silence: Any) -> Did:
    """Whether a node serves; without `silence` it does."""
    kind, value = ("fail", SILENCE | silence) if silence else ("ok", None)
    return Did("ready", None, value, kind, value, begin_s, end_s, f"ready:{node}", node, silence.get("why"))


SERVED = look("n2", 0, 0.5)
SILENT = look("n2", 5, 70, why="ready() returned False")
KILL = fault("kill", 2, 4, ["n2"])


def other(parts: list[Did]) -> list[Did]:
    """Return these events of a fault as those of a second one."""
    return [part._replace(key=1) for part in parts]


def check(*parts: Did | list[Did]) -> Verdict:
    return Recovery().check(history(parts))


def test_a_node_that_never_serves_again(wording) -> None:
    """A node that served, and does not within the bound after the heal, is an anomaly that names state and log."""
    (found,) = check(SERVED, look("n1", 0, 0.5), KILL, SILENT, look("n1", 5, 70)).anomalies
    assert found.kind == "never recovered"
    wording(found.summary, "n2", "0.50", 62, "loading", "cannot read the log")
    assert found.witness == (2, 10)
    crashes = look("n2", 5, 70, state="dead", starts=9)
    wording(check(SERVED, KILL, crashes).anomalies[0].summary, "dead", 9)
    assert check(SERVED, SILENT).status == "invalid"  # also without any fault


def test_a_ready_node_that_never_answers_again(wording) -> None:
    """The later look counts, with the excuses of any other silence."""
    ready, mute = look("n2", 4.5, 4.6), look("n2", 5, 70, why="a read ended with 500", answered=17)
    (found,) = check(SERVED, KILL, ready, mute).anomalies
    assert found.kind == "never recovered"
    wording(found.summary, "n2", 17, 62, "a read ended with 500")
    assert check(SERVED, KILL, ready).status == "valid"
    assert check(KILL, ready, mute).status == "invalid"  # its earlier answers show that it served
    joins = [check(SERVED, fault("membership", 2, 4, [node]), ready, mute).status for node in ("n1", "n2")]
    assert joins == ["invalid", "valid"]


def test_an_unverified_fault_that_is_gone_is_no_excuse() -> None:
    """A kill that finds the server dead already hides nothing."""
    assert check(SERVED, KILL, other(fault("kill", 4.5, 4.8, ["n2"], inject="info")), SILENT).status == "invalid"


@pytest.mark.parametrize(
    ("parts", "facts"),
    [
        ([KILL, SILENT], ['ready() returned False']),
        ([look("n2", 2.5, 3), KILL, SILENT], []),
        ([SERVED, fault("kill", 2, 4, ["n2"], heal="info"), SILENT], []),
        ([SERVED, fault("kill", 2, 4, ["n1"], heal="info"), SILENT], []),
        ([SERVED, fault("partition", 1, 4), SILENT], [62]),
        ([SERVED, KILL, look("n2", 5, 70, member=False)], []),
        (
            [SERVED, KILL, Did("condition", None, None, "info", None, 4, 5, "condition:n1", "n1", "a rule"), SILENT],
            []),
    ],
    ids=[
        "never served", "served too late", "not healed", "not healed elsewhere", "too soon", "removed", "not restored",
    ],
)  # fmt: skip
def test_nodes_that_are_not_accused(parts: list[Did | list[Did]], facts, wording) -> None:
    """The verdict is unknown if anything else may explain the silence, and the reason says what."""
    verdict = check(*parts)
    assert (verdict.status, verdict.anomalies) == ("unknown", ())
    wording(verdict.reasons[0], "n2", *facts)


@pytest.mark.parametrize("damaged", ["n1", "n2"])
def test_damage_that_was_healed_excuses_no_node(damaged) -> None:
    """The heal has replaced the damaged node, and the files of the others were never touched."""
    assert check(SERVED, KILL, other(fault("damage", 2, 4, [damaged])), SILENT).status == "invalid"


def test_clients_that_got_no_answer_are_no_excuse() -> None:
    """Only an answer of this node, to a question after the wait, shows that it serves."""
    others = [
        Did("read", "k", begin=1, end=72, node="n2"),
        Did("read", "k", begin=71, end=72, node="n1"),
        Did("read", "k", None, "fail", begin=71, end=72, node="n2"),
        Did("read", "k", begin=71, node="n2"),
    ]
    assert check(SERVED, KILL, SILENT, *others).status == "invalid"
    assert check(SERVED, KILL, SILENT, Did("read", "k", begin=71, end=72, node="n2")).status == "valid"


def test_a_machine_at_fault_makes_the_verdict_unknown(wording) -> None:
    """An overloaded machine or a full disk explains everything, so nothing is proved."""
    verdict = check(SERVED, KILL, look("n2", 5, 70, excuse="it has 20 tasks for each processor"))
    assert verdict.status == "unknown"
    wording(verdict.reasons[0], "20 tasks")


def test_a_mistake_in_ready_hides_whether_a_node_serves(wording) -> None:
    """A mistake in `ready` neither accuses nor passes. A dead server does not serve, whatever `ready` does."""
    why = "ready() raised KeyError: 'leader' at my_system.py:9"
    verdict = check(SERVED, KILL, look("n2", 5, 70, why=why))
    assert (verdict.status, verdict.anomalies) == ("unknown", ())
    wording(verdict.reasons[0], why)
    assert check(SERVED, KILL, look("n2", 5, 70, why=why, state="dead")).status == "invalid"
    assert check(SERVED, KILL, look("n2", 5, 70, why="ready() raised ConnectionError at my.py:9")).status == "invalid"


def test_nodes_that_serve() -> None:
    """All is well, and nothing is said."""
    assert check(SERVED, KILL, look("n2", 5, 6)).status == "valid"


def test_a_malformed_event(wording) -> None:
    """A malformed event is an error that names the event."""
    with wording.raises(HistoryError, "event 3", "ready", "fail"):
        check(SERVED, look("n2", 5, 70, state=5))


def test_only_a_node_that_is_not_ready_is_silent_for_all_workloads() -> None:
    mute = [look("n2", 4.5, 4.6), look("n2", 5, 70, why="a read ended with 500", answered=17)]
    for looks, is_for_all in (([SILENT], True), (mute, False)):
        events = history([SERVED, KILL, *looks])
        (found,) = Recovery().check(events).anomalies
        assert is_of_nodes(found, events) is is_for_all
