"""Proofs in steps, what drawings point out, merged logs, and the excerpt of a long run."""

from __future__ import annotations

from datetime import UTC, datetime
from random import Random

import pytest
from msgspec.structs import replace

from benchmarks.manual.anomalies import examples
from kingslayer.checkers import checker_for
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Anomaly, Blame, Held, Summary
from kingslayer.reports import excerpt
from kingslayer.reports.anomalies import AnomalyView, groups, views
from kingslayer.reports.drawing import SPANS_MAX
from kingslayer.reports.html import render
from kingslayer.reports.logs import merge
from kingslayer.reports.text import explain
from tests.checkers.models.test_examples_of_the_page import history
from tests.reports.sample import sample

EPOCH_NS = int(datetime(2026, 3, 14, 9, 0, tzinfo=UTC).timestamp()) * 10**9


def view(example: str, step_ns: int = 200_000_000) -> AnomalyView:
    timed = History([replace(op, time=op.index * step_ns, node="n1") for op in history(example).events])
    return views(checker_for("register").check(timed).anomalies, timed, (), {})[0]


def test_a_stale_read_in_steps(wording) -> None:
    """Each operation gets a sentence, and the read gets what it saw, and what it had to see."""
    found = view("write 44; write 47; read → 44")
    assert [step.text for step in found.steps] == [
        "At 0.200 s, process 0 (through n1) wrote 44.",
        "400 ms later, process 2 (through n1) wrote 47.",
        "400 ms later, process 4 (through n1) read 44.",
    ]
    assert [bool(step.objection) for step in found.steps] == [False, False, True]
    assert found.drawing is not None
    wording(found.drawing.marks.note, 44, 47)
    wording([group.title for group in groups([found, found])], "stale read", 2)


@pytest.mark.parametrize(("is_given_up", "bound"), [(False, " at least."), (True, ", when a client")])
def test_a_hold_that_a_release_cuts_short_says_so(is_given_up: bool, bound: str) -> None:
    """Otherwise a reader takes the time of the release for the end of the time to live."""
    timed = History([replace(op, time=op.index * 10**8) for op in history("write 1; read → 2").events])
    held = Held(0, "has a valid lease", 10**8, 4 * 10**8, is_given_up)
    anomaly = Anomaly(checker="", kind="lost early", summary="", witness=(0, 2), holds=(held,))
    (found,) = views([anomaly], timed, (), {})
    assert f"until 0.400 s{bound}" in found.steps[0].text


def test_operations_that_overlap_are_not_told_as_later() -> None:
    """A reader must not take them for ordered."""
    assert examples()["reads disagree"].steps[1].text.startswith("Meanwhile")


@pytest.mark.parametrize(
    ("model", "example", "process"),
    [
        ("register", "write 1; write 2; 7 read → 1; read → 1", 7),
        ("fifo-queue", "enqueue 1; enqueue 2; 7 dequeue → 2; dequeue → 1", 7),
        ("fifo-queue", "dequeue → 1; enqueue 1", 0),
        ("set", "read → [1] & fail add 1", 0),
        ("append", "read → [1]; append 1", 0),
        ("list-append", '["r","x",[1]] & ["append","x",1] ["append","x",2]', 0),
    ],
)
def test_the_reader_is_blamed(model: str, example: str, process: int) -> None:
    found = views(checker_for(model).check(history(example)).anomalies, history(example), (), {})[0]
    assert [f"process {process} " in step.text for step in found.steps if step.objection] == [True]


@pytest.mark.parametrize("first_ns", [-(10**9), 10**18])
def test_plots_begin_with_the_first_event_of_a_file(first_ns: int) -> None:
    """Other tools count from 1970, or from any moment."""
    events = [replace(op, time=first_ns + op.index * 10**8) for op in history("write 1; read → 1").events]
    assert '"duration_s":0.3,' in render(None, History(events), Summary(verdict="valid"), {})


def test_events_of_the_same_time_keep_their_order() -> None:
    """In virtual time, operations may take no time at all; their bars still have a width and follow each other."""
    drawing = view("write 1; write 2; read → 1", 0).drawing
    assert drawing is not None
    edges = [edge for bar in drawing.bars for edge in (bar.x, bar.x + bar.width)]
    assert edges == sorted(set(edges))


