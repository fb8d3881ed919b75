"""Each example in docs/reference/models.md shows its anomaly."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.protocols import Checker
from kingslayer.checkers import checker_for
from kingslayer.checkers.transactions.levels import LEVELS
from kingslayer.history.history import History
from kingslayer.history.op import Op

PAGE = Path(__file__).parents[3] / "docs" / "reference/models.md"
OPERATION = re.compile(r"(?:(?P<process>\d+) )?(?:(?P<type>info|fail) )?(?:@(?P<revision>\d+) )?(?P<rest>.*)")


def rows() -> Iterator[tuple[str, str, str]]:
    """Yield the models or levels, the anomaly and the example of each row."""
    of = ""
    for names, anomaly, example in re.findall(r"^\| (.*?) ?\| ([^|]+) \| `(.+?)` \| [^|]*\|$", PAGE.read_text(), re.M):
        of = names or of
        for name in re.findall("`(.+?)`", of):
            yield name, anomaly, example


def parts(text: str) -> list[Any]:
    """Return the JSON values in a text."""
    found, decoder = [], json.JSONDecoder()
    while text := text.strip():
        value, end = decoder.raw_decode(text)
        found.append(value)
        text = text[end:]
    return found


def operation(text: str, process: int) -> tuple[Op, Op]:
    """Return both events of an operation, without their places."""
    match = OPERATION.fullmatch(text)
    assert match is not None
    asked: Any
    who, how, rest = int(match["process"] or process), match["type"] or "ok", match["rest"]
    if rest.startswith("["):
        f, asked = "txn", parts(rest)
        answer = asked if match["revision"] is None else {"revision": int(match["revision"]), "parts": asked}
        asked = [["r", part[1], None] if part[0] == "r" else part for part in asked]
    else:
        words, arrow, told = rest.partition(" → ")
        f, _, argument = words.partition(" ")
        asked = json.loads(argument) if argument else None
        answer = json.loads(told) if arrow else asked
    return Op(0, 0, who, "invoke", f, value=asked), Op(0, 0, who, how, f, value=answer)  # type: ignore[arg-type]


def history(example: str) -> History:
    """Return the history that an example describes."""
    events: list[Op] = []
    for step in example.split("; "):
        together = [operation(text, len(events) + at) for at, text in enumerate(step.split(" & "))]
        events += [invocation for invocation, _ in together] + [completion for _, completion in together]
    return History([Op(at, at, op.process, op.type, op.f, value=op.value) for at, op in enumerate(events)])


def checker_of(name: str) -> Checker:
    """Return the checker of a model or a level, as it checks a file."""
    if name in LEVELS:
        return checker_for("list-append", consistency=name)
    return checker_for(name, allow_negative_balances=False) if name == "bank" else checker_for(name)


@pytest.mark.parametrize(("name", "anomaly", "example"), [*rows()])
def test_each_example_shows_its_anomaly(name: str, anomaly: str, example: str) -> None:
    """The checker gives it the name that stands beside it."""
    assert anomaly in [found.kind for found in checker_of(name).check(history(example)).anomalies]
