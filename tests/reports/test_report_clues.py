"""Clues lead from an anomaly to its cause: the time, the faults, a lost write, the last grant, and a panic's lane."""

import pytest

from kingslayer.checkers import checker_for
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import ENDED, HEAL, INJECT, LOG, NEMESIS, STATUS, Op
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.reports.anomalies import views
from kingslayer.reports.data import build, tints_of
from kingslayer.reports.plots import figures
from kingslayer.reports.text import explain

SECOND_NS = 10**9


def op(at_s, f, value=None, answer=None, outcome="ok", process=0):
    """Return the events of an operation on the key k, which takes 0.1 s."""
    same = {"process": process, "f": f, "key": "k", "node": "n1"}
    return [
        (at_s, {**same, "type": "invoke", "value": value}),
        (at_s + 0.1, {**same, "type": outcome, "value": answer}),
    ]


def fault(number, at_s, effect=Effect.RESTARTS, lasts_s=0.5):
    """Return the events of a fault on n1."""
    kind = "kill" if effect is Effect.RESTARTS else "pause"
    value = {"kind": kind, "target": "one", "nodes": ["n1"], "effects": [effect.value]}
    times = ((at_s, INJECT), (at_s + lasts_s, HEAL))
    return [
        (time_s + 0.01 * (end == "ok"), {"process": NEMESIS, "f": f, "key": number, "type": end, "value": value})
        for time_s, f in times
        for end in ("invoke", "ok")
    ]


def history(*parts):
    """Return the history with these events."""
    events = sorted((event for part in parts for event in part), key=lambda event: event[0])
    return History(
        [Op(index=at, time=round(SECOND_NS * time_s), **fields) for at, (time_s, fields) in enumerate(events)]
    )


def view(recorded, anomaly=None):
    """Return what a report shows of an anomaly; by default of the one that the checker of registers finds."""
    anomalies = [anomaly] if anomaly else checker_for("register").check(recorded).anomalies
    return views(anomalies, recorded, recorded.faults, tints_of(recorded.faults))[0]


def bands(shown):
    """Return the numbers of the faults in the drawing."""
    return [band.label.split()[0] for band in shown.drawing.bands]


KILLS = [fault(number, number + 0.3) for number in range(8)]


def test_only_the_faults_after_the_last_right_answer_are_named(wording):
    """The witness spans eight faults."""
    recorded = history(op(0, "write", 1), op(6, "cas", [1, 2]), op(9, "read"), *KILLS)
    shown = view(recorded, Anomaly(checker="", kind="stale read", summary="", key="k", witness=(0, 1, 36, 37)))
    assert bands(shown) == ["#6", "#7"]
    wording("\n".join(shown.clues + shown.story), "6.100", "9.100", "#6", "#7")


def leads(at_s, node, term):
    """Return the event in which a node says that it leads."""
    value = {"role": "leader", "term": term, "leader": node}
    return [(at_s, {"process": f"status:{node}", "f": STATUS, "type": "ok", "node": node, "value": value})]


def test_a_fault_before_the_proof_is_drawn_with_its_change_of_leader():
    """The pause has ended before the first operation. The leaders before and after that time are left out."""
    leaders = (leads(0, "n3", 1), leads(0.5, "n1", 2), leads(2, "n2", 3), leads(9, "n3", 4))
    pause = fault(0, 1, Effect.PAUSES, lasts_s=3)
    drawing = view(history(*leaders, pause, op(5, "write", 1), op(5.2, "write", 2), op(5.4, "read", answer=1))).drawing

    (band,) = drawing.bands
    old, new = drawing.tenures
    assert (old.label, new.label) == ("n1, term 2", "n2, term 3")
    assert old.x < band.x < new.x < band.x + band.width < min(bar.x for bar in drawing.bars)


def test_a_leader_is_drawn_from_when_a_follower_names_it():
    """Its own answer comes only after the anomaly."""
    value = {"role": "follower", "term": 2, "leader": "n2"}
    follows = [(5.15, {"process": "status:n3", "f": STATUS, "type": "ok", "node": "n3", "value": value})]
    calls = (op(5, "write", 1), op(5.2, "write", 2), op(5.4, "read", answer=1))
    drawing = view(history(leads(0, "n1", 1), follows, leads(6, "n2", 2), *calls)).drawing
    assert [tenure.label for tenure in drawing.tenures] == ["n1, term 1", "n2, term 2"]


