"""What a newcomer types first: the tutorial word by word, and the commands that it leads to."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path
from urllib.request import urlopen

import pytest
from click.testing import CliRunner

from kingslayer.api.errors import UsageError
from kingslayer.harness.cli.main import cli
from tests.reports import stage
from tests.repository.test_docs import blocks, tokens
from tests.repository.test_samples import shows
from tests.source import ROOT
from tests.type_check import assert_typed


def test_the_tutorial_word_by_word(tmp_path: Path) -> None:
    """Each command of the numbered steps prints the lines that the page shows after it; "…" stands for any text."""
    parts = tokens(ROOT / "docs/start/tutorial.md")
    texts = [part.content for part in parts]
    steps = parts[texts.index("1. Find a bug") : texts.index("Test a real system")]
    environment = os.environ | {"PATH": f"{Path(stage.COMMAND).parent}:{os.environ['PATH']}", "COLUMNS": "100"}
    printed, compared = "", 0
    for part in steps:
        if part.type == "code_block" and part.content == "kingslayer serve\n":
            with stage.serving(tmp_path / "store") as server, urlopen(server.url) as answer:
                assert b"stale read on key" in answer.read()
                assert shows(server.printed, blocks(ROOT / "docs/addons/serve.md", "text")[0])
        elif part.type == "code_block":
            done = subprocess.run(
                part.content, shell=True, cwd=tmp_path, env=environment, capture_output=True, text=True
            )
            printed = done.stderr + done.stdout
            assert done.returncode == ("INVALID" in printed), printed
        elif part.type == "fence":
            assert re.search(re.escape(part.content).replace("…", "(?s:.*?)"), printed), printed
            compared += 1
    assert compared >= 4


def test_a_bug_that_cannot_show_is_refused() -> None:
    """The error names the workload that shows it, as the list of the bugs does."""
    error = CliRunner().invoke(cli, ["run", "memory", "--option", "bug=lock-double-grant"]).exception
    assert isinstance(error, UsageError)
    assert error.hint == "use --workload lock"
    lists = CliRunner().invoke(cli, ["systems", "memory"]).output.split("\n\n")
    assert [text.partition("\n")[0] for text in lists if "lock-double-grant" in text] == [
        "--option bug=NAME, with --workload lock:"
    ]


@pytest.mark.parametrize("no_color", ["", "1"])
def test_no_color_holds(no_color: str, tmp_path: Path) -> None:
    """A terminal gets colours, unless NO_COLOR is set."""
    words = ["run", "memory", "--time-limit", "1", "--nemesis", "none", "--store", str(tmp_path)]
    printed = CliRunner().invoke(cli, words, env={"NO_COLOR": no_color}, color=True).output
    assert ("\x1b[" in printed) != bool(no_color)


def test_a_new_system_is_typed_and_overwrites_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its files pass mypy's strict checks; a name that is taken or impossible is refused."""
    monkeypatch.chdir(tmp_path)
    assert CliRunner().invoke(cli, ["new", "system", "my-db"]).exit_code == 0
    for name in ("my-db", "../up", "3d"):
        assert isinstance(CliRunner().invoke(cli, ["new", "system", name]).exception, UsageError)
    Path("my-db/fits.py").write_text(
        "from kingslayer import System\nfrom my_db_system import MyDbSystem\nsystem: System = MyDbSystem('', {})\n"
    )
    assert_typed(tmp_path / "my-db")
