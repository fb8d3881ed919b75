"""A report shows an operator's steps, and the times in which a node was not meant to serve."""

from kingslayer.history.op import NEMESIS, ROSTER, RUN
from kingslayer.history.verdict import Summary
from kingslayer.reports import plots
from kingslayer.reports.data import build
from kingslayer.reports.html import render
from kingslayer.reports.lanes import DOWN, NO_MEMBER
from tests.checkers.histories import NEVER, NO_CALL, SECOND_NS, Did, history, status

HOSTILE = "</script><img src=x onerror=alert(1)>"


def by_hand(method, text, begin, end, kind="ok"):
    value = {"nodes": ["n1"], "text": text}
    return Did("step", method, value, kind, value, begin, end, "test", error=text if kind == "fail" else None)


def lasting(number, step, at, **state):
    value = {"kind": "operate", "step": step, "nodes": ["n2"]}
    roster = {"nodes": {"n1": {}, "n2": state}}
    return [
        *(Did(f, number, value, "ok", value, at, at + 0.5, NEMESIS) for f, at in (("inject", at), ("heal", at + 1))),
        Did(ROSTER, None, roster, "ok", roster, NO_CALL, at, RUN),
    ]


OPERATED = history(
    [
        *(status(node, 0, 0, "follower", 1) for node in ("n1", "n2")),
        by_hand("restoring", "", 1, 7),
        lasting(0, "down", 2, is_up=False),
        by_hand("shell", HOSTILE, 4, 5, "fail"),
        lasting(1, "remove", 8, is_up=False, is_member=False),
        by_hand("shell", "sleep 100", 10, NEVER),
    ]
)
VALID = Summary(verdict="valid")


def test_commands_and_lasting_steps_share_one_lane_in_their_order():
    data = build(None, OPERATED, VALID, {})
    assert [(step.label, step.status) for step in data.steps] == [
        ("restoring n1", "done"),
        ("down n2", "done"),
        ("shell n1", "failed"),
        ("remove n2", "done"),
        ("shell n1", "unfinished"),
    ]
    figure = plots.figures(data)["steps"]
    assert [name for _, name in figure.ticks] == ["restoring", "down", "shell", "remove"]
    assert sum(len(layer.marks) for layer in figure.layers) == len(data.steps)


def test_a_nodes_lane_says_when_it_was_down_on_purpose_or_no_member():
    _, lane = build(None, OPERATED, VALID, {}).lanes
    assert [(absence.why, absence.start_ns // SECOND_NS) for absence in lane.absences] == [(DOWN, 2), (NO_MEMBER, 8)]
    assert not lane.faults


def test_a_command_stays_text():
    page = render(None, OPERATED, VALID, {})
    assert "<img src=x" not in page
    assert "&lt;img src=x" in page


def test_a_run_without_steps_has_no_such_lane():
    data = build(None, history([status("n1", 0, 1, "leader", 1)]), VALID, {})
    assert "steps" not in plots.figures(data)