def test_a_leader_that_is_first_seen_just_after_the_proof_is_drawn():
    """It may have led during the proof, and its label says that its time is only a bound."""
    calls = (op(5, "write", 1), op(5.2, "write", 2), op(5.4, "read", answer=1))
    drawing = view(history(leads(0, "n1", 1), leads(5.7, "n2", 2), *calls)).drawing
    assert [tenure.label for tenure in drawing.tenures] == ["n1, term 1", "by now n2, term 2"]


def test_of_many_faults_three_are_named(wording):
    """The first one after the last right answer is among them: a loss may be noticed much later."""
    shown = view(history(op(0, "write", 1), op(9, "read"), *KILLS))
    assert (len(bands(shown)), bands(shown)[0]) == (3, "#0")
    wording("\n".join(shown.clues + shown.story), 8, "#0")


@pytest.mark.parametrize(
    ("rest", "is_lost"),
    [
        ([fault(0, 2)], True),
        ([op(6, "cas", [1, 3])], True),
        ([], False),
        ([fault(0, 2), op(6, "read", answer=2)], False),
        ([fault(0, 2), fault(1, 3, Effect.PAUSES, lasts_s=4)], False),
    ],
    ids=["a restart", "built on the old value", "no evidence", "seen again", "a paused node"],
)
def test_a_write_is_called_lost_only_if_it_is_gone_for_good(rest, is_lost):
    """Otherwise it may only have been late."""
    recorded = history(op(0, "write", 1), op(1, "write", 2), op(5, "read", answer=1), *rest)
    read = next(each.index for each in recorded.events if each.f == "read")
    anomaly = Anomaly(checker="", kind="stale read", summary="", key="k", witness=(2, 3, read, read + 1))
    assert view(recorded, anomaly).is_lost == is_lost


def test_a_stuck_lock_shows_its_last_grant(wording):
    """The report also shows what the holder did last, and counts the requests that may have been granted since."""
    grants = op(0, "acquire", answer={"token": 1}), op(1, "acquire", answer={"token": 2}, process=1)
    unknown = op(2, "release", outcome="info", process=1), op(3, "acquire", outcome="info", process=2)
    recorded = history(*grants, *unknown, op(8, "try_acquire", outcome="fail"), op(9, "try_acquire", outcome="fail"))
    shown = view(recorded, Anomaly(checker="", kind="stuck", summary="", key="k", witness=(8, 9, 10, 11)))
    assert [span.start_ns // SECOND_NS for span in shown.spans] == [1, 2, 8, 9]
    wording("\n".join(shown.clues + shown.story), "1.100", "1 request")


def test_a_panic_is_drawn_on_its_lane_when_it_happened():
    """Its event is from the end of the run. An end that is no anomaly has another colour."""

    def late(node, f, **value):
        return [(20, {"process": f"{f}:{node}", "type": "ok", "f": f, "node": node, "value": value})]

    panic = late("n2", LOG, log="server.log", pattern="panic", line="panic: no", at=0)
    ends = (
        late("n2", ENDED, time_ns=4 * SECOND_NS, code=2, born_ns=0, alarm="panic: no"),
        late("n1", ENDED, time_ns=SECOND_NS, code=1),
    )
    recorded = history(op(0, "write", 1), *KILLS, *ends, panic)
    anomaly = Anomaly(checker="", kind="panic", summary="no", witness=(len(recorded.events) - 1,))
    summary = Summary(verdict="invalid", anomalies=(anomaly,))
    layers = figures(build(None, recorded, summary, {}))["lanes"].layers
    crosses = {layer.colour: [mark[:2] for mark in layer.marks] for layer in layers if layer.shape == "crosses"}
    assert crosses == {"invalid": [(4, 1)], "muted": [(1, 0)]}
    assert [line.split()[1] for line in explain(summary, recorded) if line.startswith("  - #")] == ["#1", "#2", "#3"]
