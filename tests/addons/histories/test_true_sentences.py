"""What `kingslayer check` says of a recorded history: each word is true, and the table and the report say the same."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET

from kingslayer.addons.histories.check import check
from kingslayer.addons.histories.detect import FormatChoices
from kingslayer.reports.data import build
from kingslayer.reports.text import explain


def events(text: str, step_ns: int = 0) -> str:
    """Return JSON lines of `process operation argument -> answer`, one operation after the other."""
    lines = []
    for number, call in enumerate(text.split(";")):
        process, f, asked, answer = re.fullmatch(r"(\d+) (\w+) (\S+) -> (\S+)", call.strip()).groups()  # type: ignore[union-attr]
        for at, (kind, value) in enumerate((("invoke", asked), ("ok", answer)), 2 * number):
            time = f', "time": {at * step_ns}' if step_ns else ""
            lines.append(f'{{"process": {process}, "type": "{kind}", "f": "{f}", "value": {value}{time}}}\n')
    return "".join(lines)


def said(folder: Path, text: str, model: str, initial: Any = UNSET) -> str:
    """Check a history, and return what is printed, on one line."""
    (folder / "history.jsonl").write_text(text)
    summary, history = check(folder / "history.jsonl", model, 10.0, pytest.fail, choices=FormatChoices(initial=initial))
    return re.sub(r"\s+", " ", " ".join(explain(summary, history)))


@pytest.mark.parametrize("answer", ["[7,8]", "true", "null", '"OK"', '{"revision":3}', 'true,"observed":8'])
def test_the_hint_has_the_value_that_a_swap_found_whatever_it_answered(tmp_path, answer):
    assert "--initial 7" in said(tmp_path, events(f"0 cas [7,8] -> {answer}"), "cas-register")


def test_an_object_that_is_read_after_a_write_is_not_taken_for_the_initial_value(tmp_path):
    assert "--initial" not in said(tmp_path, events('0 write 1 -> 1; 0 read null -> {"a":1}'), "register")


LOST = "0 enqueue 1 -> 1; 0 enqueue 2 -> 2; 1 drain null -> [2]"


def test_a_drain_is_told_as_what_it_was(tmp_path: Path, wording) -> None:
    """The process is that of the file, and the sentence says what did not come out."""
    text = said(tmp_path, events(LOST), "unordered-queue")
    wording(text, "Process 1", "drained", "process 0")
    wording(said(tmp_path, events(LOST), "fifo-queue"), "Process 1", 2, 1, "process 0")


def test_a_process_goes_on_after_its_drain(tmp_path: Path) -> None:
    """This also holds after a drain that failed, or of unknown outcome."""
    for outcome in ("ok", "info", "fail"):
        drain = events("1 drain null -> null").replace('"ok"', f'"{outcome}"')
        drain = drain.replace('"ok", "f": "drain", "value": null', '"ok", "f": "drain", "value": []')
        text = events("0 enqueue 1 -> 1; 1 dequeue null -> 1") + drain + events("1 enqueue 3 -> 3; 1 dequeue null -> 3")
        assert said(tmp_path, text, "fifo-queue").startswith("VALID")


@pytest.mark.parametrize(
    ("model", "calls", "initial", "facts", "row"),
    [
        ("register", "0 write 1 -> 1; 1 read null -> 0", 0, ["Process 1", "process 0"], "initial value - 0"),
        (
            "unordered-queue",
            "0 enqueue 2 -> 2; 1 drain null -> [2]",
            [7],
            ["Process 1", "start"],
            "initial value - 7",
        ),
        (
            "fifo-queue",
            "0 enqueue 2 -> 2; 1 dequeue null -> 2; 1 dequeue null -> 7",
            [7],
            ["process 0", "process 1"],
            "initial value - 7",
        ),
        ("set", "0 read null -> [2]", [1, 2], ["process 0", "start"], "initial value - 1"),
        ("cas-register", "0 cas [0,1] -> [0,1]; 1 cas [0,2] -> [0,2]", 0, ["start"], "initial value - 0"),
    ],
)
def test_an_initial_value_is_no_operation(
    tmp_path: Path, model: str, calls: str, initial: Any, facts, row: str, wording
) -> None:
    """Sentence and table show an initial value as such. No process wrote it, and it counts as no operation."""
    text = said(tmp_path, events(calls), model, initial)
    wording(text, *facts, row, f"{calls.count(';') + 1} operation{'s' * (';' in calls)}")
    assert "process -1" not in text
    timed = said(tmp_path, events(calls, 10**9), model, initial)
    assert f"{2 * calls.count(';')}.00 s" in timed  # when the last operation began


def test_the_report_shows_the_initial_value(tmp_path: Path) -> None:
    """Its row and its bar have its name, and it is in no plot."""
    (tmp_path / "history.jsonl").write_text(events("0 write 1 -> 1; 1 read null -> 0", 10**9))
    summary, history = check(
        tmp_path / "history.jsonl", "register", 10.0, pytest.fail, choices=FormatChoices(initial=0)
    )
    data = build(None, history, summary, {})
    (anomaly,) = data.anomalies
    assert (anomaly.spans[0].process, anomaly.spans[0].asked, anomaly.spans[0].start) == ("initial value", "0", "")
    assert anomaly.drawing
    assert [(row.process, bar.label) for row, bar in zip(anomaly.drawing.rows, anomaly.drawing.bars, strict=True)] == [
        ("initial value", "0"),
        ("process 0", "write 1"),
        ("process 1", "read → 0"),
    ]
    assert sum(points.total for points in data.series.points) == 2


@pytest.mark.parametrize(
    ("model", "calls", "hinted"),
    [
        ("register", "0 read null -> 0; 0 write 1 -> 1", True),
        ("register", "0 write 1 -> 1; 0 read null -> 0", False),
        ("cas-register", "0 cas [null,1] -> [null,1]; 0 read null -> 0", False),
        ("cas-register", "0 cas [0,5] -> [0,5]; 0 read null -> 5", True),
        ("multi-register", '0 write {"x":1} -> {"x":1}; 0 read {"y":null} -> {"y":0}', True),
        ("multi-register", '0 write {"x":1} -> {"x":1}; 0 read {"x":null} -> {"x":0}', False),
        ("set", "0 add 1 -> 1; 0 read null -> [0,1]", True),
    ],
)
def test_the_hint_to_initial_comes_only_where_it_can_help(tmp_path: Path, model: str, calls: str, hinted: bool) -> None:
    """There is no hint after an acknowledged write, which has replaced any initial value."""
    text = said(tmp_path, events(calls), model)
    assert text.startswith("INVALID")
    assert ("--initial" in text) == hinted


@pytest.mark.parametrize(
    ("step_ns", "times"),
    [
        (10**9, ("2.00 s", "3.00 s", "4.00 s")),
        (10**6, ("2.00 ms", "3.00 ms", "4.00 ms")),
        (1500, ("3.00 µs", "4.50 µs", "6.00 µs")),
        (7, ("14 ns", "21 ns", "28 ns")),
        (0, ()),
    ],
)
def test_times_have_one_unit_that_shows_them(tmp_path: Path, step_ns: int, times: tuple[str, ...], wording) -> None:
    """Sentence and table agree. Without times in the file, the table has the numbers of the events."""
    text = said(tmp_path, events("0 write 1 -> 1; 0 write 2 -> 2; 1 read null -> 1", step_ns), "register")
    if not times:
        wording(text, "Process 1", 1, "process 0", 2)
        assert "4-5 process 1 - read ok → 1" in text
        assert not re.search(r"\d (s|ms)\b", text)
        return
    middle, end, begin = times
    wording(text, "Process 1", 1, begin, "process 0", 2, end)
    assert f"{middle} {end} process 0 - write 2 ok" in text
