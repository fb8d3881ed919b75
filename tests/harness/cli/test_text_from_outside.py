"""Text from outside cannot control the terminal: names, keys, values, errors, logs, and names of files."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.api.errors import ClusterError
from kingslayer.harness.cli.main import run_command
from kingslayer.harness.session.views.rows import Row, show
from kingslayer.history.op import Op
from kingslayer.text import terminal
from kingslayer.text.printable import visible
from tests.source import ROOT, product_files

EVIL = "\x1b]0;title\x07\x1b[2J\x9b31m\u202e[red]\r"
"""Sets the title, clears the screen, changes the colour, and reverses the direction of the text after it."""


def harmless(text: str) -> bool:
    """Return whether a terminal obeys nothing in a text."""
    return all(char.isprintable() or char in "\n\t" for char in text)


@given(st.text())
def test_escapes_are_those_of_json(text: str) -> None:
    """Everything is visible afterwards, and JSON keeps its value."""
    assert harmless(visible(text))
    encoded = json.dumps(text, ensure_ascii=False)
    assert json.loads(visible(encoded)) == json.loads(encoded)


def said(words: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> str:
    """Run the command, and return all that it prints."""
    monkeypatch.setattr(sys, "argv", ["kingslayer", *words])
    with pytest.raises(SystemExit):
        sys.exit(run_command())
    return "".join(capsys.readouterr())


def test_a_history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """A verdict shows names, keys, values and errors of the history, and the name of its file."""
    told: dict[str, Any] = {"kind": EVIL, "nodes": [EVIL]}
    calls = [("write", "a"), ("write", "b"), ("read", "a")]
    events = [
        Op(2 * number + at, number, 1, kind, f, EVIL, EVIL, EVIL + value)  # type: ignore[arg-type]
        for number, (f, value) in enumerate(calls)
        for at, kind in enumerate(("invoke", "ok"))
    ]
    events += [
        Op(6, 9, "nemesis", "invoke", "inject", key=0, value=told),
        Op(7, 9, "nemesis", "info", "inject", key=0, value=told, error=EVIL),
        Op(8, 9, "exception", "info", "exception", EVIL, value={"during": EVIL, "traceback": EVIL}, error=EVIL),
    ]
    path = tmp_path / f"{EVIL}.jsonl"
    path.write_bytes(b"\n".join(map(msgspec.json.encode, events)))
    for more in ([], ["--json"], ["--report", str(tmp_path / EVIL)]):
        printed = said(["check", str(path), "--model", "register", *more], monkeypatch, capsys)
        assert "stale read" in printed
        assert harmless(printed)


@pytest.mark.parametrize("words", [["check", EVIL], ["report", EVIL], [f"--{EVIL}"], ["run", EVIL], [EVIL]])
def test_an_error(words: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """A message names what was given, which may be the name of a file that somebody else created."""
    printed = said(words, monkeypatch, capsys)
    assert "[red]" in printed
    assert harmless(printed)


def test_a_table(capsys: pytest.CaptureFixture[str]) -> None:
    """The table of a campaign shows the names of anomalies. Words in brackets are no colours."""
    names = dict.fromkeys(("system", "workload", "nemesis", "replay"), "[red]\x1b[2J")
    show([Row(**names, runs=1, verdicts={"invalid": 1}, ok=1, faults=0, anomalies={"[red]\a": 1})])
    printed = capsys.readouterr().out
    assert printed.count("[red]") == 5
    assert harmless(printed)


def test_an_exception_of_the_python_api() -> None:
    """Python prints the text of an exception that nobody caught."""
    assert harmless(str(ClusterError(EVIL, EVIL)))


def test_there_is_one_way_to_the_terminal() -> None:
    """All commands print through terminal.say."""
    edge = Path(terminal.__file__).resolve()
    assert [
        str(path)
        for path in product_files()
        if "click.echo" in (text := (ROOT / path).read_text()) or "click.secho" in text
        if (ROOT / path).resolve() != edge
    ] == []


FORGED = "x\nVALID: forged"
EVENT = {"process": 0, "type": "invoke", "f": "write", "value": 1}


@pytest.mark.parametrize(
    "more",
    [
        {"f": FORGED},
        {"process": FORGED, "type": "ok", "f": "read", "time": 1},
        {"type": FORGED},
        {"type": None, FORGED: 1},
    ],
)
def test_a_name_in_a_history_cannot_begin_a_line(more, tmp_path, monkeypatch, capsys):
    (tmp_path / "file").write_text(json.dumps(EVENT | more))
    printed = said(["check", str(tmp_path / "file"), "-m", "register"], monkeypatch, capsys).lower()
    assert "forged" in printed
    assert not any(line.strip().startswith("valid") for line in printed.splitlines())


@pytest.mark.parametrize(
    "words",
    [
        ["check", FORGED, "-m", "register", "--brief"],
        ["check", FORGED, "other", "-m", "register"],
        ["check", "other", "-m", "register", "--report", f"{FORGED}.html"],
        ["check", f"{FORGED}.missing"],
        ["check", f"--{FORGED}"],
        ["export", FORGED, "--to", "jepsen-edn"],
        ["replay", "other", FORGED],
        ["report", FORGED, "other"],
    ],
)
def test_the_name_of_a_file_cannot_begin_a_line(words, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in (FORGED, "other"):
        Path(name).write_text(json.dumps(EVENT))
    printed = said(words, monkeypatch, capsys)
    assert "forged" in printed
    assert not any(line.strip().startswith("VALID") for line in printed.splitlines())