def test_a_long_witness_keeps_its_guilty_operation() -> None:
    """Only the last operations are shown, and the guilty one wherever it is."""
    anomaly = Anomaly(checker="c", kind="k", summary="s", witness=tuple(range(100)), blame=Blame(0))
    (found,) = views([anomaly], history("; ".join(["read → 1"] * 50)), (), {})
    assert (len(found.steps), found.left_out, bool(found.steps[0].objection)) == (SPANS_MAX, 50 - SPANS_MAX, True)


def test_the_overlap_of_two_holds_is_marked() -> None:
    """The mark reaches from the second grant to the end of the hold that ends first."""
    drawing = examples()["double grant"].drawing
    assert drawing is not None
    one, clash, other, _ = drawing.stripes
    assert (one.clashes, clash.clashes, one.x < clash.x == other.x) == (False, True, True)
    assert clash.x + clash.width == pytest.approx(min(one.x + one.width, other.x + other.width))


@pytest.mark.parametrize(
    "line",
    [
        '{"level":"info","ts":"2026-03-14T09:00:01.500Z","msg":"etcd"}',
        "2026-03-14T11:00:01.500+0200 [INFO] Consul",
        "2026-03-14 14:45:01,500 [myid:1] ZooKeeper in Nepal",
        "[7] 2026/03/14 01:00:01.500000 [INF] NATS in California",
        "7:M 14 Mar 2026 09:00:01.500 * Redis",
    ],
)
def test_logs_are_merged_in_the_time_of_the_run(line: str) -> None:
    """Form and time zone do not matter; a line without a time, or with one of a wrong clock, stays behind the last."""
    other = "2026-03-14 08:59:59 boots\n2031-01-01 00:00:00 skewed\n2026-03-14 09:00:02 leads\n2026-13-45 00:00:00"
    found = merge({"n1": {"log": f"{line}\n  more"}, "n2": {"log": other}}, EPOCH_NS, 30)
    assert [(each.time_s, each.node) for each in found] == [(-1, "n2")] * 2 + [(1.5, "n1")] * 2 + [(2, "n2")] * 2
    assert [each.is_stamped for each in found] == [True, False] * 3


@pytest.mark.parametrize(
    ("line", "text", "fields"),
    [
        ('{"level":"warn","ts":"2026-03-14T09:00:01.5Z","msg":"slow","took":"1s","n":2}', "WARN slow", 'took="1s" n=2'),
        (f'{{"@message":"up","time":{EPOCH_NS // 10**6 + 1500}}}', "up", ""),
        ('{"at":"2026-03-14T09:00:01.5Z","code":3}', '{"at":"","code":3}', ""),
        ('{"ts":"2026-03-14T09:00:01.5Z","msg":"cut of', '{"ts":"","msg":"cut of', ""),
    ],
)
def test_a_line_in_json_is_shown_as_level_and_message(line: str, text: str, fields: str) -> None:
    """Its other fields are kept apart. A line without a message, or one that is cut off, stays as it is."""
    assert merge({"n1": {"log": line}}, EPOCH_NS, 30) == [(1.5, True, "n1", text, fields)]


def test_a_guilty_key_that_is_too_long_is_cut(monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """The limit on the size holds all the same, and the note does not claim that the key is complete."""
    monkeypatch.setattr(excerpt, "_OPERATIONS_CHARS_MAX", 10_000)
    random = Random(1)
    events = [Op(at, at, 0, "ok" if at % 2 else "invoke", "write", value=random.random()) for at in range(1000)]
    found = excerpt.of_operations(History(events), [Anomaly(checker="c", kind="k", summary="s", witness=(500,))])
    assert len(found.packed) <= 10_000
    wording(found.note, 500)


def test_the_text_fits_a_narrow_window() -> None:
    """Sentences and tables wrap."""
    run = sample(200, anomalies=3)
    assert max(map(len, explain(run.summary, run.history, 60))) <= 60
