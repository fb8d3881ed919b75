"""Peculiar files that other tools write, each with the verdict that it deserves."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from kingslayer.addons.histories.check import check
from kingslayer.addons.histories.detect import NO_CHOICES, FormatChoices
from kingslayer.api.errors import HistoryError
from tests.addons.histories.test_meaning_of_records import checked, event


def op(process: int, f: str, asked: Any = "nil", told: Any = None, **more: int) -> str:
    """Write an operation that succeeded."""
    return event(process, "invoke", f, asked, **more) + event(process, "ok", f, asked if told is None else told, **more)


def lines(*events: tuple[Any, ...]) -> str:
    """Write events as JSON lines: process, type, f, value, time and index."""
    names = ("process", "type", "f", "value", "time", "index")
    return "".join(json.dumps(dict(zip(names, each, strict=False))) + "\n" for each in events)


def both(process: int, f: str, asked: Any, told: Any, begin: float, end: float, *index: int) -> list[tuple[Any, ...]]:
    """Return both events of an operation for `lines`."""
    return [(process, "invoke", f, asked, begin, *index[:1]), (process, "ok", f, told, end, *index[1:])]


AT_COMPLETION = [*both(1, "read", None, 5, 20, 30, 0, 1), *both(0, "write", 5, 5, 10, 100, 2, 3)]
SECONDS = [*both(1, "read", None, 1, 5.5, 6.5), *both(0, "write", 1, 1, 1, 2.5), *both(0, "write", 2, 2, 3, 4)]
ONE_TICK = [*both(0, "enqueue", 1, 1, 1, 2), *both(0, "enqueue", 1, 1, 2, 3), *both(1, "dequeue", None, 1, 2, 3)]
DRAINED = [*ONE_TICK, *both(0, "drain", None, [1], 3, 4)]
NO_CLOCK = [*both(0, "write", 1, 1, 0, 0), *both(0, "write", 2, 2, 0, 0), *both(1, "read", None, 1, 0, 0)]
KEYS = [*both(0, "write", ["a", 1], ["a", 1], 0, 1, 0, 1), *both(0, "write", ["b", 2], ["b", 2], 2, 3, 2, 3)]
KEYS += both(1, "read", ["a", None], ["a", 1], 4, 5, 4, 5)
TXN = op(0, "txn", "[[:r :x nil]]", "[[:r :x 0]]") + op(0, "txn", "[[:w :x 1]]") + op(0, "txn", "[[:r :x nil]]", "%s")
X_AT_0 = FormatChoices(initial={"x": 0})
NIL_AT_0 = FormatChoices(initial={"x": 0}, nil_is_a_value=True)
IN_FRAMES = "[2024-01-01T00:00:00Z] INFO 0\t:invoke\t:read\tnil\n[2024-01-01T00:00:01Z] INFO 0\t:ok\t:read\t1\n"
TRACE = "{:process 3 :type :info :f :start :error [a.B$$Lambda$7/0x00a run nil -1]}\n"

CASES: dict[str, tuple[str, str, str, FormatChoices]] = {
    "both events are numbered at the end": (lines(*AT_COMPLETION), "register", "valid", NO_CHOICES),
    "times in seconds": (lines(*SECONDS), "register", "invalid", NO_CHOICES),
    "one time for all events": (lines(*NO_CLOCK), "register", "invalid", NO_CHOICES),
    "a coarse clock": (lines(*DRAINED), "unordered-queue", "valid", NO_CHOICES),
    "keys, index and time": (lines(*KEYS), "register", "valid", NO_CHOICES),
    "only reads of a set": (op(0, "read", "nil", "#{1 2}"), "set", "valid", FormatChoices(initial=[1, 2])),
    "a set lost its first element": (op(0, "read", "nil", "#{1}"), "set", "invalid", FormatChoices(initial=[1, 2])),
    "only a drain": (op(0, "drain", "nil", "[8 7]"), "unordered-queue", "valid", FormatChoices(initial=[7, 8])),
    "registers at 0": (TXN % "[[:r :x 1]]", "multi-register", "valid", X_AT_0),
    "stale register at 0": (TXN % "[[:r :x 0]]", "multi-register", "invalid", X_AT_0),
    "transaction read nil": (TXN % "[[:r :x nil]]", "multi-register", "valid", X_AT_0),
    "nil is a value": (TXN % "[[:r :x nil]]", "multi-register", "invalid", NIL_AT_0),
    "a set read as nil": (op(0, "add", 1) + op(0, "read"), "set", "unknown", NO_CHOICES),
    "acknowledged writes": (op(0, "write", 5, ":ok") + op(1, "read", "nil", 5), "register", "valid", NO_CHOICES),
    "the write says the old value": (
        op(0, "write", 5, 4) + op(0, "write", 6, 5) + op(1, "read", "nil", 6), "register", "valid", NO_CHOICES),
    "the write says what it wrote": (op(0, "write", 4, 5) + op(1, "read", "nil", 5), "register", "valid", NO_CHOICES),
    "versions that look like values": (
        op(0, "write", 2, 1) + op(0, "write", 1, 2) + op(1, "read", "nil", 1), "register", "valid", NO_CHOICES),
    "vectors, and no keys": (
        op(0, "write", "[0 1]") + op(1, "cas", "[[0 1] [2 3]]"), "cas-register", "valid", NO_CHOICES),
    "a write that nobody can have made": (
        event(0, "invoke", "cas", "[3 0]") + op(1, "read", "nil", 0), "cas-register", "invalid", NO_CHOICES),
    "maps in another order": (
        op(0, "write", "{1 1 2 2}") + op(1, "read", "nil", "{2 2 1 1}"), "register", "valid", NO_CHOICES),
    "a discarded event": (
        "#_" + event(0, "invoke", "write", 5) + op(0, "read", "nil", 5), "register", "invalid", NO_CHOICES),
    "a log in brackets": (IN_FRAMES, "register", "invalid", NO_CHOICES),
    "a trace with a lambda": (
        TRACE.replace("3", ":nemesis") + op(0, "read", "nil", 1), "register", "invalid", NO_CHOICES),
}  # fmt: skip


@pytest.mark.parametrize("name", CASES)
def test_a_peculiar_file_gets_its_verdict(tmp_path: Path, name: str) -> None:
    """Neither a correct system is accused, nor an anomaly missed, because a tool writes its files in another way."""
    text, model, verdict, choices = CASES[name]
    found = checked(tmp_path, text, model, choices)
    assert found.verdict == verdict, (found.reasons, found.anomalies)


@pytest.mark.parametrize(
    "names", [("process", "type", "f", "value"), ("process", "type", "f", "value", "time", "index")]
)
def test_the_last_line_needs_no_newline(tmp_path: Path, names: tuple[str, ...]) -> None:
    """The last line of another tool counts also without its newline, and nothing warns of it."""
    path, warned = tmp_path / "history.jsonl", list[str]()
    events = [*both(0, "write", 1, 1, 1, 2, 0, 1), *both(1, "read", None, 7, 3, 4, 2, 3)]
    path.write_text("\n".join(json.dumps({**dict(zip(names, each, strict=False)), "host": "n1"}) for each in events))
    assert check(path, "register", 10.0, warned.append)[0].verdict == "invalid"
    assert not warned


@pytest.mark.parametrize(
    ("text", "model", "facts"),
    [
        (lines(*both(2**70, "read", None, 2, 2, 3, 0, 1)), "register", [64]),
        (op(0, "write", 1) + op(0, "cas", "[1 2 3]"), "cas-register", ["[1, 2, 3]", "[old new]"]),
        (op(0, "read", "[1 nil]", "[1 2]") + op(0, "cas", "[1 2]"), "cas-register", ["[1, 2]", "[key [old new"]),
        (op(0, "generate") + op(0, "generate"), "unique-ids", ["null"]),
    ],
)
def test_what_cannot_be_meant_is_refused(tmp_path: Path, text: str, model: str, facts, wording) -> None:
    """A huge process, a key in a single cas, and an id that is missing are errors."""
    with wording.raises(HistoryError, *facts):
        checked(tmp_path, text, model)
